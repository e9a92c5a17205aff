"""The manual's loop that copies Patroni's keys, from etcd to raftlock, both with authentication."""

import hashlib
import os
import re
import subprocess
from pathlib import Path
from textwrap import dedent

import pytest

from tests.docs.test_blocks import ROOT
from tests.etcd.clusters import Raftlock, RealEtcd, installed

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("patroni-copy")]
API_KEY = "k" * 43
OLD_USER, NEW_USER = "root:old secret", f"patroni:{API_KEY}"
KEYS = {"config": '{"pause": true}', "initialize": "7301", "failsafe": '{"a": "b c"}'}


def etcdctl(cluster, user, *arguments):
    command = [installed("etcdctl"), "--endpoints", cluster.endpoint(1), "--user", user]
    return subprocess.check_output([*command, "--command-timeout=1m", *arguments], text=True)


@pytest.fixture(scope="module")
def sides(tmp_path_factory):
    new = Raftlock(tmp_path_factory.mktemp("new"))
    (access := new.folder / "access.toml").write_text(
        f'[keys]\npatroni = "sha256:{hashlib.sha256(API_KEY.encode()).hexdigest()}"\n'
        '[[allow]]\nwho = ["patroni"]\nmay = ["lock", "read"]\nlocks = ["/service/pg/"]\n'
    )
    new.ids = new.native.ids = (1,)
    new.native.environment[1]["RAFTLOCK_ACCESS"] = str(access)
    with RealEtcd(tmp_path_factory.mktemp("old"), nodes=1) as old, new:
        for name, value in KEYS.items():
            etcdctl(old, "", "put", f"/service/pg/{name}", value)
        etcdctl(old, "", "put", "/service/forbidden/config", "{}")
        etcdctl(old, "", "user", "add", OLD_USER)
        etcdctl(old, "", "auth", "enable")
        yield old, new


def copy(sides, **changed):
    """Run the loop as pasted into a shell, which has neither `set -e` nor `pipefail`."""
    (loop,) = re.findall(r"```bash\n(.*?) *```", (ROOT / "docs/etcd.md").read_text(), re.DOTALL)
    environment = {
        "PATH": f"{Path(installed('etcdctl')).parent}:{os.environ['PATH']}",
        "ETCDCTL_DIAL_TIMEOUT": "1m", "ETCDCTL_COMMAND_TIMEOUT": "1m", "SCOPE": "pg",
        "OLD": sides[0].endpoint(1), "OLD_USER": OLD_USER,
        "NEW": sides[1].endpoint(1), "NEW_USER": NEW_USER,
    }  # fmt: skip
    return subprocess.run(
        ["bash", "-c", dedent(loop)],
        env=environment | changed, capture_output=True, text=True, check=False, timeout=300,
    )  # fmt: skip


def test_it_copies_with_the_credentials_of_each_side(sides):
    done = copy(sides)

    assert (done.returncode, done.stdout.split()[-1:]) == (0, ["copied"]), done.stderr
    copied = etcdctl(sides[1], NEW_USER, "get", "--prefix", "/service/pg/").splitlines()
    assert dict(zip(copied[::2], copied[1::2], strict=True)) == {
        f"/service/pg/{name}": value for name, value in KEYS.items()
    }


@pytest.mark.parametrize(
    ("changed", "error"),
    [
        ({"OLD_USER": ""}, "Error: etcdserver: user name is empty"),
        ({"OLD_USER": "root:wrong"}, "Error: etcdserver: authentication failed"),
        ({"NEW_USER": "patroni:wrong"}, "Error: etcdserver: authentication failed"),
        ({"SCOPE": "forbidden"}, "Error: etcdserver: permission denied"),
        ({"SCOPE": "mistyped"}, "/service/mistyped/config is missing"),
    ],
)
def test_it_stops_at_the_first_error(sides, changed, error):
    done = copy(sides, **changed)

    assert (done.returncode != 0, done.stdout, done.stderr.count(error)) == (True, "", 1), done.stderr  # fmt: skip
