"""What the watchdog knows during one scan. The timers and the rules read nothing else."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dnslb.decide.changes.active_config import ActiveConfigTracker
from dnslb.decide.health.failure_clocks import FailureClock
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.watchdog.cast_health import CastHealth
from dnslb.decide.watchdog.dns_view import DnsView
from dnslb.decide.watchdog.leadership import LeadershipHistory
from dnslb.decide.watchdog.wakeup import Wakeup
from dnslb.decide.watchdog.withdrawal_deadline import WithdrawalDeadline, allowed_delay_s
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now


@dataclass(slots=True)
class Scan:
    """The inputs that all names of one scan share."""

    now: Now
    changed_mono: float
    """When the change that led to this scan was noticed, and so when timers start and pause.

    It is earlier than ``now`` only in large installations, whose scans are rate-limited.
    """
    has_lease: bool
    tally: VoteTally
    """The votes as they were cast."""
    balancers: Mapping[str, Balancer]
    dns: DnsView
    zones: ZoneRegistry
    store: StoreClient
    active_config: ActiveConfigTracker
    leadership: LeadershipHistory
    wakeup: Wakeup
    """Collects the time of the next scan."""


@dataclass(slots=True)
class WatchedName:
    """One name, as one scan finds it."""

    scan: Scan
    lb: LoadBalancer
    balancer: Balancer
    current_health: CastHealth
    """Its addresses by the current votes."""
    health: CastHealth
    """The same, but the addresses of a pending failover keep their last majority while unknown."""
    disputed_addrs: Sequence[str]
    """The addresses that have a down vote, but no majority."""
    clocks: Mapping[str, FailureClock]
    """The clock of each address whose last majority was against it."""
    published: Mapping[str, bool]
    """The addresses that the provider may have; True marks the confirmed ones."""

    @property
    def has_all_down_alert(self) -> bool:
        """Whether `all-down` is firing, which is the critical alert for a name in that state."""
        return self.balancer.view is not None and self.balancer.view.state == "down"

    @property
    def is_capped(self) -> bool:
        """Whether its own downtime pages nobody, as during its maintenance."""
        return self.balancer.view is not None and self.balancer.view.is_capped

    def end_of_down_after(self, address: str, deadline: WithdrawalDeadline) -> float:
        """Return when `down-after` would end without stalls, anchors and unknown health."""
        clock = self.clocks.get(address)
        failed_mono = deadline.began_mono if clock is None else clock.since_mono
        return max(deadline.began_mono, failed_mono + self.lb.policy.down_after_s)

    def leader_wait_s(self, due_mono: float) -> float:
        """Return how long an update that became due then has waited for leaders, or will wait."""
        leadership = self.scan.leadership
        if due_mono + allowed_delay_s(0.0) <= leadership.started_mono:
            return 0.0  # An earlier process may have raised the alert, and no later wait ends it.
        takeover_s = self.scan.zones.takeover_wait_s(self.lb.name)
        waited_s = leadership.waited_s(due_mono, takeover_s)
        # A zone that moves to another server waits in the same way, under the same lease.
        zone = self.scan.zones.zone_of(self.lb.name)
        if zone is None:
            return waited_s
        return max(waited_s, min(takeover_s, zone.reads.not_before_mono - due_mono))
