"""Loads the page's templates and static files."""

import hashlib
from importlib.resources import files
from typing import NamedTuple
from urllib.parse import quote

from raftlock.gateways.web import wording
from raftlock_wire.messages import GrantState

STATIC_TYPES = {
    "page.css": "text/css; charset=utf-8",
    "page.js": "text/javascript; charset=utf-8",
    "icon.svg": "image/svg+xml",
}


class StaticFile(NamedTuple):
    """A file that the page loads."""

    body: bytes
    content_type: str
    etag: str


class Renderer:
    """The compiled templates. Creating one takes a fifth of a second, so do it off the event loop."""

    def __init__(self) -> None:
        # Imported here, so that a gateway whose page nobody opens starts without Jinja.
        from raftlock.templating import template_environment

        environment = template_environment(__package__)
        environment.auto_reload = False
        filters = (wording.text, wording.number, wording.duration, wording.clock, wording.counted)
        environment.filters |= {one.__name__: one for one in filters}
        environment.filters["percent_encoded"] = quote
        environment.globals |= {"link": wording.link, "GrantState": GrantState}
        self._templates = {
            name: environment.get_template(name) for name in environment.list_templates()
        }
        self.static = {name: _static_file(name) for name in STATIC_TYPES}

    def render(self, template: str, **values: object) -> bytes:
        """Return a template as UTF-8."""
        return self._templates[f"{template}.html"].render(values).encode()


def _static_file(name: str) -> StaticFile:
    body = files(__package__).joinpath("static", name).read_bytes()
    return StaticFile(body, STATIC_TYPES[name], f'"{hashlib.sha256(body).hexdigest()[:16]}"')
