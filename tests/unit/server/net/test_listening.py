"""Binding a port."""

import errno
import socket

import pytest

from raftlock.server.net.listening import bind


def test_unsupported_address_family_is_skipped(monkeypatch):
    """A name may have addresses of both families. Where none is left, the node says why."""
    real = socket.socket

    def without_ipv6(family):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return real(family)

    def resolve(host, port, **_):
        addresses = [(socket.AF_INET6, ("::1", port, 0, 0))]
        addresses += [(socket.AF_INET, ("127.0.0.1", port))] * (host == "both")
        return [(family, socket.SOCK_STREAM, 6, "", address) for family, address in addresses]

    monkeypatch.setattr(socket, "socket", without_ipv6)
    monkeypatch.setattr(socket, "getaddrinfo", resolve)

    (listener,) = bind("http_address", "both", 0)
    with listener:
        assert listener.getsockname()[0] == "127.0.0.1"
    with pytest.raises(OSError, match=r"http_address: cannot listen on ipv6:0: .* not supported"):
        bind("http_address", "ipv6", 0)
