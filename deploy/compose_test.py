"""The test of compose.yaml: the file itself is brought up, used, taken down and brought up again.

Only ports of this machine, and the image's name, are changed in the copy that is run. It needs Docker's compose or
podman-compose; where there is neither and the engine is podman, podman-compose is installed for this one run.
Exit codes: 0 all right; 1 a step failed; 77 no container engine or no compose works here.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import venv
from collections.abc import Mapping
from pathlib import Path

from deploy.cluster import HTTP_PORT, NODES, free_ports, wait_for
from deploy.engine import EXIT_NO_ENGINE, ROOT, Engine, EngineError, arguments, engine_or_exit, say
from deploy.http import WrongAnswer, acquire, ask_http, expect, expect_keys, is_ready, use_etcd

PODMAN_COMPOSE = "podman-compose==1.6.0"
CLIENT_PORTS = ("7401", "7402", "7403")
HTTP_PORTS = ("7421", "7422", "7423")
ETCD_PORTS = ("7431", "7432", "7433")
REDIS_PORTS = ("7440", "7441", "7442", "7443")
GATEWAY_PORT = 7420
WITH_GATEWAY = ("--profile", "gateway")
UP_TIMEOUT_S = 120
VARIABLE = "RAFTLOCK_ADVERTISE"


class Project:
    """compose.yaml under a name and on ports of its own."""

    def __init__(self, command: list[str], folder: Path, tag: str) -> None:
        self._command = command
        self._tag = tag
        self._file = folder / "compose.yaml"
        self._name = f"raftlock-compose-{os.getpid()}"
        gateway_port, *ports = free_ports(14)
        self.gateway_url = f"http://127.0.0.1:{gateway_port}"
        self.client_ports, self.etcd_ports, self.http_ports = ports[:3], ports[3:6], ports[6:9]
        text = (ROOT / "compose.yaml").read_text().replace("image: raftlock\n", f"image: {tag}\n")
        for said, port in zip(CLIENT_PORTS + ETCD_PORTS, ports[:6], strict=True):
            text = re.sub(rf":{said}\b", f":{port}", text)
        for said, port in zip(HTTP_PORTS, self.http_ports, strict=True):
            text = text.replace(
                f'"127.0.0.1:{said}:{HTTP_PORT}"', f'"127.0.0.1:{port}:{HTTP_PORT}"'
            )
        for said, port in zip(REDIS_PORTS, ports[9:], strict=True):
            text = text.replace(f'"127.0.0.1:{said}:', f'"127.0.0.1:{port}:')
        text = text.replace(f"127.0.0.1:{GATEWAY_PORT}:", f"127.0.0.1:{gateway_port}:")
        self._file.write_text(text)

    def call(
        self, *words: str, variables: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run compose on the file. Raise EngineError with what it said if it fails."""
        try:
            done = subprocess.run(
                [*self._command, "-f", str(self._file), "-p", self._name, *words],
                capture_output=True,
                text=True,
                timeout=UP_TIMEOUT_S,
                check=False,
                env={**os.environ, **(variables or {})},
            )
        except subprocess.TimeoutExpired as error:
            raise EngineError(f"compose {words[0]} took longer than {UP_TIMEOUT_S} s") from error
        if done.returncode:
            raise EngineError(f"compose {' '.join(words)}: {(done.stderr or done.stdout)[-2000:]}")
        return done

    def up(self, *options: str, advertise: str | None = None) -> None:
        """Bring the services up, and wait until each node serves."""
        self.call(*options, "up", "--detach", "--no-build", variables={VARIABLE: advertise} if advertise else {})  # fmt: skip
        for node_id in NODES:
            wait_for(lambda n=node_id: is_ready(self.url(n)), f"node {node_id} is ready")  # type: ignore[misc]

    def empty_volumes(self, engine: Engine) -> None:
        """Delete the data of the stopped nodes."""
        for node_id in NODES:
            volume = f"--volume={self._name}_data{node_id}:/var/lib/raftlock"
            words = ("/var/lib/raftlock", "-mindepth", "1", "-delete")
            engine.call("run", "--rm", volume, "--entrypoint=find", self._tag, *words)

    def has_logged(self, word: str) -> bool:
        """Return whether a word is in node 1's log."""
        done = self.call("logs", "n1")
        return word in done.stdout + done.stderr

    def url(self, node_id: int) -> str:
        """Return where this machine reaches a node's HTTP."""
        return f"http://127.0.0.1:{self.http_ports[node_id - 1]}"

    def advertised(self, node_id: int) -> list[str]:
        """Return what the nodes tell clients, asked for inside a node's container, once one of them leads."""
        names = ",".join(f"n{i}:{port}" for i, port in zip(NODES, self.client_ports, strict=True))
        words = ("raftlock", "status", "--json", f"--endpoints={names}")
        found: list[str] = []

        def one_leads() -> bool:
            try:
                done = self.call("exec", "-T", f"n{node_id}", *words)
            except EngineError:
                return False
            nodes = json.loads(done.stdout.strip().splitlines()[-1])["nodes"]
            found[:] = [node["address"] for node in nodes if node["healthy"]]
            return len(found) == len(NODES)

        wait_for(one_leads, "one of three nodes leads")
        return found


def run(project: Project, engine: Engine) -> None:
    """Use it in two lives: what the first one acquired is held in the second, under the same tokens."""
    began = time.monotonic()
    project.up(advertise="127.0.0.1")
    meant = [f"127.0.0.1:{port}" for port in project.client_ports]
    seen = project.advertised(1)
    expect(seen == meant, f"with {VARIABLE} the nodes advertise {seen}, not {meant}")
    tokens = {f"compose:{n}": acquire(project.url(n), f"compose:{n}") for n in NODES}
    etcd = [f"http://127.0.0.1:{port}" for port in project.etcd_ports]
    keys = use_etcd(etcd)
    say(
        f"ok    {time.monotonic() - began:5.1f} s  up: bootstrapped, ready, a lock over HTTP and an etcd key at each node"
    )

    began = time.monotonic()
    expect(not is_ready(project.gateway_url), "the gateway runs without its profile")
    # The hard case: from its container, the gateway reaches no node at the advertised address.
    project.up(*WITH_GATEWAY, advertise="127.0.0.1")
    wait_for(lambda: is_ready(project.gateway_url), "the gateway is ready")
    tokens["compose:gateway"] = acquire(project.gateway_url, "compose:gateway")
    say(f"ok    {time.monotonic() - began:5.1f} s  up with the profile: a lock through the gateway")

    began = time.monotonic()
    project.call(*WITH_GATEWAY, "down")
    project.up()
    for name, token in tokens.items():
        code, answer = ask_http(f"{project.url(1)}/api/v1/locks/check", {"resourceId": name, "lockToken": token})  # fmt: skip
        expect(code == 200 and json.loads(answer)["held"], f"{name} is lost: {code} {answer}")
    expect_keys(etcd[0], keys)
    expect(acquire(project.url(2), "compose:new") > max(tokens.values()), "a token did not grow")
    say(f"ok    {time.monotonic() - began:5.1f} s  down and up again: the volumes kept all")

    began = time.monotonic()
    project.call("stop")
    project.empty_volumes(engine)
    project.call("restart")
    wait_for(lambda: project.has_logged("not_bootstrapped"), "the emptied nodes wait")
    expect(not any(is_ready(project.url(n)) for n in NODES), "a restart formed a new cluster")
    say(f"ok    {time.monotonic() - began:5.1f} s  restart with emptied volumes: no new cluster")


def compose_command(engine: Engine, folder: Path) -> list[str] | None:
    """Return the compose that works with the engine, or None. `COMPOSE` chooses another."""
    if os.environ.get("COMPOSE"):
        return os.environ["COMPOSE"].split()
    if "podman" not in engine.call("--version").stdout.lower():
        for command in ([*str(engine).split(), "compose"], ["docker-compose"]):
            if shutil.which(command[0]) and _works(command):
                return command
        return None
    found = shutil.which("podman-compose") or _installed(folder)
    return [found, "--podman-path", str(engine)] if found else None


def _works(command: list[str]) -> bool:
    return subprocess.run([*command, "version"], capture_output=True, check=False).returncode == 0


def _installed(folder: Path) -> str | None:
    venv.create(folder / "venv", with_pip=True)
    binaries = folder / "venv" / "bin"
    pip = [str(binaries / "pip"), "install", "--quiet", "--disable-pip-version-check"]
    done = subprocess.run([*pip, PODMAN_COMPOSE], capture_output=True, check=False)
    return str(binaries / "podman-compose") if done.returncode == 0 else None


def main() -> None:
    """Bring compose.yaml up, use it, and take it down."""
    options = arguments(main.__doc__ or "").parse_args()
    engine = engine_or_exit(options)
    with tempfile.TemporaryDirectory() as folder:
        command = compose_command(engine, Path(folder))
        if command is None:
            sys.stderr.write("deploy: no compose works here\n")
            sys.exit(EXIT_NO_ENGINE)
        say(f"compose: {' '.join(command)}")
        project = Project(command, Path(folder), options.tag)
        code = 0
        try:
            run(project, engine)
            say("compose-test: passed")
        except (WrongAnswer, EngineError) as error:
            say(f"FAIL  {error}")
            code = 1
        finally:
            try:
                project.call(*WITH_GATEWAY, "down", "--volumes")
            except EngineError as error:
                say(f"could not be removed: {error}")
    sys.exit(code)


if __name__ == "__main__":
    main()
