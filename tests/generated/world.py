"""What is true outside dnslb: the servers' health, the configuration, overrides and faults.

The steps change it, the doubles act on it, and the oracle derives its expectations from it. Times
are seconds since the scenario began.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.generated.scenario import BARE_CHECKS, HTTP_CHECKS, Name, Scenario

LONG_AGO = -math.inf


@dataclass
class Server:
    state: str = "up"
    """up, refused, timeout, error (HTTP 503) or unroutable (checks are inconclusive)."""
    since: float = LONG_AGO
    failures: int = 0


@dataclass
class Entry:
    """One server of one name. It stays here after it is removed from the configuration."""

    server: int
    value: str
    priority: int
    site: str
    is_listed: bool = True
    listed_changed: float = LONG_AGO
    is_cordoned: bool = False
    cordon_changed: float = LONG_AGO
    has_passed: bool = False
    """Whether dnslb has certainly seen it pass; until then, a bare address is unknown, not down."""


@dataclass
class Balancer:
    name: Name
    added: float
    entries: dict[int, Entry] = field(default_factory=dict)
    is_paused: bool = False

    @property
    def listed(self) -> list[Entry]:
        return [entry for entry in self.entries.values() if entry.is_listed]

    @property
    def is_bare(self) -> bool:
        return self.name.check in BARE_CHECKS


@dataclass
class Faults:
    """What is wrong with the provider and the name servers."""

    outage: str = ""
    """down, hang, deny (writes), error (on writes) or reload (the command fails)."""
    outage_zone: str = ""
    """The only zone that the outage affects; "" for all."""
    glitch: str = ""
    """deny or error, for the next write only."""
    refused_values: set[str] = field(default_factory=set)
    """The addresses that a hosted service does not accept."""
    refused_names: set[str] = field(default_factory=set)
    """The names that BIND's update policy denies."""
    cut: str = ""
    """down, hang or hang-writes, for `cut_member` only."""
    cut_member: str = ""
    frozen_zone: str = ""
    """The zone that the secondary name server no longer updates."""

    def effect(self, member: str, zone: str, *, writes: bool) -> str:
        """Return what happens to a request: down, hang, deny, error, or "" if it is served."""
        if self.cut and member == self.cut_member and (writes or self.cut != "hang-writes"):
            return self.cut.removesuffix("-writes")
        if self.outage_zone in ("", zone) and (writes or self.outage in ("down", "hang")):
            return self.outage
        return ""


class World:
    def __init__(self, scenario: Scenario, now: Callable[[], float]) -> None:
        self.scenario = scenario
        self.now = now
        self.servers: defaultdict[int, Server] = defaultdict(Server)
        self.balancers: dict[str, Balancer] = {}
        self.faults = Faults()
        # The drain, force-down or force-up of each address or CNAME target, and when it changed.
        self.overrides: dict[str, str] = {}
        self.override_changed: dict[str, float] = {}
        for name in scenario.names:
            if not name.later:
                self.add(name)

    def add(self, name: Name) -> None:
        balancer = self.balancers[name.fqdn] = Balancer(name, self.now())
        for priority, servers in enumerate((name.servers, name.standby)):
            for server in servers:
                balancer.entries[server] = self._entry(name, server, priority)

    def _entry(self, name: Name, server: int, priority: int) -> Entry:
        scenario = self.scenario
        return Entry(server, scenario.value(name, server), priority, scenario.site(name, server))

    def set_listed(self, balancer: Balancer, server: int, priority: int | None) -> None:
        """Add a server to a name, or remove it if ``priority`` is None."""
        entry = balancer.entries.setdefault(
            server, self._entry(balancer.name, server, priority or 0)
        )
        entry.is_listed, entry.listed_changed = priority is not None, self.now()
        if priority is not None:
            entry.has_passed = entry.is_cordoned = False

    def set_state(self, number: int, state: str) -> None:
        server = self.servers[number]
        if state != server.state:
            server.failures += state != "up"
            server.state, server.since = state, self.now()

    def set_override(self, value: str, kind: str) -> None:
        self.override_changed[value] = self.now()
        if kind:
            self.overrides[value] = kind
        else:
            self.overrides.pop(value, None)

    def passes(self, check: str, server: int) -> bool | None:
        """Return the result of a check of this kind; None if it is inconclusive."""
        state = self.servers[server].state
        if state == "up" or check == "none" or (state == "error" and check not in HTTP_CHECKS):
            return True
        return None if state == "unroutable" else False
