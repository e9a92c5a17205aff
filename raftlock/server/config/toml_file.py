"""Reads TOML files with bounded effort and helpful error messages."""

import tomllib
import unicodedata
from pathlib import Path
from typing import Any

from raftlock.server.config.schema import ConfigError

FILE_SIZE_MAX = 64 << 10
DOTS_MAX = 64
"""Per line. tomllib takes quadratic time in the number of parts of a dotted key."""


def read_file(path: Path) -> dict[str, Any]:
    """Read a TOML file, or raise ConfigError."""
    try:
        with path.open("rb") as file:
            data = file.read(FILE_SIZE_MAX + 1)
    except OSError as error:
        raise ConfigError("config", f"{path}: {error.strerror}") from error
    return parse(data, where=str(path))


def parse(data: bytes, *, where: str) -> dict[str, Any]:
    """Decode TOML, or raise a ConfigError that names the file."""
    if len(data) > FILE_SIZE_MAX:
        raise ConfigError("config", f"{where}: it is larger than {FILE_SIZE_MAX} bytes")
    try:
        text = data.decode("utf-8-sig")  # Windows editors add a byte order mark.
        for number, line in enumerate(text.split("\n"), 1):
            if line.count(".") > DOTS_MAX and not line.lstrip().startswith("#"):
                problem = f"line {number} has {line.count('.')} dots; the limit is {DOTS_MAX}"
                raise ConfigError("config", f"{where}: {problem}")
        return tomllib.loads(text)
    except RecursionError:
        raise ConfigError("config", f"{where}: it is nested too deeply") from None
    except ConfigError:
        raise
    except UnicodeDecodeError as error:
        number = data.count(b"\n", 0, error.start) + 1
        problem = (
            f"line {number} is not UTF-8 (byte 0x{data[error.start]:02x}); save the file as UTF-8"
        )
        raise ConfigError("config", f"{where}: {problem}") from error
    except tomllib.TOMLDecodeError as error:
        raise ConfigError("config", f"{where}: {error}{_culprit(error)}") from error
    except ValueError as error:
        # A number of thousands of digits, or an impossible date.
        raise ConfigError("config", f"{where}: {error}") from error


def _culprit(error: tomllib.TOMLDecodeError) -> str:
    """Name the character at fault if it is hard to see, as a no-break space or a curly quote is."""
    found = error.doc[error.pos : error.pos + 1]
    if found.isascii():
        return ""
    return f": found U+{ord(found):04X} {unicodedata.name(found, '')}".rstrip()
