"""A node and three gateways, started from the folders of `raftlock init`, behind deploy/haproxy-gateways.cfg."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

from click.testing import CliRunner

from bench.harness.process import DIE_WITH_PARENT
from raftlock.cli.main import main
from raftlock.client import Client
from raftlock.transport.tls import calling
from tests import issuer
from tests.balancer.haproxy import HOST, GatewayProxy
from tests.e2e.conftest import adjacent_free_ports, free_ports
from tests.e2e.gateway import Http
from tests.e2e.node import wait_until

RULES = f"""
[[jwt]]
name = "api"
issuer = "{issuer.ISSUER}"
audience = "{issuer.AUDIENCE}"
jwks = "jwks.json"

[[allow]]
who = ["jwt:api:*"]
may = ["lock"]
"""
GATEWAYS = (1, 2, 3)


class Tier(contextlib.ExitStack):
    """Ends its processes on exit."""

    def start(self, folder, signer):
        self._folder, self._tokens, self.ports = folder, issuer.Signer(), free_ports(3)
        node = f"{HOST}:{adjacent_free_ports(21)}"
        words = ["init", "--nodes", node, "--gateways", HOST, "--out", str(folder)]
        assert CliRunner().invoke(main, words).exit_code == 0
        for name in ("node1", "gateway"):
            (folder / name / "jwks.json").write_text(issuer.jwks(self._tokens))
            with (folder / name / "access.toml").open("a") as file:
                file.write(RULES)
        self._run("raftlock", "server", "--config", folder / "node1/raftlock.toml")
        self.gateways = {number: self.run_gateway(number) for number in GATEWAYS}
        wait_until(lambda: all(map(self.is_ready, GATEWAYS)))
        self.proxy = self.enter_context(self.new_proxy(signer, self.ports))
        key = (folder / "admin/admin.apikey").read_text().strip()
        admin = Client([node], tls=str(folder / "admin/ca.pem"), access_key=key)
        self.admin = self.enter_context(admin)

    def new_proxy(self, signer, ports):
        return GatewayProxy(self._folder, signer, ports, self._folder / "admin/client-ca.pem")

    def _run(self, *command):
        path = f"{Path(sys.executable).parent}:{os.defpath}"
        with (self._folder / "log").open("ab") as log:
            process = subprocess.Popen(
                [*DIE_WITH_PARENT, *command],
                stdout=log,
                stderr=log,
                env=os.environ | {"PATH": path},
            )
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def run_gateway(self, number):
        flags = ("--http", f"{HOST}:{self.ports[number - 1]}", "--trusted-proxies", HOST)
        return self._run("sh", self._folder / "gateway/start.sh", *flags)

    def _direct(self, number):
        tls = calling(str(self._folder / "admin/client-ca.pem"))
        return Http(f"https://{HOST}:{self.ports[number - 1]}", tls=tls)

    def is_ready(self, number):
        with contextlib.suppress(OSError):
            return self._direct(number).status("/readyz") == 200
        return False

    def counts(self, metric, label=""):
        """Return each gateway's sum over the series of a metric whose labels contain this text."""
        pages = (self._direct(number).ask("/metrics")[1].splitlines() for number in GATEWAYS)
        return [
            sum(float(x.split()[-1]) for x in page if x.startswith(f"{metric}{{") and label in x)
            for page in pages
        ]

    def bearer(self, subject):
        """Return the headers of a caller with a new JWT."""
        return {"Authorization": f"Bearer {self._tokens.token(subject)}"}
