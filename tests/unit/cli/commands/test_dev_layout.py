"""`raftlock dev` takes only a directory and ports that are its own, and says which are not."""

import socket
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.cli.commands.cluster.dev.command import timing_flags
from raftlock.cli.commands.cluster.dev.layout import LAYOUT_FILE, Layout, claim
from raftlock.cli.commands.cluster.dev.processes import last_line
from raftlock.cli.main import main


def refusal(
    data: Path, capsys: pytest.CaptureFixture[str], nodes: int, base_port: int, ports: list[int]
) -> tuple[object, str]:
    """Return the exit code and what is said when a claim is refused."""
    with pytest.raises(SystemExit) as ended, claim(Layout(data, nodes, base_port), ports):
        pass
    return ended.value.code, capsys.readouterr().err


def test_a_directory_in_use_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Two clusters never share a directory, whatever their ports."""
    with claim(Layout(tmp_path, 3, 7401), []):
        code, said = refusal(tmp_path, capsys, 3, 17401, [])

    assert (code, f"{tmp_path} is in use by another `raftlock dev`" in said) == (1, True)


@pytest.mark.parametrize(("nodes", "base_port"), [(5, 7401), (3, 17401)])
def test_data_of_other_ports_or_nodes_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], nodes: int, base_port: int
) -> None:
    """The nodes' addresses are in their logs: a cluster at other ones would wait for a leader for ever."""
    with claim(Layout(tmp_path, 3, 7401), []):
        pass
    code, said = refusal(tmp_path, capsys, nodes, base_port, [])

    assert (code, "`raftlock dev --nodes 3 --base-port 7401`" in said) == (1, True)


@pytest.mark.parametrize(("made_for", "wanted"), [(1, 2), (2, 1), (2, 3)])
def test_data_of_another_shard_count_is_refused(tmp_path, capsys, made_for, wanted):
    with claim(Layout(tmp_path, 3, 7401, made_for), []):
        pass
    with pytest.raises(SystemExit), claim(Layout(tmp_path, 3, 7401, wanted), []):
        pass

    assert f"--base-port 7401 --shards {made_for}`; use the same" in capsys.readouterr().err


def test_no_two_nodes_of_the_largest_set_share_a_port_or_a_directory(tmp_path):
    layout = Layout(tmp_path, 7, 7401, 64, etcd=True, redis=True)

    assert len(set(layout.ports)) == 64 * 7 * 3 + 2 * 7
    assert len({node.data for node in layout.nodes}) == 64 * 7


def test_leaders_are_spread_and_only_shard_0_serves_etcd(tmp_path):
    def given(flag, shards):
        layout = Layout(tmp_path, 3, 7401, shards, etcd=True)
        return [(node.shard, node.id) for node in layout.nodes if flag in layout.server_flags(node)]

    assert given("--leader-preference", 4) == [(0, 1), (1, 2), (2, 3), (3, 1)]
    assert given("--etcd", 4) == [(0, 1), (0, 2), (0, 3)]
    assert given("--leader-preference", 1) == given("--shard", 1) == []


def test_shards_beyond_the_last_port_are_refused(tmp_path):
    flags = ["--shards", "20", "--base-port", "65000", "--data", str(tmp_path / "new")]
    done = CliRunner().invoke(main, ["dev", *flags])

    assert (done.exit_code, "need ports up to 65782" in done.stderr) == (2, True)
    assert list(tmp_path.iterdir()) == []


def test_damaged_layout_file_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """As a machine that lost power may leave it."""
    (tmp_path / LAYOUT_FILE).write_bytes(bytes(35))
    code, said = refusal(tmp_path, capsys, 3, 7401, [])

    assert (code, f"{tmp_path / LAYOUT_FILE} is damaged" in said) == (1, True)


def test_same_ports_reuse_the_data(tmp_path: Path) -> None:
    """A second run with the same flags has the directory again."""
    for _ in range(2):
        with claim(Layout(tmp_path, 3, 7401), []):
            pass

    assert (tmp_path / LAYOUT_FILE).read_text() == '{"nodes": 3, "base_port": 7401}'


def test_port_in_use_is_reported_and_no_layout_file_is_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The port is named with a way out; the empty directory is still anyone's, with other ports too."""
    with socket.create_server(("127.0.0.1", 0)) as sock:
        port = sock.getsockname()[1]
        code, said = refusal(tmp_path, capsys, 3, 7401, [port])

    assert (code, f"127.0.0.1:{port} is in use" in said) == (1, True)
    assert (tmp_path / LAYOUT_FILE).read_text() == ""


def test_last_log_line_gives_the_nodes_message(tmp_path: Path) -> None:
    """Of a long log the last line is found; of an empty one that it is empty."""
    log, empty = tmp_path / "a.log", tmp_path / "b.log"
    log.write_text("x" * 5_000 + '\n{"event": "failed", "why": "disk full"}\n')
    empty.write_text("")

    assert (last_line(log), last_line(empty)) == ("disk full", f"{empty} is empty")


def test_the_nodes_get_the_timing_that_dev_was_given() -> None:
    """Nothing where nothing was said; what does not fit together is refused before a node is started."""
    none = dict.fromkeys(("heartbeat_ms", "election_min_ms", "election_max_ms"))
    refused = CliRunner().invoke(main, ["dev", "--election-min-ms", "500"])

    assert timing_flags(none) == []
    assert timing_flags({**none, "election_min_ms": 600, "election_max_ms": 900}) == [
        "--election-min-ms", "600", "--election-max-ms", "900",
    ]  # fmt: skip
    assert refused.exit_code == 2
    assert (
        "election_max_ms: 500 must be greater than election_min_ms, which is 500" in refused.stderr
    )
