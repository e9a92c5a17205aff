"""`[[jwt]]` tables, and rules for groups of principals."""

import json
import re
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from raftlock.cli.commands.nodes.access import access_show
from raftlock.cli.commands.nodes.server import config_check
from raftlock.server.config.access_file import read_access
from raftlock.server.config.schema import ConfigError
from raftlock.transport.tls import shown_name
from tests.issuer import served

TABLE = "[[jwt]]\nname = 'api'\nissuer = 'i'\naudience = 'a'\n"
JWT = TABLE + "jwks = 'jwks.json'\n"


def rule(who, *locks):
    return f"[[allow]]\nwho = {json.dumps(who)}\nmay = 'lock'\nlocks = {json.dumps(locks)}\n"


@pytest.fixture
def write(tmp_path):
    def written(text):
        (tmp_path / "access.toml").write_text(text)
        return str(tmp_path / "access.toml")

    return written


def test_patterns_and_own_prefixes(write):
    access = read_access(
        write(
            rule("jwt:api:*", "u/{subject}/")
            + rule(["jwt:api:ops-*", "*.example.com"], "ops/")
            + rule("*", "p/{principal}|")
        )
    )
    expected = {
        "jwt:api:ann": ("u/ann/", "p/jwt:api:ann|"),
        "jwt:api:ops-1": ("u/ops-1/", "ops/", "p/jwt:api:ops-1|"),
        "jwt:api:ann/x": ("p/jwt:api:ann/x|",),
        "jwt:api:{subject}": ("u/{subject}/", "p/jwt:api:{subject}|"),
        "jwt:api2:ann": ("p/jwt:api2:ann|",),
        "ann": ("p/ann|",),
        "a.example.com": ("p/a.example.com|",),
        "": (),
    }

    assert {name: access.rights(name).lock for name in expected} == expected


def test_the_examples_of_the_manual(write):
    page = (Path(__file__).parents[4] / "docs" / "identity.md").read_text()
    access = read_access(write("".join(re.findall(r"```toml\n(.*?)```", page, re.DOTALL))))

    assert access.rights("jwt:api:ann").lock == ("users/ann/",)
    assert access.rights("jwt:k8s:system:serviceaccount:billing:app").lock == ("billing/",)


def test_a_certificate_cannot_pose_as_a_token():
    certificate = {"subject": [[("commonName", "jwt:api:ann")]], "subjectAltName": [("DNS", "h")]}

    assert shown_name(Mock(get_extra_info=lambda _: certificate)) == "h"


def test_mistakes_are_named(write):
    for text, problem in [
        (TABLE, "jwt 1: jwks is missing"),
        ("[jwt]\nissuer = 'i'", "begin each with [[jwt]]"),
        (JWT + "claims = 'x'", "did you mean claim?"),
        (JWT + JWT, "jwt 2: the name 'api' is taken"),
        (JWT + JWT.replace("api", "b"), "the same issuer"),
        (JWT.replace("api", "a:b"), "jwt 1, name"),
        (JWT.replace("'a'", "[]"), "audience: it is empty"),
        (JWT + "jwks_ca = 'ca.pem'", "only if jwks is a URL"),
        (TABLE + "jwks = 'http://login.test/'", "must use https"),
        (TABLE + "jwks = 'https://a:b@login.test/'", "must not contain a user"),
        (TABLE + "jwks = 'https://login.test'\njwks_token_file = 'eyJx'", "not its contents"),
        (f"[keys]\n'jwt:api:ann' = 'sha256:{'1' * 64}'", "reserved for tokens"),
        (rule("jwt:api", "x"), '"jwt:NAME:*" for all'),
        (rule("jwt:*:ann", "x"), "only stand at the end"),
        (rule("jwt:api:*", "u/{subject}"), "needs a separator"),
        (rule("jwt:api:*", "{subject}/{principal}/"), "more than one"),
        (rule(["jwt:api:*", "jwt:b:*"], "{subject}/"), "one issuer only"),
        (rule("*", "{subject}/"), "one issuer only"),
    ]:
        with pytest.raises(ConfigError, match=re.escape(problem)):
            read_access(write(text))


def test_access_show_lists_issuers_and_warns_of_unknown_ones(write, tmp_path):
    file = write(JWT + rule("jwt:api:*", "u/{subject}/") + rule("jwt:apy:x", "x/"))
    result = CliRunner().invoke(access_show, [file])

    assert result.stdout.splitlines()[:4] == [
        "jwt:api:*",
        "  tokens  from i for a, named by sub",
        f"  keys    {tmp_path}/jwks.json",
        "  lock    u/{subject}/…",
    ]
    assert "no [[jwt]] table has the name 'apy'" in result.stderr


def test_config_check_needs_a_jwks_file_and_warns_of_a_url(write, tmp_path):
    def check(text):
        flags = ["--node-id=1", f"--data-dir={tmp_path}/data", f"--access={write(text)}"]
        return CliRunner().invoke(config_check, flags)

    missing = check(JWT)
    with served("<html>") as server:
        wrong = check(TABLE + f"jwks = '{server.url}'")

    assert (missing.exit_code, "jwks.json: No such file" in missing.stderr) == (2, True)
    assert (wrong.exit_code, "it is not a JWKS" in wrong.stderr) == (0, True)
