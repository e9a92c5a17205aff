"""A client's address from the PROXY protocol and from X-Forwarded-For, and whom to believe."""

import asyncio
import socket

import pytest

from raftlock.server.config.load import config_from
from raftlock.server.config.schema import ConfigError
from raftlock.transport.hosts import Networks
from raftlock.transport.proxies import BadHeader, Header, forwarded_for, parse_header, read_header

V1 = b"PROXY TCP4 192.0.2.7 10.0.0.1 5000 7401\r\n"
V2 = b"\r\n\r\n\0\r\nQUIT\n"
V2_IPV4 = V2 + bytes.fromhex("2111000c c0000207 0a000001 1388 1ce9")
NODE = {"node_id": 1, "data_dir": "/data"}


@pytest.mark.parametrize(
    ("header", "address"),
    [
        (V1, "192.0.2.7:5000"),
        (b"PROXY TCP6 2001:db8::7 ::1 5000 7401\r\n", "2001:db8::7:5000"),
        (b"PROXY UNKNOWN\r\n", ""),
        (V2_IPV4, "192.0.2.7:5000"),
        (V2 + bytes.fromhex("21110010 c0000207 0a000001 1388 1ce9 04000100"), "192.0.2.7:5000"),
        (
            V2 + bytes.fromhex(f"21210024 {'00' * 10}ffffc0000207 {'00' * 16} 1388 1ce9"),
            "192.0.2.7:5000",
        ),
        (V2 + bytes.fromhex("20000000"), ""),
    ],
)
def test_a_header_is_parsed_once_it_is_complete(header, address):
    assert {parse_header(header[:size]) for size in range(1, len(header))} == {None}
    assert parse_header(header + b"POST /") == Header(len(header), address)


@pytest.mark.parametrize(
    "first", [b"POST / HTTP/1.1", b"PRI * HTTP/2.0", b"\x16\x03\x01", b"\0\0\0\x20"]
)
def test_other_protocols_have_no_header(first):
    assert parse_header(first) == Header(0)


@pytest.mark.parametrize(
    "header",
    [
        b"PROXY TCP4 somebody 10.0.0.1 5000 7401\r\n",
        b"PROXY TCP6 fe80::1%text ::1 5000 7401\r\n",
        b"PROXY TCP4 192.0.2.7 10.0.0.1 99999 7401\r\n",
        b"PROXY " + b"\xff" * 200,
        V2 + bytes.fromhex("3111000c"),
        V2 + bytes.fromhex("2111ffff"),
        V2 + bytes.fromhex("21110002 c000"),
    ],
)
def test_a_malformed_header_is_refused(header):
    with pytest.raises(BadHeader):
        parse_header(header)


async def test_a_header_in_pieces_is_consumed_and_nothing_after_it():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        theirs.send(V2_IPV4[:5])
        asyncio.get_running_loop().call_later(0.02, theirs.send, V2_IPV4[5:] + b"hello")

        assert (await read_header(ours), ours.recv(99)) == (Header(28, "192.0.2.7:5000"), b"hello")


@pytest.mark.parametrize(
    ("sender", "headers", "client"),
    [
        ("10.0.0.9:1", ["192.0.2.7"], "192.0.2.7:0"),
        ("::ffff:10.0.0.9:1", ["192.0.2.7:5000"], "192.0.2.7:5000"),
        ("10.0.0.9:1", ["[2001:db8::7]:5000"], "2001:db8::7:5000"),
        ("10.0.0.9:1", ["2001:db8::7"], "2001:db8::7:0"),
        ("192.0.2.8:1", ["192.0.2.7"], ""),
        ("10.0.0.9:1", ["198.51.100.1, 192.0.2.7 , 10.0.0.8"], "192.0.2.7:0"),
        ("10.0.0.9:1", ["10.0.0.1", "192.0.2.7"], "192.0.2.7:0"),
        ("10.0.0.9:1", ["192.0.2.7, unknown"], ""),
        ("10.0.0.9:1", ["<b>, 10.0.0.8"], "10.0.0.8:0"),
    ],
)
def test_a_forwarded_address_counts_only_from_a_trusted_hop(sender, headers, client):
    assert forwarded_for(sender, headers, Networks.parse("10.0.0.0/24")) == client


@pytest.mark.parametrize(
    "value", [" 10.0.0.0/24, ::1\r\n", "10.0.0.0/24 ::1", ["10.0.0.0/24", "::1"]]
)
def test_trusted_proxies_is_a_list(value):
    proxies = config_from({**NODE, "trusted_proxies": value}).proxies

    assert [host in proxies for host in ("10.0.0.5", "::1", "10.0.1.5")] == [True, True, False]


@pytest.mark.parametrize(
    ("value", "problem"), [("lb.example.com", "not an IP"), ("10.0.0.5/8", "ambiguous")]
)
def test_trusted_proxies_is_checked(value, problem):
    with pytest.raises(ConfigError, match=f"trusted_proxies: .*{problem}"):
        config_from({**NODE, "trusted_proxies": value})


@pytest.mark.parametrize(
    ("settings", "drain_ms"),
    [
        ({}, 0),
        ({"drain_ms": "3000"}, 3_000),
        ({"trusted_proxies": "::1"}, 3_000),
        ({"listen_host": "::"}, 3_000),
    ],
)
def test_a_node_drains_by_default_if_it_can_be_behind_a_load_balancer(settings, drain_ms):
    assert config_from({**NODE, **settings}).drain_ms == drain_ms
