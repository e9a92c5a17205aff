"""The Java client's unit tests pass on the oldest and the current JDK, and its page's examples run on real nodes."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import trustme
from cryptography.hazmat.primitives import serialization

from tests.e2e.test_tls import secured  # noqa: F401 - a fixture
from tests.tools import current_jdk, system_jdk

ROOT = Path(__file__).parents[2]
SOURCES = ROOT / "wire" / "clients" / "java" / "src"
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
PROPERTIES = (
    "-Dsun.net.httpserver.nodelay=true",  # or the JDK's server delays each response by 40 ms
    "-Djdk.internal.httpclient.disableHostnameVerification",  # which the client must overrule
)
STRICT = ("--release", "17", "-Xlint:all", "-Werror")

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("java")]


def run(*command, **environment):
    done = subprocess.run(
        command,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def javac(jdk, *arguments):
    run(jdk / "javac", *(f"-J{flag}" for flag in QUICK_START), *STRICT, *arguments)


def compile_library(jdk, folder):
    javac(jdk, "-Xdoclint:all,-missing", "-d", folder, *(SOURCES / "main").rglob("*.java"))
    return folder


def write_certificates(folder):
    """Write a CA, and certificates with keys in each format. One pair is saved as on Windows."""
    ca, formats = trustme.CA(), serialization.PrivateFormat
    ca.cert_pem.write_to_path(folder / "ca.pem")
    for name, signer, host, key_type, key_format in (
        ("node", ca, "127.0.0.1", trustme.KeyType.ECDSA, formats.PKCS8),
        ("stranger", trustme.CA(), "127.0.0.1", trustme.KeyType.ECDSA, formats.PKCS8),
        ("pkcs8", ca, "no.host", trustme.KeyType.ECDSA, formats.PKCS8),
        ("ec", ca, "no.host", trustme.KeyType.ECDSA, formats.TraditionalOpenSSL),
        ("rsa", ca, "no.host", trustme.KeyType.RSA, formats.TraditionalOpenSSL),
    ):
        issued = signer.issue_cert(host, common_name=name, key_type=key_type)
        key = serialization.load_pem_private_key(issued.private_key_pem.bytes(), None)
        pem = key.private_bytes(
            serialization.Encoding.PEM, key_format, serialization.NoEncryption()
        )
        for suffix, data in (("pem", issued.cert_chain_pems[0].bytes()), ("key", pem)):
            saved = b"\xef\xbb\xbf" + data.replace(b"\n", b"\r\n") if name == "ec" else data
            (folder / f"{name}.{suffix}").write_bytes(saved)


@pytest.mark.parametrize("find_jdk", [system_jdk, current_jdk])
def test_unit_tests_pass(find_jdk, tmp_path):
    jdk, tests = find_jdk(), sorted((SOURCES / "test").rglob("*.java"))
    classes = compile_library(jdk, tmp_path / "classes")
    javac(jdk, "-cp", classes, "-d", tmp_path / "tests", *tests)
    write_certificates(tmp_path)

    path = f"{classes}{os.pathsep}{tmp_path / 'tests'}"
    printed = run(
        jdk / "java", *QUICK_START, *PROPERTIES, "-cp", path, "raftlock.client.Tests", tmp_path
    )

    names = re.findall(r"void (test\w+)", "".join(test.read_text() for test in tests))
    assert names
    assert sorted(printed.splitlines()) == sorted(f"ok {name}" for name in names)


def test_examples_of_the_page_run(secured, tmp_path):  # noqa: F811 - the fixture
    """The first block is a program. The others are statements that use a `client`. The nodes require certificates."""
    cluster, (certificate, key) = secured.cluster, secured.clients.sign("ann")
    page = (ROOT / "docs" / "java.md").read_text()
    program, *fragments = re.findall(r"^```java\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    blocks = "".join(f"{{\n{fragment}}}\n" for fragment in fragments)
    (tmp_path / "Page.java").write_text(
        f"""{program}
        class Page {{
          public static void main(String[] args) throws Exception {{
            Charge.main(args);
            try (var client = RaftlockClient.fromEnvironment().build()) {{ {blocks} }}
          }}
        }}"""
    )
    jdk = system_jdk()
    classes = compile_library(jdk, tmp_path / "classes")
    modules = ("--module-path", classes, "--add-modules", "raftlock.client")
    javac(jdk, *modules, "-d", tmp_path / "page", tmp_path / "Page.java")

    printed = run(
        *(jdk / "java", *QUICK_START, *modules, "-cp", tmp_path / "page", "Page"),
        RAFTLOCK_HTTP_ENDPOINTS=",".join(map(cluster.http, cluster.ids)).replace("http://", ""),
        RAFTLOCK_TLS_CA=secured.members.ca,
        RAFTLOCK_TLS_CERT=certificate,
        RAFTLOCK_TLS_KEY=key,
        RAFTLOCK_TIMEOUT="60s",
    )

    assert re.sub(r"\d{10,}", "TOKEN", printed).splitlines() == [
        "charging with token TOKEN",
        "held: true",
        "reporting",
        "counting with token TOKEN",
        "leader: 10.0.0.5:9090",
        "first event: RESET",
    ]
