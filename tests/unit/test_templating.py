"""The shared Jinja environment."""

import pytest
from jinja2 import UndefinedError

from raftlock.templating import template_environment


@pytest.fixture
def template(tmp_path, monkeypatch):
    """Return a template from a package's folder. Its file name does not say that it is HTML."""
    folder = tmp_path / tmp_path.name / "templates"
    folder.mkdir(parents=True)
    (folder / "owner.txt").write_text('<p title="{{ owner }}">{{ owner }}</p>')
    monkeypatch.syspath_prepend(tmp_path)
    return template_environment(tmp_path.name).get_template("owner.txt")


def test_values_are_escaped_in_every_template(template):
    assert template.render(owner='"<b>') == '<p title="&#34;&lt;b&gt;">&#34;&lt;b&gt;</p>'


def test_an_undefined_name_is_an_error(template):
    with pytest.raises(UndefinedError, match="owner"):
        template.render()
