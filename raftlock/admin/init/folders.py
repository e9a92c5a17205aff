"""Creates, extends and renews a cluster's folders: `admin`, `gateway`, and one for each node and each client with a certificate.

Only `admin` holds the CAs' keys. Everything else can be made again from it.
"""

from datetime import datetime
from pathlib import Path

import msgspec

from raftlock.admin.init import texts
from raftlock.admin.init.authority import Issued, issue, load_authority, new_authority
from raftlock.admin.init.files import Files, create_folders, replace_files
from raftlock.admin.init.plan import OPTIONAL_PORTS, InitError, Node, Plan
from raftlock.admin.init.texts import ADMIN
from raftlock.replica.access.authorization import GATEWAY
from raftlock.server.config.access_file import new_key, read_access
from raftlock.server.config.addresses import split_address
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.toml_file import read_file

PLAN, ACCESS, CONFIG, ENVIRONMENT = "cluster.toml", "access.toml", "raftlock.toml", "env.sh"
START, GATEWAY_KEY = "start.sh", f"{GATEWAY}.apikey"
LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")
"""In the certificate of every node and gateway, for health checks and forwarded ports."""


def client_folder(name: str) -> str:
    """Return the name of a client's folder."""
    return f"client-{name}"


class Folders:
    """The folders under `out`. Methods raise InitError or OSError."""

    def __init__(self, out: Path, plan: Plan, admin_files: Files) -> None:
        self.out = out
        self.plan = plan
        self._admin_files = admin_files
        self._node_ca = self._authority("ca")
        self._client_ca = self._authority("client-ca")
        self.expiry: datetime | None = None
        """When the last certificate that was issued expires."""

    @classmethod
    def create(cls, out: Path, plan: Plan) -> Folders:
        """Write the folders of a new cluster."""
        if (out / ADMIN / PLAN).exists():
            raise InitError(
                f"{out} already holds a cluster's files, which are never overwritten: "
                "use --renew or --add, or choose another --out"
            )
        node_ca, client_ca = new_authority("node"), new_authority("client")
        admin_key, gateway_key = new_key(), new_key()
        admin = {
            **_pair("ca", node_ca),
            **_pair("client-ca", client_ca),
            ACCESS: texts.access_file(admin_key, gateway_key).encode(),
            f"{ADMIN}.apikey": f"{admin_key}\n".encode(),
            GATEWAY_KEY: f"{gateway_key}\n".encode(),
        }
        folders = cls(out, plan, admin)
        nodes = {plan.folder_of(node): folders._node_files(node) for node in plan.nodes}
        if plan.has_data_in_folders:
            for node, path in plan.new_cluster_files().items():
                nodes[plan.folder_of(node)][path] = b""
        admin = {**admin, **folders._client_pair(ADMIN), **folders._plan_files()}
        gateway = {GATEWAY: folders._gateway_files(admin[GATEWAY_KEY])} if plan.gateways else {}
        create_folders(out, {**nodes, **gateway, ADMIN: admin})
        return folders

    @classmethod
    def open(cls, out: Path) -> Folders:
        """Read the administrator's folder."""
        admin = out / ADMIN
        if not (admin / PLAN).exists():
            raise InitError(
                f"{admin / PLAN} does not exist: --out must be the folder that holds `{ADMIN}`"
            )
        try:
            plan = msgspec.convert(read_file(admin / PLAN), Plan)
            plan.check()
        except ConfigError as error:
            raise InitError(error.problem) from error
        except ValueError as error:
            raise InitError(f"{admin / PLAN}: {error}") from error
        names = ("ca.pem", "ca.key", "client-ca.pem", "client-ca.key", ACCESS)
        return cls(out, plan, {name: (admin / name).read_bytes() for name in names})

    def add_nodes(self, plan: Plan, new: list[Node]) -> None:
        """Write the folders of new or replacement nodes, which `plan` includes."""
        self._check_access_file()
        self.plan = plan
        create_folders(self.out, {plan.folder_of(node): self._node_files(node) for node in new})
        replace_files(self.out / ADMIN, self._plan_files())

    def read_optional_ports(self) -> None:
        """Bring the plan up to date with the nodes' folders that are still here, which may have been edited."""
        nodes = list(self.plan.nodes)
        for index, node in enumerate(nodes):
            config = self.out / self.plan.folder_of(node) / CONFIG
            if not config.exists():
                continue
            ports = {f"{name}_port": _port_in(config, f"{name}_address") for name in OPTIONAL_PORTS}
            nodes[index] = msgspec.structs.replace(node, **ports)
        self.plan = msgspec.structs.replace(self.plan, nodes=tuple(nodes))

    def add_client(self, name: str) -> None:
        """Write a folder with a client certificate."""
        clients = tuple(dict.fromkeys((*self.plan.clients, name)))
        self.plan = msgspec.structs.replace(self.plan, clients=clients)
        create_folders(self.out, {client_folder(name): self._client_files(name)})
        replace_files(self.out / ADMIN, {PLAN: texts.plan_file(self.plan).encode()})

    def add_gateways(self) -> None:
        """Write the gateways' folder, or only a new certificate if that is here."""
        key = self.out / ADMIN / GATEWAY_KEY
        if (self.out / GATEWAY / START).exists():
            replace_files(self.out / GATEWAY, self._gateway_pair())
        elif key.exists():
            self._check_access_file()
            create_folders(self.out, {GATEWAY: self._gateway_files(key.read_bytes())})
        else:
            raise InitError(
                f"{key} does not exist: save a key from `raftlock access key {GATEWAY}` there, "
                f'and add its hash and a rule with may = ["{GATEWAY}"] to the access file'
            )
        replace_files(self.out / ADMIN, {PLAN: texts.plan_file(self.plan).encode()})

    def renew(self) -> list[str]:
        """Replace every certificate and its key, and no other file but the plan. Return the folders' names."""
        pairs = {self.plan.folder_of(node): self._node_pair(node) for node in self.plan.nodes}
        pairs |= {client_folder(name): self._client_pair(name) for name in self.plan.clients}
        if self.plan.gateways:
            pairs[GATEWAY] = self._gateway_pair()
        pairs[ADMIN] = {**self._client_pair(ADMIN), PLAN: texts.plan_file(self.plan).encode()}
        for name, files in pairs.items():
            # A folder may have been moved to its machine.
            (self.out / name).mkdir(mode=0o700, exist_ok=True)
            replace_files(self.out / name, files)
        return list(pairs)

    def _check_access_file(self) -> None:
        """A new node or gateway must not start with other rules than the rest, such as a key that they have revoked."""
        master = self.out / ADMIN / ACCESS
        try:
            read_access(str(master))
        except ConfigError as error:
            raise InitError(error.problem) from error
        for node in self.plan.nodes:
            copy = self.out / self.plan.folder_of(node) / ACCESS
            differs = copy.exists() and copy.read_bytes() != self._admin_files[ACCESS]
            if differs and copy.stat().st_mtime_ns > master.stat().st_mtime_ns:
                raise InitError(
                    f"{copy} was changed after {master}, which a new folder gets: make them the same first"
                )

    def _authority(self, name: str) -> Issued:
        try:
            return load_authority(
                self._admin_files[f"{name}.pem"], self._admin_files[f"{name}.key"]
            )
        except ValueError as error:
            raise InitError(f"{self.out / ADMIN / name}.pem and {name}.key: {error}") from error

    def _plan_files(self) -> dict[str, bytes]:
        script = texts.environment(self.plan, self.out / ADMIN, has_key=True)
        return {ENVIRONMENT: script.encode(), PLAN: texts.plan_file(self.plan).encode()}

    def _shared_files(self) -> dict[str, bytes]:
        return {name: self._admin_files[name] for name in ("ca.pem", "client-ca.pem", ACCESS)}

    def _node_files(self, node: Node) -> dict[str, bytes]:
        config = texts.node_config(self.plan, node).encode()
        return self._shared_files() | self._node_pair(node) | {CONFIG: config}

    def _node_pair(self, node: Node) -> dict[str, bytes]:
        hosts = (node.host, *self.plan.extra_names, *LOCAL_NAMES)
        issued = issue(self._node_ca, self.plan.folder_of(node), days=self.plan.days, hosts=hosts)
        self.expiry = issued.certificate.not_valid_after_utc
        return _pair("node", issued)

    def _gateway_files(self, key: bytes) -> dict[str, bytes]:
        own = {GATEWAY_KEY: key, START: texts.gateway_script(self.plan).encode()}
        return self._shared_files() | self._gateway_pair() | own

    def _gateway_pair(self) -> dict[str, bytes]:
        # The nodes' CA would make it a member. No other certificate of the clients' CA is valid for a server.
        hosts = (*self.plan.gateways, *LOCAL_NAMES)
        issued = issue(self._client_ca, GATEWAY, days=self.plan.days, hosts=hosts)
        self.expiry = issued.certificate.not_valid_after_utc
        return _pair(GATEWAY, issued)

    def _client_files(self, name: str) -> dict[str, bytes]:
        script = texts.environment(self.plan, self.out / client_folder(name), has_key=False)
        files = {"ca.pem": self._admin_files["ca.pem"], ENVIRONMENT: script.encode()}
        return files | self._client_pair(name)

    def _client_pair(self, name: str) -> dict[str, bytes]:
        issued = issue(self._client_ca, name, days=self.plan.days)
        self.expiry = issued.certificate.not_valid_after_utc
        return _pair("client", issued)


def _pair(name: str, issued: Issued) -> dict[str, bytes]:
    return {f"{name}.pem": issued.certificate_pem, f"{name}.key": issued.key_pem}


def _port_in(config: Path, setting: str) -> int:
    """Return the port of an address in a node's configuration, or 0 if it is not set."""
    try:
        address = read_file(config).get(setting)
        return split_address(str(address))[1] if address else 0
    except ConfigError as error:
        raise InitError(error.problem) from error
    except ValueError as error:
        raise InitError(f"{config}: {setting} {error}") from error
