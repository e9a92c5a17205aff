"""Keeps other sites from reading, framing or driving the page.

The credential is a bearer token that only the page's own script sends, so the browser attaches none to another site's
request. A cluster without keys relies on the checks here, and on the check of the Host header against DNS rebinding.
"""

from urllib.parse import urlsplit

from raftlock.gateways.http.problems import Problem
from raftlock.gateways.net.http1 import Request

PAGE_HEADER = "X-Raftlock-Page"
"""Another origin can send this header only after a CORS preflight, which a node never approves."""
POLICY = (
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types view",
)
HEADERS = {
    "Content-Security-Policy": "; ".join(POLICY),
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}


def require_own_page(request: Request) -> None:
    """Refuse a request that the page's script did not make."""
    if PAGE_HEADER.lower().encode() not in request.headers or not _is_same_origin(request):
        why = "only raftlock's own web page may use this path; programs use /api/v1"
        raise Problem("forbidden", why)


def _is_same_origin(request: Request) -> bool:
    # The browser's own verdict also holds behind a proxy that rewrites Host. It is not sent over plain HTTP.
    if (site := request.header(b"sec-fetch-site")) is not None:
        return site == "same-origin"
    origin = request.header(b"origin")
    try:
        return origin is None or urlsplit(origin).netloc == request.header(b"host")
    except ValueError:
        return False
