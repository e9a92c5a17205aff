"""The child process that reads a JWKS. Its input is the issuer's jwks, jwks_ca and jwks_token_file."""

import marshal
import signal
import sys

JWKS_SIZE_MAX = 1 << 20
STEP_TIMEOUT_S = 5.0
"""For connecting to one address, and for each read."""
LIFETIME_S = 15
"""The process ends by itself, in case its parent is gone and cannot kill it."""
EXPLAINED = 3
"""The exit code when the output is not the JWKS, but the reason for a failure."""


def main() -> None:
    """Write the JWKS, or enough of it to show that it is too large."""
    signal.alarm(LIFETIME_S)
    jwks, ca, token_file = marshal.loads(sys.stdin.buffer.read())
    try:
        body = _read(jwks) if jwks.startswith("/") else _get(jwks, ca, token_file)
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", None) or str(error)
        sys.stdout.buffer.write(why.encode(errors="backslashreplace"))
        sys.exit(EXPLAINED)
    sys.stdout.buffer.write(body)


def _read(path: str) -> bytes:
    with open(path, "rb") as file:  # noqa: PTH123 - pathlib is slow to import
        return file.read(JWKS_SIZE_MAX + 1)


def _get(url: str, ca: str, token_file: str) -> bytes:
    # Imported here, because a file is read every few seconds and needs none of them.
    import ssl
    from http.client import HTTPException
    from urllib import parse, request
    from urllib.error import URLError

    from raftlock.transport.hosts import is_loopback
    from raftlock.transport.tls import BadPem, calling

    headers = {"Accept": "application/jwk-set+json, application/json", "User-Agent": "raftlock"}
    if token_file:
        headers["Authorization"] = f"Bearer {_bearer(token_file)}"
    try:
        tls = calling(ca) if ca else ssl.create_default_context()
    except BadPem as error:
        raise ValueError(f"jwks_ca: {error}") from None
    # As with curl and Go: many private CAs lack extensions that the strict mode demands.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # It has no handler for redirects, which could take the bearer token to another host.
    opener = request.OpenerDirector()
    opener.add_handler(request.HTTPHandler())
    opener.add_handler(request.HTTPSHandler(context=tls))
    if not is_loopback(parse.urlsplit(url).hostname or ""):
        opener.add_handler(request.ProxyHandler())
    try:
        response = opener.open(request.Request(url, headers=headers), timeout=STEP_TIMEOUT_S)
        _check_status(response.status)
        return bytes(response.read(JWKS_SIZE_MAX + 1))
    except HTTPException:
        raise ValueError("the response is not valid HTTP") from None
    except URLError as error:
        if isinstance(cause := error.reason, ssl.SSLCertVerificationError):
            why = f"its certificate is not trusted ({cause.verify_message}); check jwks_ca"
            raise ValueError(why) from None
        raise cause if isinstance(cause, OSError) else error from None


def _check_status(code: int) -> None:
    if code in (401, 403):
        raise ValueError(f"HTTP status {code}; check jwks_token_file")
    if 300 <= code < 400:
        raise ValueError(f"HTTP status {code}; redirects are not followed, so give the final URL")
    if not 200 <= code < 300:
        raise ValueError(f"HTTP status {code}")


def _bearer(path: str) -> str:
    try:
        token = _read(path).decode("utf-8-sig", errors="replace").strip()
    except OSError as error:
        raise ValueError(f"jwks_token_file: {path}: {error.strerror}") from None
    # http.client would refuse some of these too, and quote them.
    if not token or not all("!" <= character <= "~" for character in token):
        raise ValueError(f"jwks_token_file: {path} must hold one token and nothing else")
    return token


if __name__ == "__main__":
    main()
