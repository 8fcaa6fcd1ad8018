"""The description of one run: an installation, and the steps that happen to it.

A scenario is plain data. Its `repr` omits defaults and is valid input for `parse_scenario`.
"""

import ast
from dataclasses import dataclass, fields
from functools import cached_property
from typing import Any, NamedTuple

HOSTS_ZONE = "hosts.test"
"""The zone of the host names that endpoints, SRV records and NS records refer to."""
FALLBACK_ADDRESS = "203.0.113.99"
FOREIGN_ADDRESS = "203.0.113.7"
"""An address that no load balancer lists."""
RIVAL_ADDRESS = "203.0.113.222"
"""A healthy address that only refused declarations have."""
ANCHOR_SERVER = 250
"""The number of the server that is the anchor."""
AUTO_CHECKS = ("bare", "bare-path", "bare-options")
HTTP_CHECKS = (*AUTO_CHECKS, "http", "https")
SOURCES_WITH_SITES = ("static", "table", "cname", "file", "nodes", "targets")
"""The sources that can give each endpoint a site."""
NAME_SOURCES = ("ingress", "route", "targets", "mixed")
"""The sources of discovered names. A mixed name's servers are spread over the other three."""
TEAMS = ("shop", "blog")
"""The namespaces of the two rival teams that declare names."""
HOSTED_PROVIDERS = ("cloudflare", "route53")


class Provider(NamedTuple):
    name: str
    """The name of its table; "" if it is the only provider."""
    kind: str
    zones: tuple[str, ...]


class CompactRepr:
    def __repr__(self) -> str:
        non_default_fields = [
            f"{field.name}={getattr(self, field.name)!r}"
            for field in fields(self)
            if getattr(self, field.name) != field.default
        ]
        return f"{type(self).__name__}({', '.join(non_default_fields)})"


@dataclass(frozen=True, repr=False)
class Name(CompactRepr):
    """A load balancer. Servers are numbered from 1."""

    label: str
    servers: tuple[int, ...]
    standby: tuple[int, ...] = ()
    """Further servers, with priority 1."""
    zone: str = "example.org"
    source: str = "static"
    """static, table, cname, file, host, srv, nodes, service, or one of `NAME_SOURCES`."""
    check: str = "tcp"
    """A URL scheme, or one of `AUTO_CHECKS`."""
    empty_source: bool = False
    """Whether the name has a second discovery source, which never lists anything."""
    existing: str = "none"
    """The records before the first start: none, same (as configured) or other."""
    existing_ttl: int = 60
    ttl: int = 0
    interval: int = 0
    down_after: int = 0
    min_published: int = 1
    when_all_down: str = "keep"
    later: bool = False
    """Whether only the step ``grow`` configures or declares the name."""
    team: str = TEAMS[0]
    """The namespace that declares a discovered name."""

    @property
    def fqdn(self) -> str:
        return f"{self.label}.{self.zone}"

    @property
    def is_discovered(self) -> bool:
        return self.source in NAME_SOURCES

    @property
    def domain(self) -> str:
        """The parent name. The discovered names in it have one table, and equal settings."""
        return self.fqdn.partition(".")[2]


@dataclass(frozen=True, repr=False)
class Step(CompactRepr):
    """One event for `ScenarioRunner` or one of its step handlers; skipped if inapplicable."""

    action: str
    server: int = 0
    target: str = ""
    """The name, zone, member or agent that the action applies to."""
    how: str = ""
    wait: float | None = None
    """The seconds until the next step; None waits until the oracle has nothing left to wait for."""
    provider: int = 0
    """The index of the provider that a fault or an edit applies to."""
    select: str = ""
    """How a command names its endpoints: by address (""), lb, url, port, site or site-lb."""
    period: float = 0
    """The seconds between two strikes of a recurring disturbance, or of an overload's TTL."""
    delay: float = 0
    """The seconds until a window starts."""


@dataclass(frozen=True, repr=False)
class Scenario(CompactRepr):
    """An installation and its steps. ``seed`` decides task order, jitter and nonces."""

    seed: int
    names: tuple[Name, ...]
    steps: tuple[Step, ...] = ()
    provider: str = "bind"
    members: int = 1
    raft_profile: str = "wan"
    ipv6: tuple[int, ...] = ()
    """The servers with an IPv6 address."""
    slow: tuple[int, ...] = ()
    """The servers that take 0.3 s to respond to a check."""
    guard: bool = False
    """Whether the default withdrawal limit applies, instead of 100%."""
    journal: bool = False
    transfers: bool = True
    """Whether BIND allows zone transfers."""
    leftover: str = ""
    """What else the first provider has, if it is Route 53.

    stale-id: the configured ID of a deleted zone. subzone: an undelegated eu.example.org.
    private-subzone, private-namesake: a private eu.example.org or example.org, in which the
    existing names have internal addresses.
    """
    sites: int = 0
    """The number of sites, to which the servers belong in turn."""
    second: str = ""
    """The type of a second provider."""
    shared: bool = False
    """Whether both providers have all zones. Otherwise they take turns, if there are several."""
    verifies: bool = True
    """Whether dnslb can query the name servers. If not, the zones at Route 53 are private."""
    call_s: float = 0.05
    """How long each run of the provider exec's command takes."""
    agents: int = 0
    """The number of standalone agents. The members are agents too."""
    anchors: bool = False
    delete_after: int = 0
    """The ``delete-after`` of every [discover] table, in seconds; 0 for none."""
    name_limit: str = ""
    """The key that limits every table to the names of the scenario, if any."""
    publishes_early: bool = False
    """Whether the tables that keep their records in an outage set ``publish-before-healthy``.

    Otherwise they have the default. The other tables turn it off.
    """
    lease_s: int = 0
    """The duration of the Kubernetes Lease for which the members compete; 0 if they use Raft."""
    warns_below: bool = False
    """Whether any failure raises a warning."""
    awaits_resolution: bool = False
    """Whether the run goes on until all pages have resolved, which often doubles its cost."""
    names_servers: bool = False
    """Whether the file has [servers] tables, and the operator drains machines by name."""

    @property
    def is_calm(self) -> bool:
        """Whether it has neither a recurring disturbance nor a failing receiver."""
        return not any(step.action in ("disturb", "receiver") and step.how for step in self.steps)

    @property
    def renew_deadline_s(self) -> int:
        return round(self.lease_s * 0.7)

    @property
    def retry_period_s(self) -> int:
        return self.lease_s // 10 + 1

    @cached_property
    def names_by_domain(self) -> dict[str, list[Name]]:
        """The discovered names, by their domain."""
        names_by_domain: dict[str, list[Name]] = {}
        for name in (candidate for candidate in self.names if candidate.is_discovered):
            names_by_domain.setdefault(name.domain, []).append(name)
        return names_by_domain

    @property
    def zones(self) -> list[str]:
        return sorted({name.zone for name in self.names})

    @property
    def member_ids(self) -> list[str]:
        return [f"m{i + 1}" for i in range(self.members)]

    @cached_property
    def agent_ids(self) -> list[str]:
        """The names of all agents, the members first. With a Lease, only the leader's counts."""
        if self.lease_s:
            return ["leader"]
        return [*self.member_ids, *(f"a{i + 1}" for i in range(self.agents))]

    @cached_property
    def providers(self) -> tuple[Provider, ...]:
        zones = tuple(self.zones)
        if not self.second:
            return (Provider("", self.provider, zones),)
        first_zones, second_zones = (
            (zones,) * 2 if self.shared or not zones[1:] else (zones[::2], zones[1::2])
        )
        return Provider("one", self.provider, first_zones), Provider(
            "two", self.second, second_zones
        )

    def is_verified(self, provider: Provider) -> bool:
        return self.verifies or provider.kind == "file"

    def address(self, server: int) -> str:
        return f"2001:db8::{server}" if server in self.ipv6 else f"192.0.2.{server}"

    def site(self, name: Name, server: int) -> str:
        """Return the site of a name's endpoint; "" if it has none."""
        has_site = (
            self.sites and name.source in SOURCES_WITH_SITES and name.check not in AUTO_CHECKS
        )
        return f"site{server % self.sites}" if has_site else ""

    def value(self, name: Name, server: int) -> str:
        """Return what ``name`` publishes for a server."""
        return host_name(server) if name.source == "cname" else self.address(server)


def host_name(server: int) -> str:
    return f"s{server}.{HOSTS_ZONE}"


def internal_address(server: int) -> str:
    return f"10.0.0.{server}"


def server_at(address: str) -> int:
    """Return the number of the server with this public or internal address."""
    return int(address.replace(":", ".").rpartition(".")[2])


def record_type(value: str) -> str:
    return "AAAA" if ":" in value else "A" if value[0].isdigit() else "CNAME"


def parse_scenario(text: str, classes: tuple[type, ...] = (Scenario, Name, Step)) -> Any:
    """Return the scenario whose `repr` is ``text``, and which consists of ``classes``."""
    classes_by_name = {cls.__name__: cls for cls in classes}

    def evaluate_node(node: ast.expr) -> Any:
        if isinstance(node, ast.Call):
            return classes_by_name[node.func.id](
                **{keyword.arg: evaluate_node(keyword.value) for keyword in node.keywords}
            )
        if isinstance(node, ast.Tuple):
            return tuple(map(evaluate_node, node.elts))
        return ast.literal_eval(node)

    return evaluate_node(ast.parse(text.strip(), mode="eval").body)
