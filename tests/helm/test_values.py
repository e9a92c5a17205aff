"""Wrong values are refused with a message that says what to do."""

import pytest
import yaml

from tests.helm.control_plane import CHART, Refused
from tests.helm.namespace import Namespace

KEY = "raftlock_" + "k" * 43
ON = {"enabled": True}
REFUSALS = [
    ({"replica": 3}, "additional properties 'replica' not allowed"),
    ({"replicas": 4}, "'/replicas': value must be one of 1, 3, 5, 7"),
    ({"shards": 0}, "'/shards'"),
    ({"shards": 2, "restore": {"shards": [2]}}, "the last shard is 1"),
    ({"config": {"shard_peers": "a;b"}}, "Remove config.shard_peers"),
    ({"spread": {"zones": True}}, "'/spread/zones'"),
    ({"image": {"repository": "registry:5000/raftlock:1"}}, "'/image/repository'"),
    ({"audit": {"store": "bucket/prefix"}}, "'/audit/store'"),
    ({"networkPolicy": {"clients": [{}]}}, "'/networkPolicy/clients/0'"),
    ({"image": {}}, "Set image.repository"),
    ({"fullnameOverride": "1st"}, "beginning with a letter"),
    ({"config": {"tls_ca": "/ca"}}, "Remove config.tls_ca: the chart sets it from tls"),
    ({"config": {"redis_address": "a:1"}}, "the chart sets it from redis.enabled"),
    ({"config": {"tls_client_ca": "/ca"}}, "probes"),
    ({"leaderPreference": {"prefer": [1], "avoid": [1]}}, "Node 1 is in both"),
    ({"access": {"file": "[keys"}}, "access.file is not valid TOML"),
    ({"access": {"file": "[allow]"}}, "write [[allow]]"),
    ({"access": {"file": f'[keys]\nci = "{KEY}"'}}, "keys.ci must be the hash"),
    ({"access": {"file": '[keys]\nadmin = "sha256:0"'}}, 'generates the key "admin"'),
    ({"access": {"file": "#", "existingSecret": "mine"}}, "not both"),
    ({"access": {"serviceAccountTokens": {"enabled": True}}}, "serviceAccountTokens.issuer"),
    ({"gateway": {"autoscaling": {"cpu": "2"}}}, "'/gateway/autoscaling/cpu'"),
    ({"gateway": ON | {"autoscaling": {"minReplicas": 13}}}, "exceeds maxReplicas"),
    ({"gateway": ON, "access": {"existingSecret": "mine"}}, "set gateway.keySecret to"),
    ({"gateway": ON, "access": {"file": '[keys]\ngateway = "sha256:0"'}}, "Rename yours"),
    ({"gateway": ON | {"tls": {"existingSecret": "raftlock-tls"}}}, "could act as a member"),
    ({"gateway": ON | {"tls": {"existingSecret": "a", "extraNames": ["b"]}}}, "has no effect"),
    ({"backup": {"enabled": True}}, "Set either backup.store"),
    ({"restore": {"from": "a.backup"}}, "restore.existingClaim"),
    ({"monitoring": {"enabled": True}}, "would block Prometheus"),
    (
        {
            "monitoring": {"enabled": True, "alerts": {"disabled": ["Nope"]}},
            "networkPolicy": {"enabled": False},
        },
        "no such alert",
    ),
]


@pytest.fixture(scope="module")
def empty(control_plane):
    return Namespace(control_plane, "values")


def test_the_chart_passes_lint(control_plane):
    values = "image.repository=raftlock,tls.existingSecret=tls,access.existingSecret=access"
    assert "0 chart(s) failed" in control_plane.run(
        "helm", "lint", "--strict", CHART, "--set", values
    )


@pytest.mark.parametrize(("values", "message"), REFUSALS, ids=[text for _, text in REFUSALS])
def test_wrong_values_are_refused(empty, values, message):
    with pytest.raises(Refused) as refused:
        empty.helm("install", **values)
    assert message in str(refused.value)
    assert KEY not in str(refused.value)
    assert empty.all("secrets") == {}


def test_a_controller_that_ignores_the_pause_between_pods_is_refused(empty):
    with pytest.raises(Refused, match="kubeVersion"):
        empty.helm("template", "--kube-version=1.33.5")


def test_no_secret_is_generated_where_helm_cannot_see_the_old_ones(empty):
    own = {"existingSecret": "mine"}
    with pytest.raises(Refused, match=r"supply your own Secret in tls\.existingSecret"):
        empty.helm("template", access=own)
    with pytest.raises(Refused, match=r"supply your own Secret in access\.existingSecret"):
        empty.helm("template", tls=own)
    assert "kind: Secret" not in empty.helm("template", tls=own, access=own)


def test_the_redis_port_is_served_by_nodes_and_gateways_to_clients_only(empty):
    own, watcher = {"existingSecret": "mine"}, {"podSelector": {"matchLabels": {"app": "watcher"}}}
    gateway = ON | {"keySecret": "key", "tls": {"existingSecret": "other"}}
    values = {"tls": own, "access": own, "gateway": gateway}
    assert "6379" not in empty.helm("template", **values)

    text = empty.helm("template", redis=ON, networkPolicy={"monitoring": [watcher]}, **values)
    found = [one for one in yaml.safe_load_all(text) if "6379" in str(one)]
    policies = [one["spec"]["ingress"] for one in found if one["kind"] == "NetworkPolicy"]
    peers = [rule["from"] for rules in policies for rule in rules if "6379" in str(rule["ports"])]

    kinds = ["Deployment", "NetworkPolicy", "NetworkPolicy", "Service", "Service", "StatefulSet"]
    assert sorted(one["kind"] for one in found) == kinds
    assert text.count("0.0.0.0:6379") == text.count("containerPort: 6379") == 2
    assert [({"podSelector": {}} in one, watcher in one) for one in peers] == [(True, False)] * 2
