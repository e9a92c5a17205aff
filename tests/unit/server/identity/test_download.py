"""The deadlines of a JWKS download, and the CAs that it accepts."""

import contextlib
import os
import socket
import ssl
import threading

import pytest

from raftlock.replica.access.principals import Issuer
from raftlock.server.identity import download
from tests.issuer import AUDIENCE, ISSUER, served
from tests.pem import Signer, ca_without_key_usage

HANG_S = 60


def get(jwks, name="api", **fields):
    return download.download(Issuer(name, ISSUER, (AUDIENCE,), "sub", str(jwks), **fields))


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
    monkeypatch.setattr(download, "STEP_TIMEOUT_S", 0.2)
    stop = threading.Event()

    def trickle():
        with listener.accept()[0] as sock, contextlib.suppress(OSError):
            sock.sendall(start)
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
    monkeypatch.setattr(download, "DOWNLOAD_TIMEOUT_S", 0.05)
    os.mkfifo(pipe := tmp_path / "pipe")
    with served("{}") as server, pipe.open("rb+", buffering=0):
        with pytest.raises(ValueError, match="timed out"):
            get(**{"jwks": server.url, field: str(pipe)})
        pipe.unlink()


def test_lookups_that_hang_time_out_and_leave_a_bounded_number_of_threads(tmp_path, monkeypatch):
    answered = threading.Event()

    def lookup(*_):
        answered.wait()
        return []

    monkeypatch.setattr(socket, "getaddrinfo", lookup)
    monkeypatch.setattr(download, "THREADS_MAX", 2)
    (tmp_path / "jwks").write_text("{}")
    try:
        with monkeypatch.context() as patch:
            patch.setattr(download, "DOWNLOAD_TIMEOUT_S", 0.2)
            for words in ("timed out", "timed out", "2 earlier attempts"):
                with pytest.raises(ValueError, match=words):
                    get("http://localhost/", "stuck")
        assert get(tmp_path / "jwks", "other") == b"{}"
    finally:
        answered.set()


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
