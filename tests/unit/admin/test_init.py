"""`raftlock init`: what it writes, and what it refuses."""

import errno
import json
import os
import shutil
import ssl
import subprocess

import pytest
from click.testing import CliRunner
from cryptography import x509

from raftlock.cli.main import main
from raftlock.replica.access.authorization import MAY
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import read_access
from raftlock.server.gateway import separate
from raftlock.server.net.certificates import admits_as_member


def init(out, *words):
    return CliRunner().invoke(main, ["init", "--out", str(out), *words])


def config(file, *flags):
    result = CliRunner().invoke(main, ["config", "check", "--json", "--config", str(file), *flags])
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def contents(out):
    return {str(p.relative_to(out)): p.read_bytes() for p in out.rglob("*") if p.is_file()}


def names_in(file):
    certificate = x509.load_pem_x509_certificate(file.read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return {str(name.value) for name in names} - {"localhost", "127.0.0.1", "::1"}


@pytest.fixture
def out(tmp_path):
    assert init(tmp_path / "out", "--nodes", "a.test,b.test,c.test").exit_code == 0
    return tmp_path / "out"


@pytest.mark.parametrize(
    ("nodes", "peers"),
    [
        ("\ufeffA.Test., 10.0.0.2:8000 ,\r\n", ["1=a.test:7411", "2=10.0.0.2:8010"]),
        ("FD00:0::1,[fd00::2],[fd00::2]:9000", ["1=[fd00::1]:7411", "2=[fd00::2]:7411", "3=[fd00::2]:9010"]),
        ("localhost,127.0.0.1,localhost", ["1=localhost:7411", "2=127.0.0.1:7412", "3=localhost:7413"]),
        ("7 = a, b", ["7=a:7411", "8=b:7411"]),
        (",".join(f"10.0.0.{n}" for n in range(1, 33)), [f"{n}=10.0.0.{n}:7411" for n in range(1, 33)]),
    ],
)  # fmt: skip
def test_hosts_as_people_type_them_give_valid_configurations(tmp_path, nodes, peers):
    assert init(tmp_path, "--nodes", nodes).exit_code == 0

    for entry in peers[:3]:
        node_id, address = entry.split("=")
        found = config(tmp_path / f"node{node_id}" / "raftlock.toml")
        assert (found["peer_address"], found["peers"].split()) == (address, peers)


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ((), "exactly one of"),
        (("--nodes", ""), "list 1 to 32 hosts"),
        (("--nodes", "https://a"), "is a URL"),
        (("--nodes", 'a"b'), "not a host name"),
        (("--nodes", "10.0.0.256"), "not a host name"),
        (("--nodes", "a:http"), "not a host name"),
        (("--nodes", "bücher.test"), "xn--"),
        (("--nodes", "0.0.0.0"), "others cannot connect"),
        (("--nodes", "a:65530"), "from 1 to 65515"),
        (("--nodes", "a:7401,a:7411"), "need the same port"),
        (("--nodes", "1=a,1=b"), "listed twice"),
        (("--nodes", "a,localhost"), "cannot reach each other"),
        (("--nodes", "a,a", "--data-dir", "/data"), "would share /data"),
        (("--nodes", "a", "--data-dir", "."), "nothing but the node's data"),
        (("--nodes", "a", "--extra-names", "lb:443"), "not a host name"),
        (("--nodes", "a", "--days", "4000"), "at most 3650"),
        (("--nodes", "a,a", "--etcd", "65535"), "cannot use port 65536"),
        (("--nodes", "a", "--gateways", ","), "--gateways: list the names"),
        (("--nodes", "a", "--gateways", "g:7420"), "--gateways: 'g:7420' is not a host name"),
        (("--renew", "--gateways", "g"), "exactly one of"),
        (("--renew", "--etcd"), "only to --nodes and --add"),
        (("--add", "a", "--shard", "1", "--etcd"), "only to shard 0"),
        (("--renew", "--redis"), "--redis applies only to --nodes and --add"),
        (("--nodes", "a,a", "--redis", "65535"), "cannot use port 65536 for Redis"),
        (("--renew", "--mtls"), "only to a new cluster"),
        (("--renew", "--shards", "2"), "back up and recover"),
        (("--nodes", "a", "--shard", "2"), "use --shards"),
        (("--nodes", "a", "--shards", "65"), "64"),
        (("--nodes", "a,b", "--shards", "2", "--replicas", "3"), "needs 3 hosts"),
        (("--nodes", "a,b,c,d,e,f,g", "--shards", "2"), "more than the 6 nodes"),
        (("--nodes", "a:65515", "--shards", "2"), "from 1 to 65515"),
        (("--nodes", "a,a", "--shards", "2", "--data-dir", "/d"), "would share /d/shard0"),
    ],
)
def test_bad_options_write_nothing(tmp_path, words, problem):
    result = init(tmp_path / "out", *words)

    assert (result.exit_code, list(tmp_path.iterdir())) == (2, [])
    assert problem in result.output


def test_secrets_are_private_and_only_the_administrator_has_its_own(out):
    files = contents(out)
    key = files["admin/admin.apikey"].decode().strip()
    gateway_key = files["admin/gateway.apikey"].decode().strip()
    marks = (b"PRIVATE", key.encode(), gateway_key.encode())
    secrets = {name for name, data in files.items() if any(mark in data for mark in marks)}
    access = read_access(str(out / "node2" / "access.toml"))

    assert {name for name in secrets if not name.startswith("admin/")} == {
        f"node{n}/node.key" for n in (1, 2, 3)
    }
    assert len({files[name] for name in secrets}) == len(secrets)
    assert {(out / name).stat().st_mode & 0o777 for name in secrets} == {0o600}
    assert {folder.stat().st_mode & 0o777 for folder in out.iterdir()} == {0o700}
    assert [access.owner_of(digest_of(one)) for one in (key, gateway_key)] == ["admin", "gateway"]
    assert [(rule.who, rule.may) for rule in access.rules] == [
        ({"admin"}, set(MAY) - {"gateway"}),
        ({"gateway"}, {"gateway"}),
    ]


@pytest.mark.parametrize("mtls", [False, True])
def test_the_gateways_script_starts_a_gateway_that_is_no_member(tmp_path, monkeypatch, mtls):
    out, served = tmp_path / "a b", []
    words = ("--nodes", "a,[fd00::1]", "--gateways", "*.g.test", *["--mtls"] * mtls)
    assert "sh gateway/start.sh" in init(out, *words).output
    (tmp_path / "raftlock").write_text('#!/bin/sh\nprintf "%s\\n" "$@"')
    (tmp_path / "raftlock").chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    monkeypatch.setattr(separate, "serve", lambda config, *_: served.append(config))

    flags = subprocess.check_output(["sh", out / "gateway/start.sh", "--workers=2"], text=True)
    result = CliRunner().invoke(main, flags.splitlines())

    assert result.exit_code == 0, result.output
    (found,) = served
    assert (found.http_address, found.workers) == ("0.0.0.0:7420", 2)
    assert found.endpoints == ["a:7401", "[fd00::1]:7401"]
    assert bool(found.tls_cert) == bool(found.tls_client_ca) == mtls
    own = found.server_cert, found.server_key
    assert not admits_as_member(str(out / "admin/ca.pem"), *own)
    assert admits_as_member(str(out / "admin/client-ca.pem"), *own)
    assert {
        (out / "gateway" / name).stat().st_mode & 0o777
        for name in ("gateway.key", "gateway.apikey")
    } == {0o600}


def test_gateways_can_be_added_later_and_keep_their_names_when_renewed(out):
    assert init(out, "--gateways", "g.test").exit_code == 0
    (out / "gateway/start.sh").write_text("edited")
    assert init(out, "--gateways", "192.0.2.1").exit_code == 0
    before = contents(out / "gateway")

    assert "gateway.pem and gateway.key" in init(out, "--renew").output

    changed = {name for name, data in contents(out / "gateway").items() if data != before[name]}
    assert (changed, before["start.sh"]) == ({"gateway.pem", "gateway.key"}, b"edited")
    assert names_in(out / "gateway/gateway.pem") == {"g.test", "192.0.2.1"}


def test_a_cluster_without_a_gateway_key_is_told_how_to_get_one(out):
    (out / "admin/gateway.apikey").unlink()
    before = contents(out)

    result = init(out, "--gateways", "g.test")

    assert (result.exit_code, contents(out)) == (1, before)
    assert "raftlock access key gateway" in result.output


def test_only_the_first_node_of_a_new_cluster_gets_the_new_cluster_file(out):
    assert [name for name in contents(out) if "new-cluster" in name] == ["node1/data/new-cluster"]

    shutil.rmtree(out / "node1")
    assert init(out, "--add", "1=a.test").exit_code == init(out, "--renew").exit_code == 0
    assert not list(out.rglob("new-cluster"))


@pytest.mark.parametrize("data_dir", ["/var/lib/raftlock", "~/locks", "../data"])
def test_a_new_cluster_file_outside_the_folder_is_left_to_the_operator(tmp_path, data_dir):
    result = init(tmp_path / "out", "--nodes", "a,b", "--shards", "2", "--data-dir", data_dir)

    assert f"{data_dir}/shard1/new-cluster  on a" in result.output
    assert not list(tmp_path.rglob("new-cluster"))


def etcd_addresses(out):
    return [config(file)["etcd_address"] for file in sorted(out.glob("*/raftlock.toml"))]


def test_new_and_replaced_nodes_serve_etcd_like_the_first_ones(tmp_path):
    assert "HTTP 7422, etcd 2380)" in init(tmp_path, "--etcd", "--nodes", "a,a,b").output
    assert etcd_addresses(tmp_path) == ["a:2379", "a:2380", "b:2379"]
    for folder in tmp_path.glob("node*"):
        shutil.rmtree(folder)

    assert init(tmp_path, "--add", "2=a,b,c").exit_code == 0
    assert etcd_addresses(tmp_path) == ["a:2380", "b:2380", "c:2379"]


def test_a_new_node_gets_the_etcd_port_that_was_added_to_another_by_hand(out):
    with (out / "node2" / "raftlock.toml").open("a") as file:
        file.write('etcd_address = "b.test:12379"\n')

    assert init(out, "--add", "b.test,d.test").exit_code == 0
    assert etcd_addresses(out) == ["", "b.test:12379", "", "b.test:12380", "d.test:12379"]


def test_only_shard_0_serves_etcd(tmp_path):
    assert init(tmp_path, "--nodes", "a", "--shards", "2", "--etcd", "7402").exit_code == 0
    assert init(tmp_path, "--add", "b", "--shard", "1").exit_code == 0

    assert etcd_addresses(tmp_path) == ["a:7403", "", ""]


def test_nodes_of_every_shard_and_the_gateways_serve_redis_clients(tmp_path):
    flags = "--nodes", "a", "--shards", "2", "--etcd", "6379", "--redis", "--gateways", "g"
    assert "etcd 6379, redis 6380)" in init(tmp_path, *flags).output
    assert init(tmp_path, "--add", "10.0.0.2", "--shard", "1").exit_code == 0

    addresses = [config(file)["redis_address"] for file in sorted(tmp_path.glob("*/raftlock.toml"))]
    assert addresses == ["0.0.0.0:6380", "0.0.0.0:6381", "10.0.0.2:6380"]
    assert "--redis 0.0.0.0:7440" in (tmp_path / "gateway" / "start.sh").read_text()


def test_a_client_certificate_cannot_act_as_a_member(out):
    nodes, client = (
        x509.load_pem_x509_certificate((out / "admin" / name).read_bytes())
        for name in ("ca.pem", "client.pem")
    )

    with pytest.raises(ValueError, match="issuer"):
        client.verify_directly_issued_by(nodes)


@pytest.mark.parametrize(
    "words",
    [("--nodes", "x"), ("--add", "2=x"), ("--add-client", "../x"), ("--add", "a.test:7401")],
)
def test_nothing_is_overwritten(out, words):
    before = contents(out)

    assert init(out, *words).exit_code in (1, 2)
    assert contents(out) == before


def test_a_full_disk_leaves_nothing_half_written(out, tmp_path, monkeypatch):
    before, syncs = contents(out), []

    def fsync(_):
        syncs.append(1)
        if len(syncs) in (2, 12):
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fsync)
    results = init(out, "--renew"), init(tmp_path / "new", "--nodes", "a,b,c")

    assert [(r.exit_code, "No space" in r.output) for r in results] == [(1, True)] * 2
    assert (contents(out), list((tmp_path / "new").iterdir())) == (before, [])


def test_renewal_replaces_only_certificates_and_remembers_names(out):
    init(out, "--add", "d.test")
    (out / "node1" / "node.key").chmod(0o640)
    before = contents(out)

    init(out, "--renew", "--extra-names", "lb.test,192.0.2.1")
    init(out, "--renew")

    changed = {name for name, data in contents(out).items() if data != before.get(name)}
    pairs = {f"node{n}/node.{kind}" for n in (1, 2, 3, 4) for kind in ("pem", "key")}
    assert changed == pairs | {"admin/client.pem", "admin/client.key", "admin/cluster.toml"}
    assert names_in(out / "node4" / "node.pem") == {"d.test", "lb.test", "192.0.2.1"}
    assert (out / "node1" / "node.key").stat().st_mode & 0o777 == 0o640
    ssl.create_default_context().load_cert_chain(out / "node4/node.pem", out / "node4/node.key")


def test_a_new_node_does_not_get_outdated_rules(out):
    (out / "node1" / "access.toml").write_text("[keys]\n")
    os.utime(out / "admin" / "access.toml", (0, 0))

    result = init(out, "--add", "d.test")

    assert (result.exit_code, (out / "node4").exists()) == (1, False)
    assert "make them the same" in result.output


@pytest.mark.parametrize(
    ("name", "content", "problem"),
    [
        ("ca.key", "", "not a private key"),
        ("ca.pem", "x", "not in PEM format"),
        ("cluster.toml", "days = 'long'", "cluster.toml: Expected `int`"),
        ("cluster.toml", "", "1 to 32 nodes"),
    ],
)
def test_a_damaged_administrator_folder_is_named(out, name, content, problem):
    (out / "admin" / name).write_text(content)

    result = init(out, "--renew")

    assert result.exit_code == 1
    assert problem in result.output


def test_paths_follow_the_file_only_when_it_says_so(out, tmp_path, monkeypatch):
    (tmp_path / "link.toml").symlink_to("out/node1/raftlock.toml")
    monkeypatch.chdir(out / "node2")

    assert config(tmp_path / "link.toml")["data_dir"] == str(out / "node1" / "data")
    assert config(tmp_path / "link.toml", "--data-dir", "own")["data_dir"] == "own"
    assert config(tmp_path / "link.toml", "--relative-to", "cwd")["data_dir"] == "data"


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_the_script_works_in_a_folder_with_any_name(tmp_path, shell):
    out = tmp_path / 'it\'s $(a) "b"'
    init(out, "--nodes", "a", "--data-dir", '/x"\\y')
    script = '. "$1"; cd /; cat "$RAFTLOCK_ACCESS_KEY_FILE"'

    key = subprocess.check_output([shell, "-euc", script, shell, out / "admin" / "env.sh"])

    assert key == (out / "admin" / "admin.apikey").read_bytes()
    assert config(out / "node1" / "raftlock.toml")["data_dir"] == '/x"\\y'
