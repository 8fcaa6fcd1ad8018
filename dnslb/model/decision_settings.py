"""The part of the configuration that decisions depend on."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Literal

from dnslb.errors import InvalidValue
from dnslb.model.auto_checks import Made, Ways, with_ways
from dnslb.model.discovery import Found, with_found
from dnslb.model.fingerprint import record
from dnslb.model.loadbalancer import LoadBalancer, Monitor, MonitorList
from dnslb.model.names import at_provider, of_closest_zone, plain_name, provider_in
from dnslb.model.records import Capabilities
from dnslb.model.zone_holder import Naming, naming_for

if TYPE_CHECKING:  # `dnslb check` does not load msgspec
    from dnslb.model.stored_state import Member

DriftPolicy = Literal["restore", "report", "hold"]
DRIFT_POLICIES: tuple[DriftPolicy, ...] = ("restore", "report", "hold")
AGENTS_MAX = 99


@dataclass(frozen=True, slots=True)
class GuardSettings:
    """``max_withdraw_total``: share of all published addresses that may leave within
    ``window_s`` seconds, from ``total_from`` published addresses up."""

    max_withdraw_total: float = 0.5
    window_s: float = 60.0
    total_from: int = 10

    def __post_init__(self) -> None:
        if not 0 <= self.max_withdraw_total <= 1:
            raise InvalidValue("max-withdraw-total is not between 0% and 100%")
        if not 1 <= self.window_s <= 86400:
            raise InvalidValue("window is not between 1 and 86400 seconds")

    def fingerprint(self) -> str:
        """Return the text that cluster digests hash; see `dnslb.model.fingerprint`."""
        fields = {
            "max_withdraw_total": self.max_withdraw_total,
            "window_s": self.window_s,
            "total_from": self.total_from,
        }
        return record("GuardSettings", fields)


@dataclass(frozen=True, slots=True)
class ProviderSettings:
    """One DNS provider. ``name``: of its table in the configuration; "" if it is the only one.
    ``zones``: these and all below them belong to it; none: all that no other provider names.
    ``unverified``: why nobody asks the servers whether changes are published; None where the
    verifier does. ``guesses``: it only guesses whom to ask. ``place``: a digest of where DNS is
    written and for which owner id: what is remembered as ours is ours there."""

    kind: str
    name: str = ""
    zones: tuple[str, ...] = ()
    capabilities: Capabilities = Capabilities()
    unverified: str | None = "verification is off"
    place: str = ""
    guesses: bool = False


NO_PROVIDER = ProviderSettings("")
"""Where nothing is written."""


@dataclass(frozen=True)
class Settings:
    """Everything that decisions depend on. ``local_agent``: the agent whose checks run in this
    process, voided by a stall; None without a built-in prober. ``providers``: where DNS is
    written; none: verdicts are only shown. ``keeps_monitor_list``: agents fetch the monitor list
    where the lease holder has to put it. ``digest``: of what all members of a cluster must have
    alike; "" where nobody else decides. ``owner_id``: what markers name us by.
    ``anchors``: an agent that sees none of them has no vote, since its own network is broken.
    ``upload_interval_s``: between two writes to one zone; None: as the provider needs it.
    ``warn_below``: a dead endpoint is a warning if fewer of its name live; a float is a share.
    ``unlisted``: the name of this instance if ``agents`` lacks it, and nobody else can report.
    ``naming``: who has the plain names; if empty, the provider of a zone that has only one."""

    loadbalancers: tuple[LoadBalancer, ...] = ()
    agents: tuple[str, ...] = ()
    local_agent: str | None = None
    report_max_age_s: float = 45.0
    guard: GuardSettings = field(default_factory=GuardSettings)
    adopt_existing: bool = False
    drift: DriftPolicy = "restore"
    upload_interval_s: float | None = None
    download_interval_s: float = 300.0
    providers: tuple[ProviderSettings, ...] = ()
    dry_run: bool = False
    keeps_monitor_list: bool = False
    digest: str = ""
    owner_id: str = ""
    anchors: tuple[Monitor, ...] = ()
    warn_below: int | float = 0
    unlisted: str = ""
    naming: Naming = field(default_factory=dict)

    def __post_init__(self) -> None:
        if len(self.by_name) != len(self.loadbalancers):
            names = [lb.name for lb in self.loadbalancers]
            twice = next(name for name in names if names.count(name) > 1)
            raise InvalidValue(f"load balancer {twice} is configured twice")
        if len(set(self.agents)) != len(self.agents):
            raise InvalidValue("an agent is configured twice")
        if len(self.agents) > AGENTS_MAX:
            raise InvalidValue(f"more than {AGENTS_MAX} agents are configured")
        if self.drift not in DRIFT_POLICIES:
            raise InvalidValue(f"drift {self.drift!r} is none of {', '.join(DRIFT_POLICIES)}")

    def with_found(self, found: Found, ways: Ways) -> Settings:
        """With the endpoints that were found where the configuration says, and the checks that were
        learned for plain addresses."""
        lbs = with_ways(with_found(self.loadbalancers, found), ways, self._made)
        return self if lbs is self.loadbalancers else replace(self, loadbalancers=lbs)

    @cached_property
    def _made(self) -> Made:
        return {}

    @cached_property
    def monitors(self) -> MonitorList:
        return MonitorList.of(self.loadbalancers, self.anchors)

    @cached_property
    def indexes(self) -> tuple[tuple[int, ...], ...]:
        """For each load balancer: where the monitors of its endpoints are in `monitors`."""
        slots = iter(self.monitors.slots)
        return tuple([tuple(islice(slots, len(lb.endpoints))) for lb in self.loadbalancers])

    @cached_property
    def by_name(self) -> dict[str, LoadBalancer]:
        return {lb.name: lb for lb in self.loadbalancers}

    @cached_property
    def site_sizes(self) -> Mapping[str, int]:
        """How many addresses each site has; "" stands for those without one. Empty if no site is
        configured."""
        sizes = Counter(lb.sites.get(a, "") for lb in self.loadbalancers for a in lb.addresses)
        return sizes if sizes.keys() - {""} else {}

    def site_of(self, member: Member) -> str:
        """The site of an address of a load balancer; "" without one."""
        lb = self.by_name.get(member[0])
        return "" if lb is None else lb.sites.get(member[1], "")

    def named_by(self, before: Naming, places: Mapping[str, str]) -> Settings:
        """Return these settings with the names that follow from the stored naming and places."""
        has_tables = any(one.name for one in self.providers)
        naming = naming_for(self._keepers, before, places) if has_tables else {}
        if naming == self.naming:
            return self
        named = replace(self, loadbalancers=(), naming=naming)
        lbs = self.loadbalancers
        if any(one.is_final for one in (*naming.values(), *self.naming.values())):
            lbs = tuple(named._called(lb, self.provider_of(lb.name)) for lb in lbs)
        return replace(named, loadbalancers=lbs)

    def _called(self, lb: LoadBalancer, provider: ProviderSettings) -> LoadBalancer:
        if provider is NO_PROVIDER:
            return lb
        name = plain_name(lb.name)
        if self.provider_of(name) is not provider:
            name = at_provider(name, provider.name)
        return lb if name == lb.name else replace(lb, name=name)

    @cached_property
    def _keepers(self) -> dict[str, list[ProviderSettings]]:
        """The providers of each zone; "" stands for all zones that are not named."""
        keepers: dict[str, list[ProviderSettings]] = {}
        for one in self.providers:
            for zone in one.zones or ("",):
                keepers.setdefault(zone, []).append(one)
        return keepers

    @cached_property
    def _holders(self) -> dict[str, ProviderSettings]:
        """The provider with the plain names of each zone."""
        holders = {}
        for zone in {*self._keepers, *self.naming}:
            keepers = of_closest_zone(zone, self._keepers) or []
            if (holder := of_closest_zone(zone, self.naming)) is not None:
                keepers = [one for one in keepers if one.name == holder.provider]
            holders[zone] = keepers[0] if len(keepers) == 1 else NO_PROVIDER
        return holders

    def provider_of(self, name: str) -> ProviderSettings:
        """The provider of a zone or of any other name; `NO_PROVIDER` if it belongs to none. No
        provider has to be asked about the others. The same records never have two names."""
        if not self.are_zones_shared_out and "@" not in name:
            return self.providers[0]
        plain = plain_name(name)
        holder = of_closest_zone(plain, self._holders) or NO_PROVIDER
        if not (said := provider_in(name)):
            return holder
        keepers = of_closest_zone(plain, self._keepers) or ()
        return next((one for one in keepers if one.name == said != holder.name), NO_PROVIDER)

    def alone(self, name: str) -> str:
        """What to call a name in a command, so that it means no other provider."""
        provider = self.provider_of(name).name
        is_shared = provider and self.has_several_keepers(name)
        return at_provider(plain_name(name), provider) if is_shared else name

    def has_several_keepers(self, zone: str) -> bool:
        """Whether more than one provider keeps this zone."""
        return len(of_closest_zone(plain_name(zone), self._keepers) or ()) > 1

    @cached_property
    def are_zones_shared_out(self) -> bool:
        """Whether zones belong to different providers, or some to none."""
        return any(one.name or one.zones for one in self.providers) or len(self.providers) != 1

    @property
    def quorum(self) -> int:
        """How many agents are more than half."""
        return len(self.agents) // 2 + 1
