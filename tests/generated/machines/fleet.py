"""A scenario with machines, and the state of those machines while it runs."""

from dataclasses import dataclass, field
from itertools import count

from tests.generated.scenario import CompactRepr, Step, host_name

ZONE = "example.org"
GROUPS = ("web", "mail", "db")
MAIL_TTL_S = 40


@dataclass(frozen=True, repr=False)
class Fleet(CompactRepr):
    """An installation whose machines are numbered from 1, and the steps of its `Operator`."""

    seed: int
    steps: tuple[Step, ...] = ()
    machines: int = 2
    websites: int = 2
    """The number of ordinary names, which are called s1, s2 and so on."""
    extras: tuple[str, ...] = ()
    """The further names; see `EXTRA_SERVICES`."""
    election: str = "singleton"
    """singleton, raft or lease."""
    provider: str = "bind"
    ttl: int = 5
    lag_s: int = 0
    """How far the second name server is behind the first."""
    is_dual_stack: bool = False
    has_standby: bool = False
    """Whether the last machine has priority 1 in the group web."""
    is_named: bool = True
    """Whether the file has [servers] tables. Otherwise, commands list a machine's addresses."""
    detects_checks: bool = False
    """Whether the group web has bare addresses instead of URLs."""
    has_chain: bool = False
    """Whether it has `CHAIN`."""


@dataclass(frozen=True)
class Service:
    """A name that clients use."""

    label: str
    group: str = "web"
    """The group whose machines serve it; "" if it only points to other names."""
    enough: int = 0
    is_cname: bool = False
    target_labels: tuple[str, ...] = ()
    """The services to which a CNAME points, by priority; without any, the machines' host names."""

    @property
    def fqdn(self) -> str:
        return f"{self.label}.{ZONE}"


EXTRA_SERVICES = {
    # On each machine's second address, with a longer TTL.
    "mx": Service("mx", "mail"),
    # Passes its check only on the primary.
    "db": Service("db", "db", enough=1),
    "cache": Service("cache", enough=1),
    # A CNAME to the machines' host names, which dnslb does not manage.
    "alias": Service("alias", is_cname=True),
    # A CNAME to s1, or else to s2.
    "front": Service("front", "", is_cname=True, target_labels=("s1", "s2")),
}
CHAIN = Service("chain", is_cname=True, target_labels=("front",))
"""A site of its own on the machines, which clients reach through the extra service front."""


@dataclass(eq=False)
class Machine:
    number: int
    name: str
    addresses_by_group: dict[str, list[str]]
    is_standby: bool = False
    groups: set[str] = field(default_factory=lambda: set(GROUPS))
    """The groups that list it. It keeps its addresses when it leaves one."""
    old_addresses: set[str] = field(default_factory=set)
    """The addresses from before a renumbering on which it still responds."""
    is_running: bool = True
    has_ipv4: bool = True
    broken_labels: set[str] = field(default_factory=set)
    """The services that return an error on it."""
    drained_name_by_job: dict[str, str] = field(default_factory=dict)
    """The jobs whose drains may be active, with the name that the machine had at the time."""
    holding_jobs: set[str] = field(default_factory=set)
    """The jobs whose drains have succeeded, and that have not tried to clear them yet."""

    @property
    def addresses(self) -> set[str]:
        return self.old_addresses.union(*self.addresses_by_group.values())

    @property
    def host(self) -> str:
        return host_name(self.number)


class World:
    """What is true of the machines and their services, whatever dnslb believes."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self._host_numbers = count(1)
        self.machines = [
            Machine(number, f"web{number}", self.allocate_addresses())
            for number in range(1, fleet.machines + 1)
        ]
        self.machines[-1].is_standby = fleet.has_standby
        self.retired_machines: list[Machine] = []
        """The machines that are gone, and whose drains have not been cleared."""
        self.database_primary = self.machines[0]
        self.services = [Service(f"s{number}") for number in range(1, fleet.websites + 1)]
        self.services += [EXTRA_SERVICES[label] for label in fleet.extras]
        if fleet.has_chain:
            self.services.append(CHAIN)
        self.released_services: list[Service] = []
        """The services that the file no longer has. Clients still use their records."""

    def allocate_addresses(self) -> dict[str, list[str]]:
        number = next(self._host_numbers)
        ipv4 = [f"192.0.2.{number}"]
        ipv6 = [f"2001:db8::{number}"] if self.fleet.is_dual_stack else []
        return {"web": ipv6 + ipv4, "db": ipv4, "mail": [f"192.0.2.{100 + number}"]}

    def machine_at(self, address: str) -> Machine | None:
        return next((machine for machine in self.machines if address in machine.addresses), None)

    def members_of(self, group: str) -> list[Machine]:
        return [machine for machine in self.machines if group in machine.groups]

    def services_of(self, machine: Machine) -> list[Service]:
        return [service for service in self.services if service.group in machine.groups]

    def response(self, address: str, label: str) -> str:
        """Return the outcome of a request for a service: up, refused or error."""
        machine = self.machine_at(address)
        if machine is None or not machine.is_running or not (machine.has_ipv4 or ":" in address):
            return "refused"
        is_replica = label == "db" and machine is not self.database_primary
        return "error" if is_replica or label in machine.broken_labels else "up"

    def working_machines(self, service: Service) -> list[Machine]:
        """Return the machines that could serve all clients of a name, also those without IPv6."""
        return [
            machine
            for machine in self.members_of(service.group)
            if all(
                self.response(address, service.label) == "up"
                for address in machine.addresses_by_group[service.group]
            )
        ]
