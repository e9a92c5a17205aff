"""The deadline and the failures of a JWKS download, its proxy, and the CAs that it accepts."""

import contextlib
import os
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time

import pytest

from raftlock.replica.access.principals import Issuer
from raftlock.server.identity import download
from tests.issuer import AUDIENCE, ISSUER, served
from tests.pem import Signer, ca_without_key_usage

HANG_S = 60
HANGING_LOOKUP = """
import pathlib, socket, time

def lookup(*_):
    pathlib.Path(__file__).with_name("looking up").touch()
    time.sleep(600)

socket.getaddrinfo = lookup
"""


def get(jwks, name="api", **fields):
    return download.download(Issuer(name, ISSUER, (AUDIENCE,), "sub", str(jwks), **fields))


def deadline_when(condition, monkeypatch):
    """Let a download's deadline pass as soon as its child has got far enough. Return the children."""
    communicate, children = subprocess.Popen.communicate, []

    def until_deadline(child, order=None, timeout=None):
        if order is None:
            return communicate(child, timeout=HANG_S)
        children.append(child)
        child.stdin.write(order)
        child.stdin.close()
        child.stdin = None
        while not condition():
            assert child.poll() is None
            time.sleep(0.01)
        return communicate(child, timeout=0.1)

    monkeypatch.setattr(subprocess.Popen, "communicate", until_deadline)
    return children


@contextlib.contextmanager
def answering(response):
    """Yield a port that answers one request with these bytes, or refuses if None, and the requests."""
    requests = []

    def answer():
        with listener.accept()[0] as sock:
            requests.append(sock.recv(4_096))
            sock.sendall(response)

    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        if response is not None:
            listener.listen()
            threading.Thread(target=answer, daemon=True).start()
        yield listener.getsockname()[1], requests


@pytest.mark.parametrize(
    ("scheme", "start"),
    [
        pytest.param("https", b"\x16\x03\x03\x40\x00", id="TLS handshake"),
        pytest.param("http", b"HTTP/1.1 200 OK\r\nX-Slow: ", id="headers"),
        pytest.param("http", b"HTTP/1.1 200 OK\r\n\r\n", id="body"),
        pytest.param(
            "http", b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", id="chunk size"
        ),
    ],
)
def test_a_server_that_trickles_is_hung_up_on(scheme, start, monkeypatch):
    """Each byte comes in time for the socket's timeout. The connection must not be left behind."""
    connected, stop = threading.Event(), threading.Event()
    deadline_when(connected.is_set, monkeypatch)

    def trickle():
        with listener.accept()[0] as sock, contextlib.suppress(OSError):
            sock.sendall(start)
            connected.set()
            while not stop.wait(0.02):
                sock.sendall(b"0")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=trickle, daemon=True)
        server.start()
        try:
            with pytest.raises(ValueError, match="timed out"):
                get(f"{scheme}://127.0.0.1:{listener.getsockname()[1]}/")
            server.join(HANG_S)
            assert not server.is_alive()
        finally:
            stop.set()


@pytest.mark.parametrize("field", ["jwks", "jwks_ca", "jwks_token_file"])
def test_a_file_that_hangs_times_out(field, tmp_path, monkeypatch):
    os.mkfifo(pipe := tmp_path / "pipe")

    def is_being_read():
        # This fails while the pipe has no reader.
        with contextlib.suppress(OSError):
            writers.callback(os.close, os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
            return True
        return False

    deadline_when(is_being_read, monkeypatch)
    with (
        served("{}") as server,
        contextlib.ExitStack() as writers,
        pytest.raises(ValueError, match="timed out"),
    ):
        get(**{"jwks": server.url, field: str(pipe)})


def test_a_lookup_that_hangs_leaves_no_process(tmp_path, monkeypatch):
    """The child's command line shows nothing of the URL."""
    (tmp_path / "sitecustomize.py").write_text(HANGING_LOOKUP)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    children = deadline_when((tmp_path / "looking up").exists, monkeypatch)

    with pytest.raises(ValueError, match="timed out after 10 s"):
        get("http://localhost/?secret")

    assert [child.returncode for child in children] == [-signal.SIGKILL]
    assert "secret" not in str(children[0].args)


def test_children_that_cannot_be_killed_are_bounded_for_each_issuer(tmp_path, monkeypatch):
    os.mkfifo(pipe := tmp_path / "pipe")
    (file := tmp_path / "jwks").write_text("{}")
    monkeypatch.setattr(download, "UNKILLABLE_MAX", 2)
    with monkeypatch.context() as patch:
        children = []
        patch.setattr(subprocess.Popen, "kill", lambda child: children.append(child))
        patch.setattr(download, "DOWNLOAD_TIMEOUT_S", 0.01)
        patch.setattr(download, "KILL_TIMEOUT_S", 0.01)
        for words in ("timed out", "timed out", "2 earlier attempts"):
            with pytest.raises(ValueError, match=words):
                get(pipe, "stuck")
    assert get(file, "other") == b"{}"

    for child in children:
        with child:
            child.kill()
    assert get(file, "stuck") == b"{}"


def test_a_child_that_cannot_run_is_reported(tmp_path, monkeypatch):
    for program, words in (("false", "ended with code 1"), (tmp_path / "no", "No such file")):
        monkeypatch.setattr(sys, "executable", program)
        with pytest.raises(ValueError, match=f"process.*{words}"):
            get(tmp_path / "jwks")


@pytest.mark.parametrize(
    ("response", "why"),
    [
        (b"HTTP/1.1 403 No\r\n\r\n", "HTTP status 403; check jwks_token_file"),
        (b"SSH-2.0\r\n", "the response is not valid HTTP"),
        (None, "Connection refused"),
    ],
)
def test_failures_of_a_url_are_explained(response, why):
    with answering(response) as (port, _), pytest.raises(ValueError, match=f"^{why}$"):
        get(f"http://127.0.0.1:{port}/")


def test_a_proxy_is_used_except_for_loopback(monkeypatch):
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    with answering(b"HTTP/1.1 502 No\r\n\r\n") as (port, requests), served("{}") as server:
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{port}")
        assert get(server.url) == b"{}"
        with pytest.raises(ValueError, match="Tunnel connection failed: 502"):
            get(f"{ISSUER}/jwks")

    assert [request.split()[:2] for request in requests] == [[b"CONNECT", b"login.test:443"]]


@pytest.mark.parametrize("is_intermediate", [False, True])
@pytest.mark.parametrize("is_system_ca", [False, True])
def test_cas_that_curl_accepts_are_accepted(is_intermediate, is_system_ca, tmp_path, monkeypatch):
    """One without keyUsage, and an intermediate without its root. The host name is still checked."""
    plain = Signer(tmp_path, "plain", ca_without_key_usage())
    signer = Signer(tmp_path, "root").below("below") if is_intermediate else plain
    if is_system_ca:
        monkeypatch.setenv("SSL_CERT_FILE", signer.ca)
    ca = "" if is_system_ca else signer.ca
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*signer.sign("issuer", "127.0.0.1"))
    with served("{}", tls=tls) as server:
        assert get(server.url, jwks_ca=ca) == b"{}"
        with pytest.raises(ValueError, match=r"not trusted.*mismatch"):
            get(server.url.replace("127.0.0.1", "localhost"), jwks_ca=ca)
