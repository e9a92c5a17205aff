"""`raftlock init`: writes, extends and renews the files of a secure cluster."""

import contextlib
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftlock.cli.output import emit, fail, printable
from raftlock.cli.params import Integer, Text, UserPath, json_option
from raftlock.server.config.addresses import PORT_MAX
from raftlock_wire.limits import MEMBERS_MAX, SHARDS_MAX

if TYPE_CHECKING:
    from raftlock.admin.init.folders import Folders
    from raftlock.admin.init.plan import Node, Plan


@click.command()
@click.option(
    "--nodes",
    metavar="HOST[:PORT],…",
    help="Create a cluster with nodes on these hosts. PORT is the client port, 7401 by default; the peer and HTTP ports "
    "are 10 and 20 higher. A repeated host gets the next free ports.",
)
@click.option(
    "--shards",
    type=Integer(1, SHARDS_MAX),
    metavar="N",
    help="Create a set of N shards, which share the hosts. The count is fixed once they have started.",
)
@click.option(
    "--replicas",
    type=Integer(1, MEMBERS_MAX),
    metavar="N",
    help="The number of nodes in each shard. Default: 3, or one for each host if there are fewer.",
)
@click.option(
    "--add",
    metavar="[ID=]HOST[:PORT]",
    help="Write the folder of a new node, or with an existing ID, of a replacement.",
)
@click.option(
    "--shard", type=Integer(0, SHARDS_MAX - 1), metavar="N", help="With --add, the node's shard."
)
@click.option(
    "--add-client", metavar="NAME", help="Write a folder with a client certificate, for mTLS."
)
@click.option(
    "--gateways",
    metavar="NAME,…",
    help="Write the folder that all separate gateways share, with a certificate for these names or IP addresses. "
    "*.example.com is allowed. Use it with --nodes, or alone for an existing cluster.",
)
@click.option("--renew", is_flag=True, help="Replace every certificate and its key. The CAs stay.")
@click.option(
    "--out",
    required=True,
    type=UserPath(file_okay=False, path_type=Path),
    metavar="DIR",
    help="The directory that holds the folders.",
)
@click.option(
    "--extra-names",
    multiple=True,
    metavar="NAME,…",
    help="More names or IP addresses for every node's certificate, such as a load balancer's. *.example.com is allowed.",
)
@click.option(
    "--days", type=Integer(1), help="How long certificates are valid. Default: 365, or as before."
)
@click.option(
    "--data-dir",
    type=Text(),
    metavar="PATH",
    help="Where each node keeps its data. Default: data, in its folder. Shard N uses PATH/shardN.",
)
@click.option("--mtls", is_flag=True, help="Require a certificate from every client.")
@click.option(
    "--etcd",
    "etcd_port",
    type=Integer(1, PORT_MAX),
    is_flag=False,
    flag_value="2379",
    metavar="[PORT]",
    help="Serve etcd's API, on port 2379 or PORT. The nodes need the `etcd` extra. With --add, the default is as on the other nodes.",
)
@click.option(
    "--redis",
    "redis_port",
    type=Integer(1, PORT_MAX),
    is_flag=False,
    flag_value="6379",
    metavar="[PORT]",
    help="Likewise for Redis lock clients, on port 6379 or PORT. Gateways use 7440.",
)
@json_option
def init(
    nodes: str | None,
    shards: int | None,
    replicas: int | None,
    add: str | None,
    shard: int | None,
    add_client: str | None,
    gateways: str | None,
    renew: bool,
    out: Path,
    extra_names: tuple[str, ...],
    days: int | None,
    data_dir: str | None,
    mtls: bool,
    etcd_port: int | None,
    redis_port: int | None,
    as_json: bool,
) -> None:
    """Write the certificates and configuration of a secure cluster.

    Each node gets a folder to copy to its machine. Once all nodes are started, they form the cluster and
    delete the file `new-cluster` from the first node's data directory. The folder `admin` has the administrator's API
    key and the keys of the CAs: keep it private, and off the nodes. Existing folders are never overwritten.

    \b
    Examples:
      raftlock init --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --out cluster
      raftlock init --nodes a,b,c,d,e,f --shards 4 --out cluster
      raftlock init --renew --out cluster
      raftlock init --add 10.0.0.4 --out cluster
      raftlock init --gateways locks.example.com --out cluster

    \b
    Exit codes:
      0   success
      1   a folder exists already, or a file cannot be read or written
      2   invalid options
    """
    # Imported here, so that --help works in a client-only installation.
    from raftlock.admin.init.folders import Folders
    from raftlock.admin.init.layout import with_first_nodes
    from raftlock.admin.init.plan import InitError, Plan, parse_client

    creates = nodes is not None or gateways is not None
    if [creates, add is not None, add_client is not None, renew].count(True) != 1:
        raise click.UsageError(
            "give exactly one of --nodes, --add, --add-client, --gateways and --renew, or --nodes with --gateways"
        )
    if nodes is None and (mtls or data_dir is not None):
        raise click.UsageError("--mtls and --data-dir apply only to a new cluster, with --nodes")
    if nodes is None and (shards or replicas):
        raise click.UsageError(
            "--shards and --replicas apply only to a new cluster, with --nodes. To add a node to a shard, use --shard. "
            "To change the number of shards, back up and recover (see docs/shards.md)"
        )
    if add is None and shard is not None:
        raise click.UsageError("--shard applies only to --add. To create a set, use --shards")
    if etcd_port and ((nodes is None and add is None) or shard):
        raise click.UsageError("--etcd applies only to --nodes and --add, and only to shard 0")
    if redis_port and nodes is None and add is None:
        raise click.UsageError("--redis applies only to --nodes and --add")
    ports = {name: port for name, port in (("etcd", etcd_port), ("redis", redis_port)) if port}
    try:
        if nodes is not None:
            plan = Plan(data_dir=_data_dir(data_dir), mtls=mtls, shards=shards or 1)
            plan = _with_options(plan, extra_names, gateways, days)
            with _option("--nodes"):
                plan = with_first_nodes(plan, nodes, replicas)
            folders = Folders.create(out, _with_ports(plan, plan.nodes, ports))
            names, text = _created(folders)
        else:
            folders = Folders.open(out)
            folders.plan = _with_options(folders.plan, extra_names, gateways, days)
            if add is not None:
                names, text = _add(folders, add, shard, ports)
            elif add_client is not None:
                with _option("--add-client"):
                    name = parse_client(add_client)
                names, text = _add_client(folders, name)
            elif gateways is not None:
                folders.add_gateways()
                names, text = ["gateway"], f"Wrote {_path(out / 'gateway')}.{_gateway_steps(out)}"
            else:
                names, text = _renew(folders)
    except InitError as error:
        fail(str(error))
    except OSError as error:
        fail(f"{error.filename or out}: {error.strerror}")
    assert folders.expiry is not None
    values = {"folders": [str(out / name) for name in names], "expires": folders.expiry.isoformat()}
    expires = f"The certificates expire on {folders.expiry:%Y-%m-%d}. To renew them: raftlock init --renew --out {_path(out)}"
    emit(as_json, values, f"{text}\n\n{expires}")


@contextlib.contextmanager
def _option(flag: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise click.UsageError(f"{flag}: {error}") from error


def _data_dir(text: str | None) -> str:
    from raftlock.admin.init.plan import DATA_DIR
    from raftlock.server.config.user_paths import expand

    if text is None:
        return DATA_DIR
    with _option("--data-dir"):
        if Path(expand(text)) == Path():
            raise ValueError("name a directory that holds nothing but the node's data")
    # Not expanded: `~` means the home directory on the node.
    return text.strip()


def _with_options(
    plan: Plan, extra_names: tuple[str, ...], gateways: str | None, days: int | None
) -> Plan:
    from msgspec.structs import replace

    from raftlock.admin.init.plan import DAYS_MAX, parse_names

    if days is not None and days > DAYS_MAX:
        raise click.UsageError(f"--days: at most {DAYS_MAX}, because the CAs last ten years")
    with _option("--extra-names"):
        names = parse_names(",".join(extra_names), plan.extra_names)
    with _option("--gateways"):
        if gateways is not None and not parse_names(gateways):
            raise ValueError("list the names or IP addresses at which callers reach the gateways")
        of_gateways = parse_names(gateways or "", plan.gateways)
    return replace(plan, extra_names=names, gateways=of_gateways, days=days or plan.days)


def _with_ports(plan: Plan, served: Sequence[Node], ports: dict[str, int]) -> Plan:
    from raftlock.admin.init.layout import with_port

    for name, port in ports.items():
        with _option(f"--{name}"):
            plan = with_port(plan, served, name, port)
    return plan


def _path(path: Path) -> str:
    """Return a path as it is typed in a shell."""
    return printable(shlex.quote(str(path)))


def _describe(folders: Folders, nodes: list[Node] | tuple[Node, ...]) -> tuple[list[str], str]:
    """Return the nodes' folders, and a line for each."""
    names = [folders.plan.folder_of(node) for node in nodes]
    return names, "\n".join(
        "  {}  for {} (client port {}, peer {}, HTTP {}".format(
            _path(folders.out / name), node.host, *node.ports
        )
        + "".join(f", {kind} {port}" for kind, port in node.optional_ports.items())
        + ("), preferred leader" if node.leads else ")")
        for name, node in zip(names, nodes, strict=True)
    )


def _created(folders: Folders) -> tuple[list[str], str]:
    out = folders.out
    names, lines = _describe(folders, folders.plan.nodes)
    if folders.plan.gateways:
        lines += f"\n  {_path(out / 'gateway')}  for every gateway"
    is_sharded = folders.plan.is_sharded
    text = f"""\
Wrote:
{lines}
  {_path(out / "admin")}  for you. It has the keys of the CAs: keep it private, and off the nodes.

Next, copy each node's folder to its machine and start the node there:
  raftlock server --config {names[0]}/raftlock.toml
{_forming(folders.plan)}. Then, here:
  . {_path(out / "admin" / "env.sh")}
  raftlock status"""
    if is_sharded and len({node.host for node in folders.plan.nodes}) < len(names):
        text += (
            "\n\nGive each node a memory limit, as deploy/raftlock@.service does. Otherwise, nodes that share a machine\n"
            "each size their lock table as if they were alone."
        )
    if folders.plan.gateways:
        return [*names, "gateway", "admin"], text + _gateway_steps(out)
    return [*names, "admin"], text


def _gateway_steps(out: Path) -> str:
    return f"""

The gateways' folder can act as any client: keep it private. Copy it to each of their machines, and start one there:
  sh gateway/start.sh
Their callers and load balancers must trust {_path(out / "admin" / "client-ca.pem")}, not ca.pem."""


def _forming(plan: Plan) -> str:
    """Return what makes the started nodes a cluster."""
    text = f"When all are up, they form the {'set' if plan.is_sharded else 'cluster'}"
    if plan.has_data_in_folders:
        return text
    steps = "".join(
        f"  {printable(path)}  on {node.host}\n" for node, path in plan.new_cluster_files().items()
    )
    return f"Once only, allow a new cluster by creating an empty file:\n{steps}{text}"


def _add(
    folders: Folders, entries: str, shard: int | None, ports: dict[str, int]
) -> tuple[list[str], str]:
    from raftlock.admin.init.layout import with_more_nodes

    folders.read_optional_ports()
    before = folders.plan
    # Of each kind, the lowest port that another node has.
    used = sorted((one for n in before.nodes for one in n.optional_ports.items()), reverse=True)
    ports = dict(used) | ports
    if shard is None and before.is_sharded:
        raise click.UsageError(f"say which shard gets the node: --shard 0 to {before.shards - 1}")
    shard = shard or 0
    if shard >= before.shards:
        raise click.UsageError(
            f"--shard: there is no shard {shard}; the last is {before.shards - 1}"
        )
    members = before.nodes_of(shard)
    flag = f" --shard {shard}" if before.is_sharded else ""
    with _option("--add"):
        plan, new = with_more_nodes(before, entries, shard)
    plan = _with_ports(plan, new, ports)
    new = [node for node in plan.nodes_of(shard) if node.id in {one.id for one in new}]
    folders.add_nodes(plan, new)
    names, lines = _describe(folders, new)
    steps = []
    for node in new:
        if any(old.id == node.id for old in members):
            steps.append(f'  raftlock members remove {node.id}{flag} --reason "replaced"')
        peer = shlex.quote(node.addresses[1])
        steps.append(f'  raftlock members add {peer}{flag} --promote --reason "new node"')
    text = f"""\
Wrote:
{lines}

If you have changed settings on the other nodes, change them in this folder too.
Next, copy it to its machine and start the node there, with an empty data directory:
  raftlock server --config {names[0]}/raftlock.toml
Then, here:
  . {_path(folders.out / "admin" / "env.sh")}
{"\n".join(steps)}"""
    if [n.addresses[1] for n in plan.nodes] != [n.addresses[1] for n in before.nodes]:
        whose = (
            f"the configuration of shard {shard}'s other nodes"
            if flag
            else "the other nodes' configuration"
        )
        text += f"\nCopy `peers` from {names[0]}/raftlock.toml into {whose}."
        if len(members) == 1:
            text += " Do this first, and restart the node."
        if flag:
            text += "\nThe other shards learn the new address by themselves. Update `shard_peers` on all nodes when you can."
    return names, text


def _add_client(folders: Folders, name: str) -> tuple[list[str], str]:
    from raftlock.admin.init.folders import client_folder

    folders.add_client(name)
    folder = client_folder(name)
    text = f"""\
Wrote {_path(folders.out / folder)}. Give it to the client, and add a rule with who = ["{name}"] to the access file.
Nodes ask for the certificate only if `tls_client_ca` is set."""
    return [folder], text


def _renew(folders: Folders) -> tuple[list[str], str]:
    names = folders.renew()
    text = f"""\
Renewed {", ".join(names)} in {_path(folders.out)}.

Next, copy node.pem and node.key from each node's folder to its machine. Nodes load them within ten seconds, without a restart."""
    if folders.plan.gateways:
        text += "\nDo the same with gateway.pem and gateway.key for every gateway."
    if folders.plan.clients:
        text += "\nGive each client its client.pem and client.key."
    return names, text
