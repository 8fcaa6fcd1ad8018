"""``dnslb cluster new``, ``add``, ``renew``, ``move`` and ``remove``: manage the host files.

These commands work offline. The CA's key and the host inventory stay in a directory on the
operator's machine.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path

from msgspec.structs import replace

from dnslb.api.host_port import split_host_port
from dnslb.cli.certificates.ca import (
    CertificateAuthority,
    CertificateRequest,
    create_ca,
    create_files_exclusively,
)
from dnslb.cli.cluster import host_file
from dnslb.cli.cluster.config_files import ConfigFiles
from dnslb.cli.cluster.host_config import ETC, STATE_DIR, SharedConfig
from dnslb.cli.cluster.host_file import AGENT, AGENT_ENV, HOST_SETTINGS, SECRETS, HostFile
from dnslb.cli.cluster.install_files import NewFile, replace_files
from dnslb.cli.cluster.inventory import HOSTS_NAME, ClusterInventory, parse_agents, parse_members
from dnslb.cli.cluster.loopback_settings import loopback_warnings
from dnslb.cli.framework.certificate_roles_lifetimes import CA_DAYS
from dnslb.config.host_requirements import Requirement, host_requirements
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import DnslbError
from dnslb.net.clock import wall_s
from dnslb.net.listeners import join_address
from dnslb.net.system.path_checks import exists

REPORT_PORT = 8443
_BOOTSTRAP_KEYS = ("raft-bootstrap", "raft-first-members")
HEALTHD_TLS_COPY_NAMES = {
    "ca.crt": "healthd-ca.crt",
    "raft.crt": "healthd.crt",
    "raft.key": "healthd.key",
}


def create_cluster(
    member_specs: Sequence[str], agent_specs: Sequence[str], settings: Path, directory: Path
) -> None:
    """Create the CA, the inventory and the host files of a new cluster.

    Raises `DnslbError` on failure, leaving no host file behind.
    """
    if exists(directory / HOSTS_NAME):
        ids = ", ".join(ClusterInventory.read(directory).members)
        raise DnslbError(
            f"{directory} already belongs to a cluster ({ids}): use dnslb cluster add to add "
            "a host, or --dir to create a separate cluster"
        )
    members = parse_members(member_specs)
    agents = parse_agents(agent_specs)
    if not members:
        raise DnslbError("no host was given: expected ID=HOST for each, such as fra-1=10.0.0.1")
    inventory = ClusterInventory(
        members=members,
        agents=agents,
        first=tuple(members),
        voting=(*members, *agents) if agents else (),
        settings=str(settings.absolute()),
    ).validated()
    builder = _HostFileBuilder(inventory, directory)
    builder.check_preconditions(inventory.ids)
    if not exists(directory / "ca.crt"):
        create_ca(directory, CA_DAYS, wall_s())
    builder.create_host_files(inventory.ids)
    print(f"Keep {directory}/ca.key private: anyone who has it can issue member certificates.")
    if agents and len({split_host_port(a)[0] for a in members.values()}) < len(members):
        print(
            f"Warning: members on the same host cannot all listen for agents on port {REPORT_PORT}"
            ". After joining, change healthd-listen on them, and --upstream on the agents."
        )
    if len(members) > 1:
        print("The cluster starts once all members have joined, in any order.")
    if len(members) == 2:
        print(
            "A two-member cluster tolerates no failure, since its quorum is 2. Use three members."
        )


def add_hosts(
    member_specs: Sequence[str], agent_specs: Sequence[str], settings: Path | None, directory: Path
) -> None:
    """Add members or agents to the inventory, and create their host files.

    Raises `DnslbError` on failure, without creating or changing any file.
    """
    old_inventory = ClusterInventory.read(directory)
    new_members = parse_members(member_specs)
    new_agents = parse_agents(agent_specs)
    if not new_members and not new_agents:
        raise DnslbError("no host was given: expected ID=HOST, such as fra-4=10.0.0.4")
    if duplicate_ids := set(old_inventory.ids) & {*new_members, *new_agents}:
        name = min(duplicate_ids)
        raise DnslbError(
            f"{name} is already in the cluster. To recreate its host file, run dnslb cluster "
            f"renew {name}. To change its address, run dnslb cluster move {name}=HOST"
        )
    for owner, address in old_inventory.members.items():
        if name := next((new_id for new_id in new_members if new_members[new_id] == address), ""):
            raise DnslbError(
                f"{owner} and {name} have the same address, {address}: if {name} replaces {owner}, "
                f"first run dnslb cluster remove {owner}"
            )
    if new_agents and not old_inventory.voting:
        raise DnslbError(
            "this cluster's members do not accept reports from agents; see docs/guides/agents.md "
            "to enable that"
        )
    inventory = replace(
        old_inventory,
        members={**old_inventory.members, **new_members},
        agents={**old_inventory.agents, **new_agents},
        settings=str(settings.absolute()) if settings else old_inventory.settings,
    ).validated()
    builder = _HostFileBuilder(inventory, directory)
    builder.check_preconditions((*new_members, *new_agents))
    builder.create_host_files((*new_members, *new_agents))
    for member_id, address in new_members.items():
        print(f"Then, on another member: dnslbctl raft add-voter {member_id} {address}")
    if old_inventory.voting:
        ids = " and ".join((*new_members, *new_agents))
        hosts_text = "the new host" if len(new_members) + len(new_agents) == 1 else "the new hosts"
        print(f"To let {hosts_text} vote on endpoint health, add {ids} to `agents` on all members.")
    if new_members:
        _print_agent_update_steps(inventory)


def renew_certificates(ids: Sequence[str], settings: Path | None, directory: Path) -> None:
    """Recreate the host files of ``ids``, or of all hosts, with new certificates."""
    cluster = ClusterInventory.read(directory)
    cluster.require_known_hosts(ids)
    _recreate_host_files(cluster, tuple(dict.fromkeys(ids)) or cluster.ids, settings, directory)
    print("The current certificates remain valid until they expire.")
    print("On a host that is already set up, dnslb cluster join replaces only the certificates.")


def move_hosts(host_specs: Sequence[str], settings: Path | None, directory: Path) -> None:
    """Record new addresses for hosts, and recreate their host files. Raises `DnslbError`."""
    old_inventory = ClusterInventory.read(directory)
    if not host_specs:
        raise DnslbError("no host was given: expected ID=HOST, such as fra-2=10.1.0.2")
    agent_specs = [spec for spec in host_specs if spec.partition("=")[0] in old_inventory.agents]
    members = parse_members([spec for spec in host_specs if spec not in agent_specs])
    agents = parse_agents(agent_specs)
    old_inventory.require_known_hosts(members)
    inventory = old_inventory.with_new_addresses(members, agents)
    _recreate_host_files(inventory, (*members, *agents), settings, directory)
    old = old_inventory.members
    moves = [f"{old[name]}={address}" for name, address in members.items() if old[name] != address]
    if len(old_inventory.members) > 1 and 2 * len(moves) >= len(old_inventory.members):
        print(
            "Moving these members at the same time breaks the quorum. To restore it, add this line"
        )
        print("to the top of dnslb.toml on every member, and restart all members:")
        print(f"  raft-moved = {toml_value(moves)}")
    for member_id, address in members.items():
        command = f"dnslbctl raft add-voter {member_id} {address}"
        print(f"Then, on any member that can reach the leader: {command}")
    if moves:
        _print_agent_update_steps(inventory)


def remove_hosts(host_ids: Sequence[str], directory: Path) -> None:
    """Remove hosts from the inventory, and print the steps that remove them from the running
    cluster.
    """
    old_inventory = ClusterInventory.read(directory)
    if not host_ids:
        raise DnslbError("no host was given: expected its ID, such as fra-3")
    old_inventory.require_known_hosts(host_ids)
    inventory = old_inventory.without_hosts(host_ids)
    inventory.write(directory)
    print(
        f"Updated the host list {directory / HOSTS_NAME}. The running cluster is unchanged. Next:"
    )
    for name in dict.fromkeys(host_ids):
        if name in old_inventory.members:
            print(f"  on another member: dnslbctl raft remove-server {name}")
        if old_inventory.voting:
            print(f"  on all members: remove {name} from `agents`, and run dnslbctl reload --all")
        print(f"  on {name}, if it still exists: stop dnslb, and delete its keys and its state")
        if exists(_host_file_path(name)):
            print(f"  here: delete {_host_file_path(name)}")
    print(
        "A removed host's certificate stays valid until it expires. If its key may have "
        "leaked, see docs/operations/security.md."
    )
    if inventory.members != old_inventory.members:
        _print_agent_update_steps(inventory)


def _recreate_host_files(
    inventory: ClusterInventory, host_ids: Sequence[str], settings: Path | None, directory: Path
) -> None:
    if settings is not None:
        inventory = replace(inventory, settings=str(settings.absolute()))
    builder = _HostFileBuilder(inventory, directory)
    builder.check_preconditions(())
    contents_by_path = builder.build(host_ids)
    replace_files([NewFile(path, content, 0o600) for path, content in contents_by_path.items()])
    inventory.write(directory)
    builder.print_instructions(contents_by_path)


def _print_agent_update_steps(inventory: ClusterInventory) -> None:
    """Print the steps that give the agents the new list of members."""
    if inventory.agents:
        agent_ids = " ".join(inventory.agents)
        print("To give the agents the new list of members:")
        print(f"  1. here: dnslb cluster renew {agent_ids}")
        print(f"  2. on each agent: move {ETC}/{AGENT_ENV} away, and run dnslb cluster join FILE")


class _HostFileBuilder:
    """Builds host files from the inventory, the shared configuration and the CA."""

    def __init__(self, inventory: ClusterInventory, directory: Path) -> None:
        self._cluster = inventory
        self._directory = directory
        self._shared = SharedConfig(Path(inventory.settings))
        # When the most recently issued certificate expires.
        self._certificate_expires_at: datetime | None = None
        # What a member needs besides its host file; known after `check_preconditions`.
        self._requirements: list[Requirement] = []
        # Doubts about the shared configuration; also known after `check_preconditions`.
        self._warnings: list[str] = []

    def check_preconditions(self, host_ids: Sequence[str]) -> None:
        """Raise `DnslbError` if the shared configuration is invalid, or if a host file for one of
        ``host_ids`` already exists.
        """
        for name in host_ids:
            if exists(path := _host_file_path(name)) or path.is_symlink():
                raise DnslbError(f"{path} already exists: move it away first")
        member_files = self._config_files(next(iter(self._cluster.members)))
        voting = {"agents": member_files.settings["agents"]} if self._cluster.voting else {}
        own_settings = self._member_settings(next(iter(self._cluster.members)))
        config = self._shared.validate({**own_settings, **voting}, self._cluster.members)
        self._requirements = host_requirements(config)
        self._warnings = [*loopback_warnings(config, self._cluster.members.values())]
        if ignored_keys := self._shared.ignored_keys:
            self._warnings.append(
                f"Warning: each host gets its own {HOST_SETTINGS}, without these keys of the one "
                f"here: {', '.join(ignored_keys)}. If all members need them, move them to "
                f"{self._cluster.settings}."
            )

    def create_host_files(self, host_ids: Sequence[str]) -> None:
        """Create all of the host files or none, then save the inventory. Raises `DnslbError`."""
        host_files = self.build(host_ids)
        create_files_exclusively([(path, content, 0o600) for path, content in host_files.items()])
        self._cluster.write(self._directory)
        self.print_instructions(host_files)
        if self._warnings and any(name in self._cluster.members for name in host_ids):
            print(*self._warnings, sep="\n")
            print(
                f"After editing {self._cluster.settings}, recreate the host files with: "
                f"dnslb cluster renew {' '.join(host_ids)}"
            )

    def build(self, host_ids: Sequence[str]) -> dict[Path, bytes]:
        """Return the contents of the host files for ``host_ids`` by path, without writing them."""
        authority = CertificateAuthority(self._directory, wall_s())
        contents_by_path = {}
        for name in host_ids:
            make_file = self._member_file if name in self._cluster.members else self._agent_file
            contents_by_path[_host_file_path(name)] = host_file.encode(make_file(name, authority))
        return contents_by_path

    def print_instructions(self, host_files: Mapping[Path, bytes]) -> None:
        count_text = "a host file" if len(host_files) == 1 else f"{len(host_files)} host files"
        print(f"Created {count_text}, valid until {self._certificate_expires_at:%F}:")
        for path in host_files:
            name = path.stem
            address = self._cluster.members.get(name) or self._cluster.agents[name] or "any address"
            print(f"  {path}  for {name} at {address}")
        print("A host file contains the host's configuration, certificate and private keys.")
        if self._requirements and any(path.stem in self._cluster.members for path in host_files):
            print("It does not contain these, which the user dnslb needs on every member:")
            for requirement in self._requirements:
                print(f"  {requirement}")
        if len(host_files) == 1:
            [path] = host_files
            print(f"Copy {path} to host {path.stem}, and run there: dnslb cluster join {path}")
        else:
            print("Copy each file to its host, and run there: dnslb cluster join FILE")

    def _member_file(self, name: str, authority: CertificateAuthority) -> HostFile:
        address = self._cluster.members[name]
        host, _ = split_host_port(address)
        keypair = authority.issue_in_memory(CertificateRequest(name, "member", (host,)))
        self._certificate_expires_at = keypair.expires_at
        files = {
            f"{SECRETS}/{key}": content for key, content in self._shared.secrets_by_name.items()
        }
        files[f"{SECRETS}/ca.crt"] = authority.certificate_pem
        files[f"{SECRETS}/raft.crt"] = keypair.cert_pem
        files[f"{SECRETS}/raft.key"] = keypair.key
        if self._cluster.voting:
            # The listener for agents gets its own copies of the TLS files. A systemd drop-in may
            # pass the originals to the service only as the credentials of the Raft port.
            for source_name, copy_name in HEALTHD_TLS_COPY_NAMES.items():
                files[f"{SECRETS}/{copy_name}"] = files[f"{SECRETS}/{source_name}"]
        files |= self._config_files(name).encoded()
        return HostFile(
            id=name,
            role="member",
            address=address,
            made_wall=wall_s(),
            ends_wall=keypair.expires_at.timestamp(),
            files=files,
            former_addresses=self._cluster.former_addresses.get(name, ()),
        )

    def _config_files(self, name: str) -> ConfigFiles:
        """Return a member's files. Only `HOST_SETTINGS` depends on the member."""
        files = self._shared.files
        # A copy of a member's files has the list that the operator maintains there.
        has_current_agents = files.includes_host_settings and "agents" in files.settings
        if self._cluster.voting and not has_current_agents:
            files = files.edited({"agents": list(self._cluster.voting)})
        given = {k: v for k, v in files.combined_settings.items() if k not in _BOOTSTRAP_KEYS}
        return files.split(given | self._member_settings(name))

    def _member_settings(self, name: str) -> dict[str, object]:
        """Return the settings that the inventory determines for a member's `HOST_SETTINGS`."""
        hosts = self._cluster
        secret_dir = f"{ETC}/{SECRETS}"
        settings: dict[str, object] = {
            "election": "raft",
            "instance-identifier": name,
            "raft-address": hosts.members[name],
            "raft-dir": STATE_DIR,
            "raft-ca": f"{secret_dir}/ca.crt",
            "raft-crt": f"{secret_dir}/raft.crt",
            "raft-key": f"{secret_dir}/raft.key",
        }
        if hosts.may_bootstrap(name):
            settings["raft-first-members"] = [f"{id_}={hosts.members[id_]}" for id_ in hosts.first]
        if hosts.voting:
            host, _ = split_host_port(hosts.members[name])
            settings["healthd-listen"] = join_address(host, REPORT_PORT)
            names = zip(("ca", "crt", "key"), HEALTHD_TLS_COPY_NAMES.values(), strict=True)
            settings.update({f"healthd-{suffix}": f"{secret_dir}/{name}" for suffix, name in names})
        return settings

    def _agent_file(self, name: str, authority: CertificateAuthority) -> HostFile:
        keypair = authority.issue_in_memory(CertificateRequest(name, "agent"))
        self._certificate_expires_at = keypair.expires_at
        hostnames = (split_host_port(address)[0] for address in self._cluster.members.values())
        upstreams = (join_address(host, REPORT_PORT) for host in hostnames)
        upstream_flags = " ".join(f"-upstream https://{upstream}" for upstream in upstreams)
        files = {
            AGENT_ENV: f"AGENT_FLAGS=-name {name} {upstream_flags}\n".encode(),
            f"{AGENT}/ca.crt": authority.certificate_pem,
            f"{AGENT}/agent.crt": keypair.cert_pem,
            f"{AGENT}/agent.key": keypair.key,
        }
        return HostFile(
            id=name,
            role="agent",
            address=self._cluster.agents[name],
            made_wall=wall_s(),
            ends_wall=keypair.expires_at.timestamp(),
            files=files,
        )


def _host_file_path(name: str) -> Path:
    return Path(f"{name}.dnslb")
