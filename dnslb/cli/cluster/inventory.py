"""``cluster.json``: the inventory of a cluster's hosts, stored with the CA on the operator's
machine.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Self

import msgspec

from dnslb.cli.cluster.install_files import NewFile, replace_files
from dnslb.config.syntax.errors import describe_value, read_error_text
from dnslb.config.syntax.flag_types import HOST, NAME, host_port
from dnslb.election.raft.consensus.log import MEMBERS_MAX
from dnslb.errors import DnslbError, LocalError
from dnslb.net.system.file_io_timeouts import read_file

RAFT_PORT = 3648
HOSTS_NAME = "cluster.json"
INVENTORY_BYTES_MAX = 1 << 20
UNSPECIFIED_ADDRESSES = "0.0.0.0", "::"


class ClusterInventory(msgspec.Struct, frozen=True, kw_only=True):
    """The inventory of a cluster's members and agents."""

    members: dict[str, str]
    """The host:port of each member, by id."""
    agents: dict[str, str]
    """The host of each agent, by id; "" if unknown."""
    first: tuple[str, ...]
    """The ids of the bootstrap members."""
    voting: tuple[str, ...]
    """The ids of the hosts whose health checks vote; empty means all members."""
    settings: str
    """The path of the shared configuration."""
    former_addresses: dict[str, tuple[str, ...]] = {}
    """Each member's previous addresses, recorded by ``dnslb cluster move``."""

    @property
    def ids(self) -> tuple[str, ...]:
        return (*self.members, *self.agents)

    def validated(self) -> Self:
        """Return self. Raises `DnslbError` for too many members, or a duplicate id or address."""
        if len(self.members) > MEMBERS_MAX:
            raise DnslbError(f"a cluster has at most {MEMBERS_MAX} members")
        if overlap := self.members.keys() & self.agents.keys():
            raise DnslbError(
                f"{min(overlap)} is given as a member and as an agent; each host can have only one "
                "role"
            )
        ids_by_address: dict[str, str] = {}
        for name, address in self.members.items():
            if (owner_id := ids_by_address.setdefault(address, name)) != name:
                raise DnslbError(f"{owner_id} and {name} have the same address, {address}")
        return self

    def require_known_hosts(self, names: Iterable[str]) -> None:
        """Raise `DnslbError` unless all of ``names`` are hosts of the cluster."""
        for name in names:
            if name not in self.ids:
                raise DnslbError(f"unknown host {name!r}; this cluster has {', '.join(self.ids)}")

    def may_bootstrap(self, name: str) -> bool:
        """Return whether a member with an empty directory may take part in the bootstrap."""
        # A sole bootstrap member must not bootstrap again once other members were added, because it
        # would start a second cluster by itself.
        return name in self.first and (len(self.first) > 1 or len(self.members) == 1)

    def with_new_addresses(self, members: Mapping[str, str], agents: Mapping[str, str]) -> Self:
        """Return a copy with new addresses for some hosts.

        Raises `DnslbError` if addresses collide.
        """
        by_host = dict(self.former_addresses)
        for name, address in members.items():
            addrs = dict.fromkeys((*by_host.get(name, ()), self.members[name]))
            by_host[name] = tuple(old_address for old_address in addrs if old_address != address)
        return msgspec.structs.replace(
            self,
            members={**self.members, **members},
            agents={**self.agents, **agents},
            former_addresses=by_host,
        ).validated()

    def without_hosts(self, names: Collection[str]) -> Self:
        """Return a copy without some hosts. Raises `DnslbError` if no member would remain."""

        def omit_hosts[T](by_name: Mapping[str, T]) -> dict[str, T]:
            return {name: value for name, value in by_name.items() if name not in names}

        members = omit_hosts(self.members)
        agents = omit_hosts(self.agents)
        if not members:
            raise DnslbError(
                "a cluster needs at least one member: run dnslb cluster add before you remove the "
                "last member"
            )
        # If the last voting host is removed, let all remaining hosts vote. An empty `voting` would
        # make the members stop accepting reports from agents.
        voting_ids = tuple(name for name in self.voting if name not in names) or (*members, *agents)
        return msgspec.structs.replace(
            self,
            members=members,
            agents=agents,
            # Drop the whole bootstrap list if one of its members is removed. With a shortened list,
            # members that lost their disks could bootstrap a second cluster.
            first=self.first if all(name in members for name in self.first) else (),
            voting=voting_ids if self.voting else (),
            former_addresses=omit_hosts(self.former_addresses),
        )

    @classmethod
    def read(cls, directory: Path) -> Self:
        """Load the inventory from ``directory``.

        Raises `DnslbError` if it is missing or corrupt.
        """
        path = directory / HOSTS_NAME
        try:
            return msgspec.json.decode(read_file(path, INVENTORY_BYTES_MAX), type=cls)
        except FileNotFoundError as error:
            raise DnslbError(
                f"the cluster's host list {path} does not exist: change to the directory where "
                "you ran dnslb cluster new, or use --dir"
            ) from error
        except OSError as error:
            raise LocalError(read_error_text(path, error.strerror)) from error
        except (msgspec.MsgspecError, ValueError) as error:
            raise DnslbError(f"{path} is corrupt: {error}") from error

    def write(self, directory: Path) -> None:
        content = msgspec.json.format(msgspec.json.encode(self), indent=2)
        replace_files([NewFile(directory / HOSTS_NAME, content + b"\n", 0o600)])


def parse_members(specs: Sequence[str]) -> dict[str, str]:
    """Parse ``ID=HOST[:PORT]`` arguments into addresses by id. Raises `DnslbError` if invalid."""
    members = _parse_id_pairs(specs, lambda text: host_port(RAFT_PORT).read(text), "fra-1=10.0.0.1")
    for name, address in members.items():
        if not address.port or address.host in UNSPECIFIED_ADDRESSES:
            raise DnslbError(
                f"invalid address {address} for {name}: give a specific host address and a "
                "non-zero port that the other members can reach"
            )
    return {name: str(address) for name, address in members.items()}


def parse_agents(specs: Sequence[str]) -> dict[str, str]:
    """Parse ``ID[=HOST]`` arguments into hosts by id. Raises `DnslbError` if invalid."""
    id_pairs = [spec if "=" in spec else f"{spec}=" for spec in specs]
    return _parse_id_pairs(id_pairs, lambda text: HOST.read(text) if text else "", "waw-1=10.0.0.9")


def _parse_id_pairs[T](
    specs: Sequence[str], parse: Callable[[str], T], example: str
) -> dict[str, T]:
    addresses_by_id: dict[str, T] = {}
    for spec in specs:
        name, _, text = spec.partition("=")
        try:
            name, address = NAME.read(name), parse(text)
        except ValueError:
            raise DnslbError(
                f"expected ID=HOST, such as {example}, {describe_value(spec)}"
            ) from None
        if name in addresses_by_id:
            raise DnslbError(f"the host id {name!r} is given twice")
        addresses_by_id[name] = address
    return addresses_by_id
