"""A token issuer for tests: its keys, its tokens, and its JWKS as a file or on a loopback port."""

import json
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import jwt
from cryptography.hazmat.primitives.asymmetric import ec

ISSUER, AUDIENCE = "https://login.test", "raftlock"


class Signer:
    """One key pair."""

    def __init__(self, key_id="one", algorithm="ES256", key=None):
        self.key_id = key_id
        key = key or ec.generate_private_key(ec.SECP256R1())
        to_jwk = jwt.get_algorithm_by_name(algorithm).to_jwk
        self._private = jwt.PyJWK(to_jwk(key, as_dict=True), algorithm)
        self.public = to_jwk(key.public_key(), as_dict=True) | ({"kid": key_id} if key_id else {})

    def token(self, sub="ann", *, ttl=600.0, **claims):
        """A claim of None is left out."""
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": sub, "exp": time.time() + ttl} | claims
        payload = json.dumps({k: v for k, v in claims.items() if v is not None}).encode()
        headers = {"kid": self.key_id} if self.key_id else {}
        return jwt.PyJWS().encode(payload, self._private, self._private.algorithm_name, headers)


def jwks(*signers):
    return json.dumps({"keys": [signer.public for signer in signers]})


def replace(path, text):
    """Change a file in one step."""
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").replace(path)


@contextmanager
def served(body, *, tls=None):
    """Yield a server with `url`, `requests` (their headers), and `status` and `body` to change."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            server.requests.append(self.headers)
            self.send_response(server.status)
            self.send_header("Location", server.url)
            self.end_headers()
            self.wfile.write(server.body.encode())

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}/jwks"
        server.status, server.body, server.requests = 200, body, []
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
