"""The wheel and the sdist, used as their README says."""

import os
import re
import tomllib
from urllib.parse import urljoin
from urllib.request import ProxyHandler, build_opener

import pytest

from deploy.engine import ROOT
from tests.packages.kit import (
    HOLDING,
    SDIST,
    THIS_PYTHON,
    VERSION,
    WHEEL,
    attempt,
    example,
    install,
    run,
)

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
README = (ROOT / PROJECT["readme"]).read_text()
PYTHONS = re.findall(r"Python :: (3\.\d+)", "\n".join(PROJECT["classifiers"]))
"""Every version that the package claims to support."""


def take_locks(programs, folder, endpoints):
    """Run the README's examples with an installation."""
    variables = {"PATH": f"{programs}:{os.defpath}", **endpoints}
    assert VERSION in run("raftlock", "--version", cwd=folder, **variables)
    for program, language in (("sh", "sh"), (programs / "python", "python")):
        assert HOLDING.fullmatch(
            run(program, "-c", example(README, language), cwd=folder, **variables)
        )


@pytest.mark.parametrize(
    ("package", "python"),
    [*((WHEEL, python) for python in PYTHONS), (SDIST, THIS_PYTHON)],
    ids=lambda value: getattr(value, "name", value),
)
def test_the_client_takes_a_lock_and_names_the_missing_extra(package, python, endpoints, tmp_path):
    programs = install(package, tmp_path, python)

    take_locks(programs, tmp_path, endpoints)

    for command in (("server",), ("audit", "report", "--html", "page.html")):
        refused = attempt(programs / "raftlock", *command, cwd=tmp_path, **endpoints)
        assert (refused.returncode, "raftlock[server]" in refused.stderr) == (1, True), (
            refused.stderr
        )


def test_the_server_takes_a_lock_and_renders_its_audit_report(server, endpoints, tmp_path):
    take_locks(server, tmp_path, endpoints)

    run(server / "raftlock", "audit", "report", "--html", "page.html", cwd=tmp_path, **endpoints)

    assert ">demo</td>" in (tmp_path / "page.html").read_text()


def test_the_server_serves_the_web_page_and_its_files(node):
    root, opener = node["http"][0] + "/", build_opener(ProxyHandler({}))

    with opener.open(root) as answer:
        kind, page = answer.headers.get_content_type(), answer.read().decode()
    files = re.findall(r'<(?:link|script)\b[^>]*\b(?:href|src)="(?!data:)([^"]+)"', page)

    assert (kind, bool(files)) == ("text/html", True)
    for url in (urljoin(root, name) for name in files):
        assert url.startswith(root)
        with opener.open(url) as answer:
            assert answer.read()
