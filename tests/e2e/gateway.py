"""`raftlock gateway` as a process, and an HTTP client for it or for a node."""

import contextlib
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request

from tests.e2e.node import events

HANG_S = 60


class Http:
    """Opens a connection for each request."""

    def __init__(self, url, *, tls=None, bearer=None):
        self.url, self._tls = url, tls
        self._headers = {"Authorization": f"Bearer {bearer}"} if bearer else {}

    def ask(self, path, body=None, **headers):
        """Return the status, and the body, which is decoded if it is JSON."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        request = urllib.request.Request(
            self.url + path,
            None if body is None else json.dumps(body).encode(),
            {"Content-Type": "application/json", **self._headers, **headers},
        )
        try:
            response = urllib.request.urlopen(request, timeout=HANG_S, context=self._tls)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            text = response.read().decode()
        return response.status, json.loads(text) if text.startswith("{") else text

    def status(self, path):
        return self.ask(path)[0]

    def acquire(self, name, owner="me", *, wait=False, **headers):
        body = {"resourceId": name, "clientId": owner, "ttl": 600}
        waits = {"blocking": True, "timeout": 600} if wait else {}
        return self.ask("/api/v1/locks/acquire", body | waits, **headers)

    def hold(self, name, **headers):
        """Return the body of a release."""
        status, granted = self.acquire(name, **headers)
        assert status == 200, granted
        return {"resourceId": name, "lockToken": granted["lockToken"]}

    def waiting(self, name):
        return [one["clientId"] for one in self.ask(f"/api/v1/locks/{name}")[1]["queue"]]


class Gateway:
    """A running `raftlock gateway`."""

    def __init__(self, process, log):
        self.process, self._log = process, log

    def ready(self, **client):
        """Wait until it serves, and return a client."""
        line = self.process.stdout.readline()
        assert line.startswith("gateway ready: "), self._log.read_text()
        return Http(line.split()[-1], **client)

    def events(self, name):
        return events(self._log.read_text(), name)

    def failure(self):
        """Wait until it has failed, and return why."""
        assert (self.process.wait(HANG_S), self.process.stdout.read()) == (1, "")
        return self.events("failed")[0]["why"]


@contextlib.contextmanager
def gateway(log, endpoints, *flags, **environment):
    """Run a gateway on a free port, unless the flags name one."""
    command = [sys.executable, "-m", "raftlock.cli.main", "gateway", "--http", "127.0.0.1:0"]
    with (
        log.open("wb") as file,
        subprocess.Popen(
            [*command, "--endpoints", ",".join(endpoints), *map(str, flags)],
            stdout=subprocess.PIPE,
            stderr=file,
            text=True,
            env=os.environ | environment,
        ) as process,
    ):
        try:
            yield Gateway(process, log)
        finally:
            process.kill()
    assert "Traceback" not in log.read_text()
