"""The Jinja environment behind every HTML page."""

from jinja2 import Environment, PackageLoader, StrictUndefined


def template_environment(package: str) -> Environment:
    """Return an environment for the `templates` folder of `package`, named as in an import.

    Every value is escaped, whatever the template's file name: lock names, owners and reasons are
    written by clients. An undefined name raises an error instead of leaving a gap in the page.
    An environment caches compiled templates, so keep it for as long as pages are rendered.
    """
    return Environment(
        loader=PackageLoader(package),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
