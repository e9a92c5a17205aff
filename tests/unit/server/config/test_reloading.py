"""A node rereads its access file and certificates by itself, and reports those that it cannot use."""

import asyncio
import shutil
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest

from raftlock.server.config import reload as reloading
from raftlock.server.config import watched_files
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.reload import Reloader
from raftlock.server.config.watched_files import LOOK_EVERY_S
from raftlock_wire.messages import Op
from tests.pem import Signer
from tests.unit.replica.access.test_access import written
from tests.unit.replica.kit import Nodes


def guarded_config(folder: Path) -> ServerConfig:
    """Return the configuration of a node with TLS and an access file."""
    signer = Signer(folder, "s")
    cert, key = signer.sign("node", "127.0.0.1")
    access = str(written(folder))
    return ServerConfig(
        node_id=1, data_dir=folder, tls_cert=cert, tls_key=key, tls_ca=signer.ca, access=access
    )


@pytest.mark.parametrize(("field", "name"), [("access", "access"), ("tls_key", "tls")])
@pytest.mark.parametrize("mended_by", [Path.replace, shutil.copy], ids=["moving back", "copying"])
def test_a_failed_reload_is_in_the_status_until_it_is_mended(
    tmp_path: Path, field: str, name: str, mended_by: Callable[[Path, Path], object]
) -> None:
    """Also when the very file that is in use is put back, so that there is nothing to reload."""
    config, now_s, nodes = guarded_config(tmp_path), [0.0], Nodes(1)
    reloader = Reloader(config, wake=lambda: None, clock=lambda: now_s[0])
    reloader.attach(nodes.replicas[nodes.lead()])
    conn = nodes.connect(1)

    def reported() -> str | None:
        now_s[0] += LOOK_EVERY_S
        reloader.poll()
        failed: str | None = nodes.ask(conn, (int(Op.NODE_STATUS), 2))[3].get("reload_failed")
        return failed

    file = Path(getattr(config, field))
    seen = [reported()]
    good = file.replace(tmp_path / "good")
    file.write_text("[broken")
    seen += [reported(), reported()]
    mended_by(good, file)
    seen.append(reported())

    assert seen == [None, name, name, None]


async def test_certificates_are_reloaded_without_a_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On an idle node the expiry metric would stay that of the old certificate, and its alert with it."""
    monkeypatch.setattr(reloading, "POLL_EVERY_S", 0.001)
    monkeypatch.setattr(watched_files, "LOOK_EVERY_S", 0.0)
    config = guarded_config(tmp_path)
    reloader = Reloader(config, wake=lambda: None)
    until = datetime(2100, 1, 1, tzinfo=UTC)
    new = Signer(tmp_path, "t").sign("new", "127.0.0.1", until=until)
    reloader.start()
    for source, target in zip(new, (config.tls_cert, config.tls_key), strict=True):
        shutil.move(source, target)

    await asyncio.sleep(2 * reloading.POLL_EVERY_S)
    reloader.stop()

    assert reloader.certificates.expiries_s["tls_cert"] == until.timestamp()
