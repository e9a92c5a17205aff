"""compose.yaml as it is written. `make compose-test` runs it."""

from typing import Any

import yaml

from deploy.engine import ROOT

DATA = "/var/lib/raftlock"
SERVICES = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]


def places(service: dict[str, Any]) -> list[str]:
    """Return where a service mounts something."""
    return [volume.split(":")[1] for volume in service.get("volumes", ())] + [
        *service.get("tmpfs", ())
    ]


def test_no_service_leaves_a_nameless_volume_behind() -> None:
    """The image declares a volume: an engine makes one for each container that mounts nothing there, and `down` keeps it."""
    assert {name for name, service in SERVICES.items() if places(service) != [DATA]} == set()


def test_one_service_builds_the_image_and_none_pulls_it() -> None:
    """Parallel builds of one tag fail, and a pull would fetch whatever a registry has under that name."""
    builders = [name for name, service in SERVICES.items() if "build" in service]
    sources = {(service["image"], service["pull_policy"]) for service in SERVICES.values()}

    assert (builders, sources) == (["n1"], {("raftlock", "never")})


def test_the_services_are_insecure_explicitly_and_published_on_loopback() -> None:
    """The image listens on all interfaces, so they would not start otherwise."""
    served = [service for service in SERVICES.values() if "ports" in service]

    assert [one["environment"]["RAFTLOCK_INSECURE"] for one in served] == ["true"] * 4
    assert {port.split(":")[0] for one in served for port in one["ports"]} == {"127.0.0.1"}


def test_each_etcd_port_is_published_under_its_advertised_number() -> None:
    """Patroni replaces its endpoints by the advertised addresses, so a translated port would cut it off."""
    for name in ("n1", "n2", "n3"):
        host, _, port = SERVICES[name]["environment"]["RAFTLOCK_ETCD_ADDRESS"].rpartition(":")

        assert host == f"${{RAFTLOCK_ADVERTISE:-{name}}}"
        assert f"127.0.0.1:{port}:{port}" in SERVICES[name]["ports"]
