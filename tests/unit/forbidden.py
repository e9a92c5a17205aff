"""Files that may not be looked at, also for root, whom no mode keeps out."""

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest


def forbid(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `stat` and `scandir` of a path raise PermissionError."""

    def closed(call: Callable[..., Any]) -> Callable[..., Any]:
        def refuse(asked: Any, **options: Any) -> Any:
            if str(asked) == str(path):
                raise PermissionError(errno.EACCES, "Permission denied", str(path))
            return call(asked, **options)

        return refuse

    for name in ("stat", "scandir"):
        monkeypatch.setattr(os, name, closed(getattr(os, name)))
