"""Fails a check that shows a `Sign` while another server of the name passes without it. No I/O.

The comparison uses the results of the regular checks, and requests none of its own. While no other
server does better, a check does not begin to fail. Each agent compares its own results, and knows
nothing of drains (`checks.md` 6.18).

- The other server's pass must have begun after the sign first appeared. Otherwise a change on all
  servers, such as the expiry of a shared certificate, would fail the one that is checked first.
- A sign in a check's first result has no known start. Any pass counts against it, including another
  server's first one that arrives later. Until then a stored failure continues, so that a restart
  of dnslb publishes no failed server.
- A check that has failed by a replaced response does not recover because the other servers fail.
  Otherwise a name that serves only an error page would never page. An expired certificate pages
  by itself.
- An IPv4 address is compared only with IPv4 addresses, because its clients may have no IPv6.
- An expired certificate does not count behind the DNS service's proxy, where no client sees it.

`history` says when a sign that may be one server's design counts at all.

Silence and empty DNS responses have a stricter rule; see `checks.spoken_protocols`.
"""

from collections.abc import Callable, Collection, Hashable, Iterator

from dnslb.model.balancers.auto_checks.kinds import url_on_any_server
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.grouping import group_pairs
from dnslb.model.votes.health import UP
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.peers.history import SignHistory
from dnslb.sources.prober.scheduling.peers.signs import (
    Observation,
    Sign,
    observe,
    observe_front_page,
)
from dnslb.sources.prober.scheduling.probe import NEVER, Probe
from dnslb.sources.prober.scheduling.websites import WebsiteValues, website_key


class PeerComparison:
    """Compares each passing check with the same check on the other servers of its name.

    ``stored`` keeps across a restart which checks have failed by a sign.
    ``is_proxied`` returns whether all clients of a check's website connect to a proxy.
    """

    def __init__(self, stored: WebsiteValues[bool], is_proxied: Callable[[Monitor], bool]) -> None:
        self._stored = stored
        self._is_proxied = is_proxied
        self._monitors = MonitorList()
        self._probes: Collection[Probe] = ()
        self._histories: dict[Probe, dict[Sign, SignHistory]] = {}
        # Built on demand, because most installations never show a sign.
        self._groups: dict[Hashable, list[Probe]] | None = None
        self._has_initial_signs = False

    def set_probes(self, monitors: MonitorList, probes: Collection[Probe]) -> None:
        self._monitors = monitors
        self._probes = probes
        self._histories = {p: h for p, h in self._histories.items() if p.state != "removed"}
        self._groups = None

    def judge(self, probe: Probe, result: CheckResult, now: float) -> CheckResult:
        """Record a result, and return it or the failure that it amounts to."""
        if not result.healthy:
            return result
        for history in self._histories.get(probe, {}).values():
            history.absent_at = None
        verdict = result
        for observation in (*observe_front_page(probe.hosts), *observe(probe.monitor, result)):
            sign = observation.sign
            history = self._record(probe, observation, now)
            has_failed = history.shown_since != NEVER and (
                self._has_better_peer(probe, sign)
                or (history.is_stored and self._outlasts_peers(probe, sign))
            )
            if has_failed:
                verdict = CheckResult(False, sign.value)
                history.counted_at = now
            self._store(probe, history, sign, has_failed=has_failed)
        return verdict

    def outdone_by_first_pass(self, probe: Probe) -> Iterator[tuple[Probe, Reason]]:
        """Fail the checks that pass with a sign only because ``probe`` had no result until now."""
        if not self._has_initial_signs or probe not in self._histories:
            return
        for peer in self._peers_of(probe):
            for sign, history in self._histories.get(peer, {}).items():
                is_initial = history.shown_since == -NEVER and peer.vote.value == UP
                if is_initial and self._has_better_peer(peer, sign):
                    self._store(peer, history, sign, has_failed=True)
                    yield peer, sign.value

    def _record(self, probe: Probe, observation: Observation, now: float) -> SignHistory:
        sign = observation.sign
        histories = self._histories.setdefault(probe, {})
        if (history := histories.get(sign)) is None:
            is_stored = bool(self._stored.get(_stored_key(probe, sign)))
            history = histories[sign] = SignHistory(counted_at=now, is_stored=is_stored)
            if observation.is_shown and (is_stored or not sign.needs_change):
                history.shown_since = -NEVER
                self._has_initial_signs = True
        request = probe.sends_query, probe.follows_redirect
        started_at = observation.started_at
        if started_at is None:
            started_at = probe.check.started_at
        history.record(observation, request, started_at, now)
        return history

    def _store(self, probe: Probe, history: SignHistory, sign: Sign, *, has_failed: bool) -> None:
        if history.is_stored != has_failed:
            history.is_stored = self._stored[_stored_key(probe, sign)] = has_failed

    def _has_better_peer(self, probe: Probe, sign: Sign) -> bool:
        if sign is Sign.EXPIRED_CERTIFICATE and self._is_proxied(probe.monitor):
            return False
        shown_since = self._histories[probe][sign].shown_since
        for peer in self._peers_of(probe):
            history = self._histories.get(peer, {}).get(sign)
            if history is None or history.absent_at is None or peer.vote.reported_value != UP:
                continue
            if history.absent_at >= shown_since and (probe.is_ipv6 or not peer.is_ipv6):
                return True
        return False

    def _outlasts_peers(self, probe: Probe, sign: Sign) -> bool:
        """Return whether a stored failure continues although no other server does better.

        It does while another server has no result. A replaced response also does while no other
        server passes, and one may yet return without the sign.
        """
        peers = list(self._peers_of(probe))
        if not sign.needs_change:
            return not all(peer.has_result for peer in peers)
        histories = (self._histories.get(peer, {}).get(sign) for peer in peers)
        return all(peer.vote.reported_value != UP for peer in peers) and any(
            history is None or not history.is_stored for history in histories
        )

    def _peers_of(self, probe: Probe) -> Iterator[Probe]:
        if self._groups is None:
            self._groups = group_pairs((key, p) for p in self._probes for key in self._keys_of(p))
        for key in self._keys_of(probe):
            yield from (p for p in self._groups[key] if p.monitor.host != probe.monitor.host)

    def _keys_of(self, probe: Probe) -> list[Hashable]:
        """Return a key for each name of a check, which the same check on other servers shares."""
        monitor = probe.monitor
        if monitor.kind == "website":
            return [url_on_any_server(monitor)]
        if monitor.other_host and monitor.protocol in HTTP_PROTOCOLS:
            return [(monitor.other_host, monitor.port, monitor.path)]
        names = self._monitors.names_of(probe.index) if monitor.service else ()
        return [(name, monitor.service) for name in names]


def _stored_key(probe: Probe, sign: Sign) -> str:
    return f"{website_key(probe.monitor)} has failed by {sign.name} {probe.monitor.generation}"
