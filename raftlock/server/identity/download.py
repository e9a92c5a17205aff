"""Gets the bytes of an issuer's JWKS from a file or URL, within a deadline. Everything here blocks."""

import http.client
import io
import re
import ssl
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any
from urllib.parse import urlsplit

from raftlock.replica.access.principals import Issuer
from raftlock.transport.hosts import is_loopback
from raftlock.transport.threads import start_thread
from raftlock.transport.tls import BadPem, calling
from raftlock_wire.limits import AUTH_SIZE_MAX

JWKS_SIZE_MAX = 1 << 20
STEP_TIMEOUT_S = 5.0
"""For connecting to one address, for the TLS handshake, and for the response."""
DOWNLOAD_TIMEOUT_S = 10.0
"""For everything. It leaves time to try a second name server or address."""
THREADS_MAX = 64
"""For one issuer. A name lookup or a read of a file cannot be interrupted, so its thread is left behind."""


def download(issuer: Issuer) -> bytes:
    """Return the JWKS, or enough of it to show that it is too large. Raise ValueError."""
    name = f"raftlock-jwks-{issuer.name}"
    if sum(thread.name == name for thread in threading.enumerate()) >= THREADS_MAX:
        raise ValueError(f"{THREADS_MAX} earlier attempts still wait for a file or a name server")
    outcomes: SimpleQueue[bytes | str] = SimpleQueue()

    def work() -> None:
        try:
            outcomes.put(_fetch(issuer) if issuer.has_url else _read(issuer.jwks, JWKS_SIZE_MAX))
        except (OSError, ValueError, http.client.HTTPException) as error:
            outcomes.put(_why(error))

    start_thread(work, name)
    try:
        outcome = outcomes.get(timeout=DOWNLOAD_TIMEOUT_S)
    except Empty:
        outcome = f"timed out after {DOWNLOAD_TIMEOUT_S:g} s"
    if isinstance(outcome, str):
        raise ValueError(outcome)
    return outcome


def _why(error: BaseException) -> str:
    match error:
        case urllib.error.HTTPError(code=code):
            error.close()
            if code in (401, 403):
                return f"HTTP status {code}; check jwks_token_file"
            if 300 <= code < 400:
                return f"HTTP status {code}; redirects are not followed, so give the final URL"
            return f"HTTP status {code}"
        case urllib.error.URLError(reason=BaseException() as reason):
            return _why(reason)
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({error.verify_message}); check jwks_ca"
        case http.client.HTTPException():
            return "the response is not valid HTTP"
        case OSError(strerror=str(text)):
            return text
    return str(error)


class _TimedReader(io.RawIOBase):
    """Stops reading at a deadline. A socket's own timeout starts again with every byte."""

    def __init__(self, raw: io.RawIOBase) -> None:
        self._raw = raw
        self._until_s = time.monotonic() + STEP_TIMEOUT_S

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        if time.monotonic() > self._until_s:
            raise TimeoutError("timed out")
        return self._raw.readinto(buffer)

    def close(self) -> None:
        self._raw.close()
        super().close()


class _TimedResponse(http.client.HTTPResponse):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.fp = io.BufferedReader(_TimedReader(self.fp.detach()))


class _TimedHandler(urllib.request.HTTPSHandler, urllib.request.HTTPHandler):
    """Gives each response a deadline, also a proxy's."""

    def do_open(self, http_class: Any, req: urllib.request.Request, **options: Any) -> Any:
        def connection(*args: Any, **more: Any) -> Any:
            made = http_class(*args, **more)
            made.response_class = _TimedResponse
            return made

        return super().do_open(connection, req, **options)


def _read(path: str, size_max: int) -> bytes:
    with Path(path).open("rb") as file:
        return file.read(size_max + 1)


@contextmanager
def _opener(issuer: Issuer) -> Iterator[urllib.request.OpenerDirector]:
    """Yield an opener that follows no redirect, which could take the bearer token to another host."""
    handlers = [
        _TimedHandler(context=_tls(issuer.jwks_ca)),
        urllib.request.HTTPErrorProcessor(),
        urllib.request.HTTPDefaultErrorHandler(),
    ]
    if not is_loopback(urlsplit(issuer.jwks).hostname or ""):
        handlers.append(urllib.request.ProxyHandler())
    opener = urllib.request.OpenerDirector()
    for handler in handlers:
        opener.add_handler(handler)
    try:
        yield opener
    finally:
        # Each refers back to the opener. A node never collects old cycles, and this one holds all CAs.
        for handler in handlers:
            vars(handler).clear()


def _fetch(issuer: Issuer) -> bytes:
    headers = {"Accept": "application/jwk-set+json, application/json", "User-Agent": "raftlock"}
    if issuer.jwks_token_file:
        headers["Authorization"] = f"Bearer {_bearer(issuer.jwks_token_file)}"
    body = b""
    request = urllib.request.Request(issuer.jwks, headers=headers)
    with _opener(issuer) as opener, opener.open(request, timeout=STEP_TIMEOUT_S) as response:
        while len(body) <= JWKS_SIZE_MAX and (part := response.read1(1 << 16)):
            body += part
    return body


def _tls(ca: str) -> ssl.SSLContext:
    if not ca:
        context = ssl.create_default_context()
        # As with `calling`, curl and Go: many private CAs lack extensions that the strict mode demands.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context
    try:
        return calling(ca)
    except BadPem as error:
        raise ValueError(f"jwks_ca: {error}") from None


def _bearer(path: str) -> str:
    try:
        token = _read(path, 2 * AUTH_SIZE_MAX).decode("utf-8-sig", errors="replace").strip()
    except OSError as error:
        raise ValueError(f"jwks_token_file: {path}: {error.strerror}") from None
    # http.client would refuse some of these too, and quote them.
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError(f"jwks_token_file: {path} must hold one token and nothing else")
    return token
