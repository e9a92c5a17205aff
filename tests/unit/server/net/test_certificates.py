"""The TLS files of a node: what is wrong with them is named, and new ones are used without a restart."""

import codecs
import contextlib
import logging
import os
import shutil
import ssl
import textwrap
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from raftlock.client import arguments
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.watched_files import LOOK_EVERY_S
from raftlock.server.net import certificates
from raftlock.server.net.certificates import Certificates
from raftlock.transport.tls import calling, earliest_expiry
from tests.pem import Signer, ca_without_key_usage

HOST = "127.0.0.1"
PKCS8 = serialization.PrivateFormat.PKCS8


def config(folder: Path, cert: str, key: str, ca: str, client_ca: str = "") -> ServerConfig:
    """Return the configuration of a node with these files."""
    return ServerConfig(
        node_id=1, data_dir=folder, tls_cert=cert, tls_key=key, tls_ca=ca, tls_client_ca=client_ca
    )


def test_a_node_without_files_has_no_contexts(tmp_path: Path) -> None:
    """It speaks no TLS."""
    none = Certificates(ServerConfig(node_id=1, data_dir=tmp_path))

    assert (none.for_clients(), none.for_members(), none.to_members()) == (None, None, None)


@pytest.mark.parametrize(
    ("field", "holds", "problem"),
    [
        ("tls_cert", None, "No such file or directory"),
        ("tls_cert", "words", "it contains no PEM certificate"),
        ("tls_key", "words", "it contains no PEM key"),
        ("tls_key", "another's", "the key does not match the certificate in"),
        ("tls_ca", "words", "it contains no PEM certificate"),
        ("tls_client_ca", "words", "it contains no PEM certificate"),
    ],
)
def test_a_wrong_file_is_named(tmp_path: Path, field: str, holds: str | None, problem: str) -> None:
    """The error says which field's file will not do, and why."""
    signer = Signer(tmp_path, "s")
    cert, key = signer.sign("node", HOST)
    wrong = tmp_path / "wrong"
    if holds == "another's":
        shutil.copy(signer.sign("other", HOST)[1], wrong)
    elif holds:
        wrong.write_text(holds)
    files = {"tls_cert": cert, "tls_key": key, "tls_ca": signer.ca, "tls_client_ca": signer.ca}
    files[field] = str(wrong)

    with pytest.raises(ConfigError, match=problem) as caught:
        Certificates(config(tmp_path, *files.values()))

    assert caught.value.field == field


def indented(pem: bytes) -> bytes:
    """Return a file as it is copied out of YAML."""
    return textwrap.indent(pem.decode(), "  ").encode()


def encrypted(pem: bytes) -> bytes:
    """Return a key under a password."""
    key = serialization.load_pem_private_key(pem, None)
    encryption = serialization.BestAvailableEncryption(b"password")
    return key.private_bytes(serialization.Encoding.PEM, PKCS8, encryption)


def rsa_key(_: bytes) -> bytes:
    """Return a key of another type than the certificate's."""
    key = rsa.generate_private_key(65_537, 2_048)
    return key.private_bytes(serialization.Encoding.PEM, PKCS8, serialization.NoEncryption())


def saved_as(folder: Path, field: str, change: Callable[[bytes], bytes]) -> ServerConfig:
    """Return the configuration of a node of which one file was changed."""
    signer = Signer(folder, "s")
    files = dict(zip(Certificates.FIELDS, (*signer.sign("node", HOST), signer.ca), strict=False))
    changed = folder / "changed"
    changed.write_bytes(change(Path(files[field]).read_bytes()))
    return config(folder, *(files | {field: str(changed)}).values())


@pytest.mark.parametrize("field", Certificates.FIELDS[:3])
def test_files_saved_on_windows_are_read(tmp_path: Path, field: str) -> None:
    """With a byte order mark, CRLF and no last line ending; the expiry of the certificates is known too."""
    saved = saved_as(
        tmp_path, field, lambda pem: codecs.BOM_UTF8 + pem.rstrip().replace(b"\n", b"\r\n")
    )

    assert list(Certificates(saved).expiries_s) == ["tls_cert", "tls_ca"]


@pytest.mark.parametrize(
    ("field", "change", "problem"),
    [
        ("tls_ca", lambda pem: pem + indented(pem), "must be on a line of its own"),
        ("tls_cert", lambda pem: pem + indented(pem), "must be on a line of its own"),
        ("tls_cert", lambda pem: pem.rstrip() + pem, "must be on a line of its own"),
        ("tls_cert", lambda pem: pem.replace(b"\n", b"\\n"), "line 1: .* a line of its own"),
        ("tls_cert", lambda pem: pem[:200], "a certificate in it is damaged"),
        (
            "tls_cert",
            lambda pem: pem.replace(b"CATE", b"CATE REQUEST"),
            "contains no PEM certificate",
        ),
        (
            "tls_cert",
            lambda pem: pem.decode().encode("utf-16"),
            "contains no PEM certificate .*ASCII",
        ),
        ("tls_key", indented, "contains no PEM key .*unindented"),
        ("tls_key", encrypted, "protected by a password"),
        ("tls_key", rsa_key, "key does not match the certificate"),
    ],
)
def test_a_mangled_file_is_blamed_and_the_cause_named(
    tmp_path: Path, field: str, change: Callable[[bytes], bytes], problem: str
) -> None:
    """No certificate of a bundle is skipped in silence, and the key is not blamed for a damaged certificate."""
    with pytest.raises(ConfigError, match=problem) as caught:
        Certificates(saved_as(tmp_path, field, change))

    assert caught.value.field == field


def test_a_command_may_get_its_ca_through_a_pipe(tmp_path: Path) -> None:
    """As with `--tls-ca <(vault read …)`: it can be read only once."""
    reading, log_writer = os.pipe()
    with os.fdopen(reading, "rb"):
        with os.fdopen(log_writer, "wb") as pipe:
            pipe.write(Path(Signer(tmp_path, "s").ca).read_bytes())

        assert len(calling(f"/dev/fd/{reading}").get_ca_certs()) == 1


@pytest.mark.parametrize("missing", ["tls_cert", "tls_key", "tls_ca"])
def test_cert_key_and_ca_are_required_together(tmp_path: Path, missing: str) -> None:
    """A node with half of them would speak no TLS, or with anybody."""
    files = {"tls_cert": "c", "tls_key": "k", "tls_ca": "a", missing: ""}

    with pytest.raises(ConfigError, match="together") as caught:
        ServerConfig(node_id=1, data_dir=tmp_path, **files)

    assert caught.value.field == missing


def test_intermediate_ca_is_trusted_without_its_siblings(tmp_path: Path) -> None:
    """Members and clients may have signers below the same one: a client's certificate makes no member."""
    family = Signer(tmp_path, "family")
    members, clients = family.below("members"), family.below("clients")
    node = members.sign("node", HOST)
    made = Certificates(config(tmp_path, *node, members.ca, clients.ca))
    for_members = made.for_members()
    assert for_members is not None

    assert shown_to(for_members, calling(members.ca, *node)) == "node"
    with pytest.raises(ssl.SSLCertVerificationError):
        shown_to(for_members, calling(members.ca, *clients.sign("ann")))


def test_a_ca_without_key_usage_serves_members_and_the_python_client(tmp_path: Path) -> None:
    """As `openssl req -x509` makes it. `ssl.create_default_context` would refuse it."""
    members = Signer(tmp_path, "members", ca_without_key_usage())
    node = members.sign("node", HOST)
    for_members = Certificates(config(tmp_path, *node, members.ca)).for_members()
    client = arguments.tls(Path(members.ca))
    assert for_members is not None
    assert client is not None
    client.load_cert_chain(*node)

    assert shown_to(for_members, client) == "node"


def shown_to(called: ssl.SSLContext, caller: ssl.SSLContext) -> str:
    """Return the common name that the called side is shown, by a handshake in memory. Raise SSLError if it fails."""
    there, here = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = called.wrap_bio(there, here, server_side=True)
    client = caller.wrap_bio(here, there, server_hostname=HOST)
    for _ in range(3):
        for side in (client, server):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    return common_name(server.getpeercert())


def common_name(certificate: dict[str, Any] | None) -> str:
    """Return the common name in a certificate."""
    assert certificate is not None
    return str(dict(pair for part in certificate["subject"] for pair in part)["commonName"])


def names_shown(by: Certificates, signer: Signer) -> str:
    """Return the common name that a caller is shown, by a handshake in memory."""
    there, here = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = by.for_clients()
    assert context is not None
    server = context.wrap_bio(there, here, server_side=True)
    client = signer.caller("caller").wrap_bio(here, there, server_hostname=HOST)
    for _ in range(3):
        for side in (client, server):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    return common_name(client.getpeercert())


def test_file_deleted_during_reload_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who asks gets the earlier contexts: an error would end a member's link for good."""
    signer = Signer(tmp_path, "s")
    cert, key = signer.sign("node", HOST)
    now_s = [0.0]
    made = Certificates(config(tmp_path, cert, key, signer.ca), clock=lambda: now_s[0])
    earlier = made.to_members()

    def gone(*_: object, **__: object) -> ssl.SSLContext:
        raise FileNotFoundError(2, "No such file or directory")

    monkeypatch.setattr(certificates, "called", gone)
    Path(cert).touch()
    now_s[0] += LOOK_EVERY_S
    made.read_again()

    assert made.to_members() is earlier


def test_new_files_are_used_and_bad_ones_are_not(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Half of a new pair leaves the old one in use, until the other half is there."""
    signer = Signer(tmp_path, "s")
    cert, key = signer.sign("old", HOST)
    now_s = [0.0]
    made = Certificates(config(tmp_path, cert, key, signer.ca), clock=lambda: now_s[0])
    new_cert, new_key = signer.sign("new", HOST)
    shown = [names_shown(made, signer)]

    with caplog.at_level(logging.INFO):
        for file, other in ((cert, new_cert), (key, new_key)):
            Path(other).replace(file)
            made.read_again()
            shown.append(names_shown(made, signer))
            now_s[0] += LOOK_EVERY_S
            made.read_again()
            shown.append(names_shown(made, signer))

    assert shown == ["old", "old", "old", "old", "new"]
    assert [record.event for record in caplog.records] == ["tls_unreadable", "tls_read_again"]  # type: ignore[attr-defined]


def test_expiring_certificate_is_logged_once_a_day(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Open connections outlast it: without a word it would show at the next restart, of all nodes at once."""
    signer = Signer(tmp_path, "s")
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=3)
    cert, key = signer.sign("node", HOST, until=until)
    now_s = [0.0]
    made = Certificates(config(tmp_path, cert, key, signer.ca), clock=lambda: now_s[0])

    with caplog.at_level(logging.INFO):
        for _ in range(2 * 24 * 60):
            made.read_again()
            now_s[0] += 60.0
        new = signer.sign("new", HOST)
        for file, other in zip((cert, key), new, strict=True):
            Path(other).replace(file)
        soon = [made.soon()]
        made.read_again()
        soon.append(made.soon())

    told = [(record.event, record.fields.get("days")) for record in caplog.records]  # type: ignore[attr-defined]
    assert told == [("tls_expires", 3), ("tls_expires", 3), ("tls_read_again", None)]
    assert soon == [{"tls_cert": 3}, {}]


def test_certificate_expiry_matches_openssl(tmp_path: Path) -> None:
    """Before and after 2050 it is written in two ways; of several in a file the first to end counts."""
    signer = Signer(tmp_path, "s")
    ends = [datetime(year, 2, 3, 4, 5, 6, tzinfo=UTC) for year in (2031, 2049, 2050, 2120)]
    certs = [Path(signer.sign(f"n{end.year}", until=end)[0]) for end in ends]
    several = tmp_path / "several"
    several.write_text("words\n" + "".join(cert.read_text() for cert in reversed(certs)))
    half = tmp_path / "half"
    half.write_text(certs[0].read_text()[:100] + "\n-----END CERTIFICATE-----")

    assert [earliest_expiry(str(cert)) for cert in certs] == [end.timestamp() for end in ends]
    assert (earliest_expiry(str(several)), earliest_expiry(str(half))) == (
        ends[0].timestamp(),
        None,
    )
