"""What `backup` and `recover` share: the options that locate a backup, and reading one."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import click

from raftlock.cli.output import fail
from raftlock.cli.progress import Progress

if TYPE_CHECKING:
    from raftlock.admin.backup.format import AnyBackup
    from raftlock.admin.backup.location import Location, Pipe
    from raftlock.admin.recover import Old


def s3_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --s3-endpoint and --s3-region. boto3 reads their variables itself."""
    command = click.option("--s3-region", metavar="REGION", help="S3 region (env: AWS_REGION).")(
        command
    )
    return click.option(
        "--s3-endpoint",
        metavar="URL",
        help="Endpoint of an S3-compatible store other than AWS (env: AWS_ENDPOINT_URL).",
    )(command)


@contextmanager
def located(text: str, endpoint: str | None, region: str | None) -> Iterator[Location | Pipe]:
    """Yield the location of a backup, and exit with a message if it or the backup is unusable."""
    # Imported here, so that `--help` works in a client-only installation.
    from raftlock.admin.backup.format import BadBackup
    from raftlock.admin.backup.location import LocationError, locate
    from raftlock.audit.stores.store import BadStoreLocation

    try:
        yield locate(text, endpoint=endpoint, region=region)
    except BadStoreLocation as error:
        raise click.UsageError(str(error)) from error
    except LocationError as error:
        fail(str(error))
    except BadBackup as error:
        fail(f"{text}: {error}")


def load(location: Location | Pipe) -> tuple[AnyBackup, list[Old]]:
    """Read and check a backup, and return it with the state of each of its shards."""
    from raftlock.admin.backup.format import decode
    from raftlock.admin.backup.restore import old_states

    with Progress(f"reading {location}"):
        backup = decode(location.read())
        return backup, old_states(backup)
