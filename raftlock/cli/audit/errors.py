"""The exit codes of the errors that sources and stores raise, and of missing libraries."""

from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec

from raftlock.audit.sources.errors import MixedSources, NodeError, SourceError
from raftlock.audit.stores.store import BadStoreLocation, StoreRefused, StoreUnavailable
from raftlock.cli.output import EXIT_ERROR, EXIT_UNAVAILABLE, EXIT_USAGE, fail


@contextmanager
def exit_on_error(*others: type[Exception]) -> Iterator[None]:
    """Turn the error of a source or a store, or one of `others`, into a message and an exit code."""
    errors: tuple[type[Exception], ...] = (SourceError, StoreRefused, *others)
    try:
        yield
    except (BadStoreLocation, MixedSources) as error:
        fail(str(error), EXIT_USAGE)
    except StoreUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except NodeError as error:
        fail(str(error), EXIT_ERROR if error.is_forbidden else EXIT_UNAVAILABLE)
    except errors as error:
        fail(str(error))


def need_extra() -> None:
    """Exit with installation advice unless boto3 and pyarrow are available."""
    if find_spec("boto3") is None or find_spec("pyarrow") is None:
        fail("this command needs boto3 and pyarrow: pip install 'raftlock[audit]'")
