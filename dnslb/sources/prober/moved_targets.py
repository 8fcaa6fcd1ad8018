"""Finds out whether the target of a website's redirect has moved to other servers.

A check follows a redirect to ``www`` on the same server, and never queries DNS. If that fails and
no server of the name returns the page, the agent looks ``www`` up. If it resolves elsewhere, the
failures get the cause ``moved``, on which `dnslb.decide.moved_redirect` acts.

The target has moved if it shares no address with the name's configured addresses, nor with those to
which the name itself resolves. A lookup that fails, or returns no address, proves nothing.

The lookup uses the resolvers in ``/etc/resolv.conf``.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import urlsplit

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.net.clock import mono_s
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult
from dnslb.sources.prober.scheduling.probe import Probe
from dnslb.sources.prober.scheduling.redirect_trials import is_redirect_status

LOOKUP_GAP_S = 10.0
LOOKUP_GAP_S_MAX = 300.0
_LOOKUP_GAP_SHARE = 0.25
"""A lookup is repeated after this share of the failure's duration, within those bounds.

The resolver may return the former addresses until their TTL expires.
"""

type FindAddresses = Callable[[str], Awaitable[LookupResult[str]]]


class _Redirect(NamedTuple):
    """A website's redirect to another host name."""

    host: str
    target_host: str
    addresses: frozenset[str]
    """The addresses on which the website is checked."""


@dataclass(slots=True)
class _Lookup:
    """The state of the lookups for one redirect that keeps failing."""

    failing_since: float
    due_at: float
    has_moved: bool = False


class MovedTargets:
    """Looks up the targets of failing redirects, one at a time, and marks their failures."""

    def __init__(self, find_addresses: FindAddresses) -> None:
        self._find_addresses = find_addresses
        self._lookups: dict[_Redirect, _Lookup] = {}
        self._has_due_lookup = trio.Event()

    def mark(
        self,
        reasons: dict[int, Reason],
        monitors: tuple[Monitor, ...],
        probes: Mapping[Monitor, Probe],
    ) -> dict[int, Reason]:
        """Return a report's reasons with the cause ``moved``, and start any due lookups."""
        now = mono_s()
        earlier_lookups, self._lookups = self._lookups, {}
        marked = {}
        for index, reason in reasons.items():
            if not (reason.is_at_www_twin and _fails_everywhere(probe := probes[monitors[index]])):
                continue
            redirect = _redirect_of(probe, reason)
            lookup = earlier_lookups.setdefault(redirect, _Lookup(now, now))
            self._lookups[redirect] = lookup
            if lookup.due_at <= now:
                self._has_due_lookup.set()
            if lookup.has_moved:
                marked[index] = reason._replace(cause="moved")
        return reasons | marked if marked else reasons

    async def run(self, request_report: Callable[[], None]) -> None:
        while True:
            await self._has_due_lookup.wait()
            self._has_due_lookup = trio.Event()
            for redirect, lookup in list(self._lookups.items()):
                if redirect not in self._lookups or mono_s() < lookup.due_at:
                    continue
                lookup.has_moved = await self._has_moved(redirect)
                now = mono_s()
                gap_s = _LOOKUP_GAP_SHARE * (now - lookup.failing_since)
                lookup.due_at = now + min(max(gap_s, LOOKUP_GAP_S), LOOKUP_GAP_S_MAX)
                if lookup.has_moved:
                    request_report()

    async def _has_moved(self, redirect: _Redirect) -> bool:
        """Return whether the target has addresses, and shares none with the website."""
        target_addresses = await self._addresses_of(redirect.target_host)
        if not target_addresses or not redirect.addresses.isdisjoint(target_addresses):
            return False
        # With split-horizon DNS or a CDN, both names resolve to addresses that are not checked.
        own_addresses = await self._addresses_of(redirect.host)
        return bool(own_addresses) and set(own_addresses).isdisjoint(target_addresses)

    async def _addresses_of(self, host: str) -> Collection[str]:
        """Return all addresses of a host; none unless the whole lookup succeeds."""
        try:
            result = await self._find_addresses(host)
        except LookupFailed:
            return ()  # The check then goes on failing, which the operator is alerted to.
        return () if result.failed_rtype else result.records


def _fails_everywhere(probe: Probe) -> bool:
    """Return whether a detected check is down, and no server returns the page behind it."""
    monitor = probe.monitor
    if monitor.kind != "website" or monitor.usual_statuses is None or probe.vote.value != DOWN:
        return False
    others = (*probe.siblings, *probe.other_family)
    return not any(p.vote.value == UP and not is_redirect_status(p.status) for p in others)


def _redirect_of(probe: Probe, reason: Reason) -> _Redirect:
    addresses = frozenset(other.monitor.host for other in (*probe.siblings, *probe.other_family))
    target_host = urlsplit(reason.leads_to).hostname or ""
    host = urlsplit(f"//{probe.monitor.host_header}").hostname or ""
    return _Redirect(host, target_host, addresses)
