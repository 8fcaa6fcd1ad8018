"""What is true outside dnslb: the servers' health, the configuration, overrides and faults.

The steps change it, the doubles act on it, and the oracle derives its expectations from it. Times
are seconds since the scenario began.
"""

import math
import random
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from fractions import Fraction
from functools import cache
from typing import Any, NamedTuple

from tests.generated.blind_spots import BlindSpots
from tests.generated.crash_loops import CrashLoops
from tests.generated.overrides import Override
from tests.generated.scenario import (
    ANCHOR_SERVER,
    AUTO_CHECKS,
    HTTP_CHECKS,
    Name,
    Provider,
    Scenario,
    record_type,
)

LONG_AGO, NEVER = -math.inf, math.inf
ORDINARY_ERROR_PERCENT = 2


@dataclass
class ServerHealth:
    state: str = "up"
    """up, refused, timeout, error (HTTP 503) or unroutable (checks are inconclusive)."""
    states_seen_by_agents: tuple[str, ...] = ()
    """The state that each agent sees, or "" if it has no vote; empty if all see ``state``."""
    changed_at: float = LONG_AGO
    """When the state or the majority's result last changed."""
    damped_from: float = LONG_AGO
    """When a restart may last have begun its `up-after` again."""
    failure_count: int = 0
    has_failed: bool = False
    """Whether a majority has voted it down, and none has voted it up since."""
    down_until: float = LONG_AGO
    """When a majority may last have voted it down."""
    unconfirmed_hang_from: float = NEVER
    """When it went from up to hanging, unless agents have confirmed that and stopped since."""
    error_percent: int = 0
    """The share of its requests that fail while it is up."""
    onset_count: int = 0
    """How often it has begun to fail for any agent, apart from ordinary errors."""

    @property
    def is_impaired(self) -> bool:
        """Whether any check of it may fail."""
        return self.state != "up" or bool(self.states_seen_by_agents or self.error_percent)

    @property
    def times_out(self) -> bool:
        return self.state == "timeout" or "timeout" in self.states_seen_by_agents


@dataclass
class ServerEntry:
    """One server of one name. It stays here after it is removed from the configuration."""

    server: int
    value: str
    priority: int
    site: str
    is_listed: bool = True
    listing_changed_at: float = LONG_AGO
    is_cordoned: bool = False
    cordon_changed_at: float = LONG_AGO
    override_kind: str = ""
    """drain, force-down, force-up or ""; see `GroundTruth.override_of`."""
    override_changed_at: float = LONG_AGO
    check_revision: int = 0
    """0 for the usual check; otherwise the number in its edited path or port."""
    check_changed_at: float = LONG_AGO
    """When the check was last edited."""
    passed_at: float = NEVER
    """Since when dnslb has certainly seen it pass."""

    @property
    def has_passed(self) -> bool:
        return self.passed_at < NEVER

    @property
    def is_ipv4(self) -> bool:
        return record_type(self.value) == "A"


@dataclass
class Balancer:
    name: Name
    added_at: float
    entries_by_server: dict[int, ServerEntry] = field(default_factory=dict)
    is_paused: bool = False
    is_declared: bool = True
    path: str = ""
    """The annotation ``dnslb/path`` of a discovered name's objects."""
    declaration_error: str = ""
    """What is wrong with those objects: an empty status, or an invalid path, wildcard or marker."""
    blind_spots: BlindSpots = field(default_factory=BlindSpots)

    @property
    def listed_entries(self) -> list[ServerEntry]:
        return [entry for entry in self.entries_by_server.values() if entry.is_listed]

    def trusted_from(self, entry: ServerEntry) -> float:
        """Return from when a failing check certainly means that the entry is down.

        Row: "the auto-detected check is unproven for the address".
        """
        if entry.has_passed or not self.uses_auto_check:
            return LONG_AGO
        if entry.listing_changed_at != LONG_AGO:
            return NEVER  # Detection may have ended before it was listed.
        family = (other for other in self.listed_entries if other.is_ipv4 == entry.is_ipv4)
        return min((other.passed_at for other in family), default=NEVER)

    @property
    def uses_auto_check(self) -> bool:
        return self.name.check in AUTO_CHECKS


@dataclass(eq=False)
class ProviderCopy:
    """A load balancer's records at one provider."""

    balancer: Balancer
    provider: Provider
    key: str
    """Its name in dnslb's status."""

    @property
    def name(self) -> Name:
        return self.balancer.name


@dataclass
class ProviderFaults:
    """What is wrong with one provider and its name servers."""

    outage: str = ""
    """down, hang, deny (writes), error (on writes) or reload (the command fails)."""
    outage_zone: str = ""
    """The only zone that the outage affects; "" for all."""
    next_write_fault: str = ""
    """deny or error, for the next write only."""
    refused_values: set[str] = field(default_factory=set)
    """The addresses that a hosted service or a script does not accept."""
    refused_names: set[str] = field(default_factory=set)
    """The names that BIND's update policy or a script denies."""
    link_fault: str = ""
    """down, hang or hang-writes, for `link_fault_member` only."""
    link_fault_member: str = ""
    frozen_zone: str = ""
    """The zone that the secondary name server no longer updates."""

    def request_fault(self, member: str, zone: str, *, is_write: bool) -> str:
        """Return what happens to a request: down, hang, deny, error, or "" if it is served."""
        if (
            self.link_fault
            and member == self.link_fault_member
            and (is_write or self.link_fault != "hang-writes")
        ):
            return self.link_fault.removesuffix("-writes")
        if self.outage_zone in ("", zone) and (is_write or self.outage in ("down", "hang")):
            return self.outage
        return ""


class LoggedAlert(NamedTuple):
    """A warning or critical alert that a member has logged as firing."""

    member: str
    kind: str
    subject: str
    severity: str
    topic: str
    """Its subject; for a held change, whose id varies, the name."""
    part_of: str
    sentence: str
    at: float

    @property
    def is_critical(self) -> bool:
        return self.severity == "critical"


class GroundTruth:
    def __init__(self, scenario: Scenario, now: Callable[[], float]) -> None:
        self.scenario = scenario
        self.now = now
        self.servers: defaultdict[int, ServerHealth] = defaultdict(ServerHealth)
        self.balancers_by_name: dict[str, Balancer] = {}
        self.copies_by_key: dict[tuple[str, Provider], ProviderCopy] = {}
        self.released_copies_by_key: dict[tuple[str, Provider], ProviderCopy] = {}
        """The copies of the undeclared names. dnslb still looks after their zones."""
        self.faults_by_provider: defaultdict[Provider, ProviderFaults] = defaultdict(ProviderFaults)
        self.crash_loops = CrashLoops(now)
        self.stopped_agents: set[str] = set()
        """The standalone agents and the members of a cluster that do not report."""
        self.offline_agents: set[str] = set()
        """The agents that still report, but reach neither a server nor the anchor."""
        self.unreachable_pairs: set[tuple[str, int]] = set()
        """Each agent that cannot reach a server, with that server."""
        self.are_agents_lost = False
        """Whether every check is inconclusive, for too short a time to change the expectations."""
        self.are_agents_restarting = False
        """Whether a disturbance has stopped all standalone agents, which is a blind spot."""
        self.agents_restarted_at = LONG_AGO
        """When such a disturbance last ended."""
        self.write_requested_at: defaultdict[Provider, float] = defaultdict(lambda: LONG_AGO)
        """When each provider last got a write."""
        self.unloaded_values: dict[tuple[Provider, str], set[str]] = {}
        """What each name has in a zone file that the name server has failed to load."""
        self._site_revision = 0
        self.alert_logged_at = LONG_AGO
        """When a member last logged a new warning or critical alert."""
        self.logged_alerts: list[LoggedAlert] = []
        self.critical_update_times: dict[str, float] = {}
        """By kind, when a member last logged that an alert has changed and is critical."""
        self.outdated_member = ""
        """The member whose file a rollout has not reached yet."""
        self.outdated_names: set[str] = set()
        """The names that this member lacks, or has with other endpoints."""
        self.receiver_fault = ""
        """What is wrong with the webhook receiver: down, error, hang or no-response."""
        self.notifications: list[tuple[float, dict[str, Any]]] = []
        """The messages that the receiver has accepted, each with its time."""
        self.overrides_by_target: dict[str, Override] = {}
        """The active drains and forces, by `Override.target`."""
        self.is_paused = False
        """Whether all names are paused."""
        self.source_faults: dict[tuple[str, str], str] = {}
        """How each source of names fails (deny or error), by its domain and its kind."""
        self.forbidden_ingresses_by_domain: dict[str, tuple[str, list[str]]] = {}
        """The namespace and the hosts of an Ingress that must be refused, by the table's domain."""
        self.copied_names: list[Name] = []
        """The discovered names that the other team has copied into an Ingress of its own."""
        self.check_requests: set[tuple[str | None, str]] = set()
        """The Host header and the path of every check so far."""
        self._random = random.Random(f"requests {scenario.seed}")
        self._outcomes_by_client: dict[tuple[object, ...], list[bool]] = {}
        for name in scenario.names:
            if not name.later:
                self.add_name(name)

    def add_name(self, name: Name) -> None:
        balancer = self.balancers_by_name[name.fqdn] = Balancer(name, self.now())
        for priority, servers in enumerate((name.servers, name.standby)):
            for server in servers:
                balancer.entries_by_server[server] = self._make_entry(name, server, priority)
        providers = [
            provider for provider in self.scenario.providers if name.zone in provider.zones
        ]
        for provider in providers:
            status_name = f"{name.fqdn}@{provider.name}" if providers[1:] else name.fqdn
            self.copies_by_key[name.fqdn, provider] = ProviderCopy(balancer, provider, status_name)
        if self.overrides_by_target:
            self.update_overrides()

    @property
    def all_copies(self) -> list[ProviderCopy]:
        return [*self.copies_by_key.values(), *self.released_copies_by_key.values()]

    def _make_entry(self, name: Name, server: int, priority: int) -> ServerEntry:
        value = self.scenario.value(name, server)
        return ServerEntry(server, value, priority, self._site_of(name, server))

    def _site_of(self, name: Name, server: int) -> str:
        site = self.scenario.site(name, server)
        return f"{site}-{self._site_revision}" if site and self._site_revision else site

    def rename_sites(self) -> None:
        self._site_revision += 1
        for balancer in {id(copy.balancer): copy.balancer for copy in self.all_copies}.values():
            for entry in balancer.entries_by_server.values():
                entry.site = self._site_of(balancer.name, entry.server)
        self.update_overrides()

    def on_request(self, provider: Provider, member: str, zone: str, *, is_write: bool) -> str:
        """Note a member's request to a provider, and return its fault, if it has one."""
        if is_write:
            self.write_requested_at[provider] = self.now()
        return self.faults_by_provider[provider].request_fault(member, zone, is_write=is_write)

    def set_listed(self, balancer: Balancer, server: int, priority: int | None) -> None:
        """Add a server to a name, or remove it if ``priority`` is None."""
        entry = balancer.entries_by_server.setdefault(
            server, self._make_entry(balancer.name, server, priority or 0)
        )
        entry.is_listed, entry.listing_changed_at = priority is not None, self.now()
        if priority is not None:
            entry.passed_at, entry.is_cordoned = NEVER, False
        self.update_overrides()

    def set_override(self, target: str, override: Override | None) -> None:
        if override is None:
            del self.overrides_by_target[target]
        else:
            self.overrides_by_target[target] = override
        self.update_overrides()

    def override_of(self, balancer: Balancer, entry: ServerEntry) -> Override | None:
        """Return the override in effect for an entry: its own, a former site's, or its site's.

        The guarantee gives a force-down no last resort, so a site's comes before such a drain.
        """
        sites = [override for override in self.overrides_by_target.values() if override.is_site]
        former_sites = [override for override in sites if not override.is_in_site(entry)]
        candidates = (self.overrides_by_target.get(entry.value), *reversed(former_sites), *sites)
        covering = [o for o in candidates if o and o.covers(balancer, entry)]
        if covering and covering[0].has_last_resort(balancer, entry):
            return next((o for o in covering if o.kind == "force-down"), covering[0])
        return next(iter(covering), None)

    def update_overrides(self) -> None:
        """Apply a change of the overrides or of the endpoints to `Entry.override`."""
        for issued_override in self.overrides_by_target.values():
            issued_override.note_endpoints(self.balancers_by_name.values())
        listed_values = set()
        for fqdn, balancer in self.balancers_by_name.items():
            listed_values.update(entry.value for entry in balancer.listed_entries)
            for entry in balancer.entries_by_server.values():
                override = self.override_of(balancer, entry)
                if (override_kind := override.kind if override else "") != entry.override_kind:
                    entry.override_kind, entry.override_changed_at = override_kind, self.now()
                if override and not entry.is_listed:
                    override.absent_from_fqdns.add(fqdn)
        for target, override in self.overrides_by_target.items():
            override.has_lapsed |= target not in listed_values

    # -------------------------------------------------------------------------------------- votes

    def set_server_state(self, server_id: int, state: str) -> None:
        self._update_server(server_id, state)
        if server_id == ANCHOR_SERVER:
            self.update_agent_views()

    def drops_request(self, server_id: int, client: object) -> bool:
        """Decide whether a request fails. Each client gets the error rate exactly, over time.

        To the oracles, a failed request is a failure that ends at once: it allows a withdrawal and
        flap damping, but demands neither.
        """
        server = self.servers[server_id]
        if not server.error_percent:
            return False
        key = (server_id, server.error_percent, client)
        if not self._outcomes_by_client.get(key):
            failed, total = Fraction(server.error_percent, 100).as_integer_ratio()
            outcomes = self._random.sample([True, False], total, counts=[failed, total - failed])
            self._outcomes_by_client[key] = outcomes
        if not self._outcomes_by_client[key].pop():
            return False
        server.changed_at = server.down_until = self.now()
        server.failure_count += 1
        server.onset_count += server.error_percent > ORDINARY_ERROR_PERCENT
        return True

    def update_agent_views(self) -> None:
        """Apply a change of the agents' faults, or of the outdated names, to every server."""
        for server_id in {
            server_id
            for balancer in self.balancers_by_name.values()
            for server_id in balancer.entries_by_server
        }:
            self._update_server(server_id, self.servers[server_id].state)

    def _update_server(self, server_id: int, state: str) -> None:
        server, old_results = self.servers[server_id], self._majority_results(server_id)
        has_changed, had_dissent = state != server.state, "timeout" in server.states_seen_by_agents
        old_views = server.states_seen_by_agents or (server.state,) * len(self.scenario.agent_ids)
        if has_changed:
            begins_to_hang = state == "timeout" and not server.has_failed
            server.unconfirmed_hang_from = self.now() if begins_to_hang else NEVER
        server.state = state
        agent_views = tuple(self._agent_view(agent, server_id) for agent in self.scenario.agent_ids)
        server.states_seen_by_agents = () if {*agent_views} == {state} else agent_views
        server.onset_count += any(
            new not in (old, "up", "") for old, new in zip(old_views, agent_views, strict=True)
        )
        results = self._majority_results(server_id)
        server.has_failed = False in results or (server.has_failed and not all(results))
        # The vote of an agent that has just stopped still counts for a while.
        if False in old_results or (had_dissent and self.stopped_agents):
            server.down_until = self.now()
        if has_changed or results != old_results:
            server.failure_count += not all(results)
            server.changed_at = self.now()

    def _majority_results(self, server_id: int) -> list[bool | None]:
        return [
            self.majority_result(check_kind, server_id) for check_kind in ("http", "tcp", "none")
        ]

    def is_in_outdated_name(self, server_id: int) -> bool:
        """Return whether a server belongs to a name that the outdated member has differently."""
        return any(
            server_id in self.balancers_by_name[fqdn].entries_by_server
            for fqdn in self.outdated_names
        )

    def _agent_view(self, agent: str, server_id: int) -> str:
        is_isolated = self.scenario.anchors and self.state_seen_by(agent, ANCHOR_SERVER) != "up"
        # A standalone agent may get its checks from the outdated member.
        is_standalone = self.scenario.agents and agent not in self.scenario.member_ids
        may_be_outdated = agent == self.outdated_member or is_standalone
        is_unlisted = may_be_outdated and self.is_in_outdated_name(server_id)
        has_vote = not (is_isolated or is_unlisted or agent in self.stopped_agents)
        return self.state_seen_by(agent, server_id) if has_vote else ""

    def state_seen_by(self, agent: str, server_id: int) -> str:
        """Return a server's state as one agent sees it."""
        is_cut_off = agent in self.offline_agents or (agent, server_id) in self.unreachable_pairs
        return "timeout" if is_cut_off else self.servers[server_id].state

    def votes(self, check_kind: str, server_id: int) -> list[bool | None]:
        server = self.servers[server_id]
        return [
            check_result(check_kind, seen_state)
            for seen_state in server.states_seen_by_agents or (server.state,)
        ]

    def majority_result(self, check_kind: str, server_id: int) -> bool | None:
        """Return the majority's result for a check of this kind; None if there is none."""
        server = self.servers[server_id]
        return _majority_vote(check_kind, server.states_seen_by_agents or (server.state,))

    @property
    def has_quorum_of_agents(self) -> bool:
        agents, unreachable_agents = self.scenario.agent_ids, set(self.stopped_agents)
        if self.scenario.anchors:
            unreachable_agents |= {
                agent for agent in agents if self.state_seen_by(agent, ANCHOR_SERVER) != "up"
            }
        return 2 * len(unreachable_agents) < len(agents)


def check_result(check_kind: str, state: str) -> bool | None:
    """Return the result of a check on a server in this state; None if it is inconclusive."""
    if not state:
        return None
    if (
        state == "up"
        or check_kind == "none"
        or (state == "error" and check_kind not in HTTP_CHECKS)
    ):
        return True
    return None if state == "unroutable" else False


@cache
def _majority_vote(check_kind: str, agent_views: tuple[str, ...]) -> bool | None:
    votes = [check_result(check_kind, seen_state) for seen_state in agent_views]
    return next((vote for vote in (True, False) if 2 * votes.count(vote) > len(votes)), None)
