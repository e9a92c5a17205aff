"""The files that people read and edit: a node's configuration, the access file, the plan and the shell scripts."""

import json
import shlex
from pathlib import Path

from raftlock.admin.init.plan import OPTIONAL_PORTS, Node, Plan
from raftlock.replica.access.authorization import GATEWAY, MAY
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.gateway import HTTP_PORT
from raftlock.transport.hosts import ip_of, is_loopback

ADMIN = "admin"
GATEWAY_REDIS_PORT = 7440
"""Not a node's, so that a gateway can share its machine."""


def _toml(value: object) -> str:
    """Return a string, number, boolean or list of them as TOML, which spells these like JSON."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def node_config(plan: Plan, node: Node) -> str:
    """Return a node's raftlock.toml."""
    client, peer, http, *others = node.addresses
    optional = dict(zip(node.optional_ports, others, strict=True))
    listen = ""
    # On its own machine a name often resolves to a loopback address, where nobody else could connect.
    if ip_of(node.host) is None and not is_loopback(node.host):
        http = f"0.0.0.0:{node.ports[2]}"
        listen = 'listen_host = "0.0.0.0"  # on an IPv6 network "::", and [::] in http_address\n'
        if node.redis_port:
            optional["redis"] = f"0.0.0.0:{node.redis_port}"
    gateway = "".join(f'{name}_address = "{address}"\n' for name, address in optional.items())
    peers = "".join(f"  {other.id}={other.addresses[1]}\n" for other in plan.nodes_of(node.shard))
    return f'''\
# The configuration of raftlock {plan.describe(node)}. `raftlock config example` describes every setting.
node_id = {node.id}
relative_to = "config"  # paths start at this file's folder
data_dir = {_toml(plan.data_dir_of(node))}

client_address = "{client}"
peer_address = "{peer}"
http_address = "{http}"
{gateway}{listen}
# These nodes form the cluster if all are empty, and one has the file new-cluster in its data directory.
peers = """
{peers}"""
{_shard_settings(plan, node) if plan.is_sharded else ""}
tls_cert = "node.pem"
tls_key = "node.key"
tls_ca = "ca.pem"
{"" if plan.mtls else "# "}tls_client_ca = "client-ca.pem"  # requires a certificate from every client
access = "access.toml"
'''


def _shard_settings(plan: Plan, node: Node) -> str:
    shard_peers = ";\n".join(
        "  " + ",".join(member.addresses[1] for member in plan.nodes_of(shard))
        for shard in range(plan.shards)
    )
    preference = "prefer" if node.leads else "neutral"
    return f'''
shard = {node.shard}
# Where to find each shard, in order. One reachable member of each is enough.
shard_peers = """
{shard_peers}
"""
leader_preference = "{preference}"  # one node of each shard is preferred, to spread the leaders over the machines
'''


def access_file(admin_key: str, gateway_key: str) -> str:
    """Return an access file that allows only the administrator and a separate gateway."""
    return f"""\
# Who may do what. Edit the copy in the administrator's folder, then copy it to every node.
# `raftlock access add`, `rotate` and `revoke` edit it for you.

[[allow]]
who = ["{ADMIN}"]
may = {_toml([word for word in MAY if word != GATEWAY])}

# For `raftlock gateway` on another machine. It can act as any client.
[[allow]]
who = ["{GATEWAY}"]
may = ["{GATEWAY}"]

[keys]
{ADMIN} = "sha256:{digest_of(admin_key)}"
{GATEWAY} = "sha256:{digest_of(gateway_key)}"
"""


def plan_file(plan: Plan) -> str:
    """Return the plan as TOML."""
    lines = ["# What `raftlock init` needs for --renew and --add. Nodes do not read this file."]
    left_out = {"nodes"} if plan.is_sharded else {"nodes", "shards", "shard", "leads"}
    used = {name for node in plan.nodes for name in node.optional_ports}
    left_out |= {f"{name}_port" for name in OPTIONAL_PORTS.keys() - used}
    if not plan.gateways:
        left_out.add("gateways")

    def fields(struct: Plan | Node) -> list[str]:
        names = (name for name in struct.__struct_fields__ if name not in left_out)
        return [f"{name} = {_toml(getattr(struct, name))}" for name in names]

    lines += fields(plan)
    for node in plan.nodes:
        lines += ["", "[[nodes]]", *fields(node)]
    return "\n".join(lines) + "\n"


def _endpoints(plan: Plan) -> str:
    return shlex.quote(",".join(node.addresses[0] for node in plan.nodes))


def gateway_script(plan: Plan) -> str:
    """Return a script that runs a gateway with the files in its own folder."""
    host = "127.0.0.1" if all(map(is_loopback, plan.gateways)) else "0.0.0.0"
    has_redis = any(node.redis_port for node in plan.nodes)
    redis = f" --redis {host}:{GATEWAY_REDIS_PORT}" if has_redis else ""
    mtls = '--tls-cert "$folder/gateway.pem" --tls-key "$folder/gateway.key" --tls-client-ca "$folder/client-ca.pem"'
    return f"""\
# Runs a gateway: `sh start.sh [FLAGS]`. Those flags override these. See `raftlock gateway --help`.
# Behind a load balancer, add --trusted-proxies with its address. On an IPv6 network, listen on [::].
folder=$(dirname -- "$0")
exec raftlock gateway --http {host}:{HTTP_PORT}{redis} \\
  --endpoints {_endpoints(plan)} \\
  --tls-ca "$folder/ca.pem" --access-key-file "$folder/{GATEWAY}.apikey" --access "$folder/access.toml" \\
  --server-cert "$folder/gateway.pem" --server-key "$folder/gateway.key" \\
  {f"{mtls} " if plan.mtls else ""}"$@"
"""


def environment(plan: Plan, folder: Path, *, has_key: bool) -> str:
    """Return a script that points a shell at the cluster, with the credentials in its own folder."""
    key = f'export RAFTLOCK_ACCESS_KEY_FILE="$raftlock_folder/{ADMIN}.apikey"\n' if has_key else ""
    certificate = 'RAFTLOCK_TLS_CERT="$raftlock_folder/client.pem" RAFTLOCK_TLS_KEY="$raftlock_folder/client.key"'
    return f"""\
# Points `raftlock` and `Client.from_env()` at the cluster. Load it with `. ./env.sh`. `init --add` rewrites it.
# Start nodes from another shell, because these variables would override their TLS settings.
# bash and zsh say where this file is. Other shells use the place where it was written.
raftlock_folder=${{BASH_SOURCE:-$0}}
case $raftlock_folder in
env.sh | */env.sh) raftlock_folder=$(CDPATH='' cd -- "$(dirname -- "$raftlock_folder")" >/dev/null && pwd) ;;
*) raftlock_folder={shlex.quote(str(folder.absolute()))} ;;
esac
export RAFTLOCK_ENDPOINTS={_endpoints(plan)}
export RAFTLOCK_TLS_CA="$raftlock_folder/ca.pem"
{key}{"" if plan.mtls or not has_key else "# "}export {certificate}
unset raftlock_folder
"""
