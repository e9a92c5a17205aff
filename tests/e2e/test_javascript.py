"""The client in JavaScript, written from wire/PROTOCOL.md and wire/vectors alone, keeps to both and to real nodes.

It is the proof that the document is enough: if a change of the protocol breaks it, the change is not compatible.
"""

import os
import re
import subprocess
from pathlib import Path

import pytest

from raftlock.admin.bootstrap import bootstrap
from raftlock.client import Client
from tests.e2e.conftest import Cluster
from tests.e2e.npm import install_client
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_tls import Secured

ROOT = Path(__file__).parents[2]
CLIENT = ROOT / "wire" / "clients" / "javascript"
FILE_MS_MAX = 120_000
RUN_S_MAX = 200
DOCUMENTS = [
    str(page.relative_to(ROOT))
    for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]
    # The block of security.md needs its reader's certificates; test_javascript_client_supports_tls connects likewise.
    if "\n```js\n" in page.read_text() and page.name != "security.md"
]

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("javascript")]


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the client with the locked version of its dependency."""
    return install_client(CLIENT, tmp_path_factory.mktemp("npm"))


def run_tests(installed: Path, environment: dict[str, str]) -> str:
    """Run the client's own tests; return what they printed, or fail with it."""
    done = subprocess.run(
        [
            "node",
            "--test",
            "--test-reporter=tap",
            f"--test-timeout={FILE_MS_MAX}",
            "test/*.test.js",
        ],
        cwd=installed,
        env={**os.environ, "RAFTLOCK_VECTORS": str(ROOT / "wire" / "vectors"), **environment},
        capture_output=True,
        text=True,
        timeout=RUN_S_MAX,
        check=False,
    )
    failed = re.findall(r"^not ok .*?^  \.\.\.$", done.stdout, re.MULTILINE | re.DOTALL)
    assert done.returncode == 0, "\n".join(failed) + done.stderr[-2_000:]
    return done.stdout


@pytest.mark.slow
def test_the_javascript_client_works_on_real_nodes(installed: Path, cluster: Cluster) -> None:
    """Vectors, rules and a real cluster: every test of the client passes, none is skipped."""
    printed = run_tests(
        installed,
        {"RAFTLOCK_ENDPOINTS": ",".join(cluster.endpoints)},
    )

    counts = dict(
        line.split()[1:]
        for line in printed.splitlines()
        if line.startswith(("# fail", "# skipped"))
    )
    assert counts == {"fail": "0", "skipped": "0"}


def replace_with_an_empty_cluster(shards: ShardSet, number: int) -> None:
    """Give a shard's place to a new node at other addresses, without the usual wait."""
    lost = shards.shards[number]
    old_id = lost.status(1).cluster_id
    lost.kill(1)
    lost.ids = (2,)
    lost.start(2)
    new_id = bootstrap({2: lost.peer(2)}, wait_s=60)
    with Client(shards.shards[0].endpoints, request_timeout=60) as client:
        client.replace_shard(number, old_cluster_id=old_id, cluster_id=new_id, reason="test")
    shards.wait_until_joined()
    with Client(lost.endpoints, request_timeout=60) as client:
        client.shard(number).shorten_recovery_wait(0, reason="test")


def test_javascript_client_routes_between_real_shards(installed: Path, tmp_path: Path) -> None:
    """The script asks for each fault on a line of its output, and waits until it has happened."""
    shards = ShardSet(tmp_path)
    steps = {
        "kill 0": lambda: shards.shards[0].kill(1),
        "start 0": lambda: shards.shards[0].start(1),
        "replace 1": lambda: replace_with_an_empty_cluster(shards, 1),
        "done": lambda: None,
    }
    try:
        shards.start_all()
        with subprocess.Popen(
            ["timeout", str(RUN_S_MAX), "node", "test/live-shards.js"],
            cwd=installed,
            env={**os.environ, "RAFTLOCK_ENDPOINTS": shards.endpoints[0]},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        ) as script:  # fmt: skip
            for step, act in steps.items():
                if script.stdout.readline() != f"{step}\n":
                    break
                act()
                print(file=script.stdin, flush=True)
            _, said = script.communicate()
    finally:
        shards.stop_all()

    assert (script.returncode, said, step) == (0, "", "done")


@pytest.mark.parametrize("document", DOCUMENTS)
def test_documented_javascript_examples_run(document: str, installed: Path, empty: Cluster) -> None:
    """Each `js` block of a document takes its lock on a real cluster, and gives it back."""
    blocks = re.findall(r"^```js\n(.*?)^```$", (ROOT / document).read_text(), re.S | re.M)
    (installed / "elsewhere.mjs").write_text("globalThis.fetch = async () => {};\n")
    for block in blocks:
        for node_id in empty.ids:
            block = block.replace(f"127.0.0.1:{7400 + node_id}", empty.endpoint(node_id))
        (installed / "block.mjs").write_text(block)
        done = subprocess.run(
            ["node", "--import", "./elsewhere.mjs", "block.mjs"],
            env={**os.environ, "RAFTLOCK_ENDPOINTS": ",".join(empty.endpoints)},
            cwd=installed, capture_output=True, text=True, timeout=RUN_S_MAX, check=False,
        )  # fmt: skip

        assert (done.returncode, done.stderr) == (0, "")
    with Client(empty.endpoints) as client:
        assert (bool(blocks), list(client.list())) == (True, [])


@pytest.mark.smoke
def test_javascript_client_supports_tls(installed: Path, tmp_path: Path) -> None:
    """Locks and watches use mTLS with intermediate CAs, from options or from the command line's variables."""
    secured = Secured(tmp_path)
    cert, key = secured.clients.sign("ann")
    script = """
        import { readFileSync } from "node:fs";
        import { Client } from "raftlock-client";
        const [ca, cert, key] = process.argv.slice(2).map((file) => readFileSync(file));
        const client = new Client({ tls: { ca, cert, key } });
        await client.withLock("demo", {}, async (lock) => console.log(lock.token > 0));
        await client.close();
        const [RAFTLOCK_TLS_CA, RAFTLOCK_TLS_CERT, RAFTLOCK_TLS_KEY] = process.argv.slice(2);
        Object.assign(process.env, { RAFTLOCK_TLS_CA, RAFTLOCK_TLS_CERT, RAFTLOCK_TLS_KEY });
        await using configured = Client.fromEnv();
        console.log((await configured.watch("demo").next()).value.kind);
    """
    (installed / "secured.mjs").write_text(script)
    try:
        secured.cluster.start_all()
        done = subprocess.run(
            ["node", "secured.mjs", secured.members.ca, cert, key],
            cwd=installed,
            env={**os.environ, "RAFTLOCK_ENDPOINTS": ",".join(secured.cluster.endpoints)},
            capture_output=True, text=True, timeout=RUN_S_MAX, check=False,
        )  # fmt: skip
    finally:
        secured.cluster.stop_all()

    assert (done.returncode, done.stdout, done.stderr) == (0, "true\nreset\n", "")
