"""Tells incidents which websites have passed or failed on a server since some time. No I/O.

A website that is up may have passed a second or an hour ago, so the agents report their passes
during an outage. Go agents cannot. If no agent that can agrees with the majority, a check is
assumed to pass once per interval for as long as it is up.

As evidence that most websites fail, an address is then assumed to get at least one check per
second, and each that has found no failure counts as a pass.

With Go agents alone, a name can therefore join a page although it has passed since, provided that
it fails again within its check interval plus 20 s.
"""

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cached_property
from typing import NamedTuple

from dnslb.api.server_names import server_labels
from dnslb.api.text import join_words, plural
from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.auto_checks.rates import (
    FULL_RATE_NAMES_MAX,
    INFREQUENT_PAGE_S,
    OUTAGE_COUNT,
    PAGE_S,
    SAMPLE_COUNT,
    first_checks_per_s,
)
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor
from dnslb.model.current_time import Now
from dnslb.model.views.status import LoadBalancerView

CONFIRM_S = 20.0
"""The time from a check's first failure until the majority's state and its alert follow."""
_CHECKS_PER_S = FULL_RATE_NAMES_MAX / PAGE_S
"""The regular rate of an agent's website checks of one address."""
_SERVERS_SHOWN_MAX = 3


class ReportedResult(NamedTuple):
    """The results of one check, as seen by the agents that report their passes."""

    passed_mono: float
    """When its last reported pass started; minus infinity if there is none."""
    not_up_since_mono: float
    """When the last of these agents' votes changed to down or unknown; infinity if one is up."""


_NO_RESULT = ReportedResult(-math.inf, -math.inf)


class WebsiteResults:
    """Answers questions about the ``views`` of one status."""

    def __init__(
        self,
        views: Mapping[str, LoadBalancerView],
        server_by_address: Mapping[str, str],
        get_result: Callable[[Monitor], ReportedResult] = lambda monitor: _NO_RESULT,
    ) -> None:
        self._views = views
        self._server_by_address = server_by_address
        self._get_result = get_result

    def describe_servers(self, addresses: Iterable[str]) -> str:
        labels = server_labels(addresses, self._server_by_address, with_addresses="if-partial")
        if (omitted_count := len(labels) - _SERVERS_SHOWN_MAX) > 0:
            labels[_SERVERS_SHOWN_MAX:] = [plural(omitted_count, "other server")]
        return join_words(labels)

    def in_maintenance(self, name: str) -> LoadBalancerView | None:
        """Return a name's view if it is in maintenance."""
        view = self._views.get(name)
        return view if view is not None and view.maintenance else None

    @cached_property
    def planned_outages(self) -> frozenset[str]:
        """The names that are down during their maintenance."""
        return frozenset(v.name for v in self._views.values() if v.maintenance and v.has_outage)

    def interval_s(self, name: str) -> float:
        """Return the longest time between two regular runs of a name's checks."""
        endpoints = self._views[name].config.endpoints if name in self._views else ()
        return max((self._interval_s(e.monitor, e.address) for e in endpoints), default=0.0)

    # --------------------------------------------------------------------------------------- passes

    def has_passed(
        self, name: str, addresses: Collection[str], since_mono: float, now: Now
    ) -> bool:
        """Return whether a name that has just failed on ``addresses`` had passed on one of them."""
        if (view := self._views.get(name)) is None:
            return True
        failed = addresses or view.addresses
        return any(self._passed_mono(view, address, now) > since_mono for address in failed)

    def passed_names(self, addresses: Iterable[str], since_mono: float, now: Now) -> set[str]:
        """Return the names that have passed on one of ``addresses``."""
        names = set()
        for address in addresses:
            for view in self._views_by_address.get(address, ()):
                if _is_up(view, address):
                    passed_mono = self._passed_mono(view, address, now)
                else:
                    passed_mono = self._reported_pass_mono(view, address)
                if passed_mono > since_mono:
                    names.add(view.name)
        return names

    def _passed_mono(self, view: LoadBalancerView, address: str, now: Now) -> float:
        """Return since when all checks of an address have passed, if it was up until just now."""
        times = []
        for monitor in _checks(view, address):
            result = self._get_result(monitor)
            assumed_mono = now.mono - CONFIRM_S - self._interval_s(monitor, address)
            times.append(
                result.passed_mono
                if _agrees(result, now)
                else max(result.passed_mono, assumed_mono)
            )
        return min(times, default=math.inf)

    def _reported_pass_mono(self, view: LoadBalancerView, address: str) -> float:
        return min(self._get_result(monitor).passed_mono for monitor in _checks(view, address))

    def _interval_s(self, monitor: Monitor, address: str) -> float:
        """Return a check's interval. The default one grows with the websites on its address."""
        if monitor.interval_s == PAGE_S and is_website_check(monitor):
            return max(PAGE_S, len(self._views_by_address[address]) / _CHECKS_PER_S)
        return monitor.interval_s

    # ------------------------------------------------------------------------------------- failures

    def count_not_up(self, addresses: Iterable[str]) -> int:
        """Return the number of names that are down or unknown on one of ``addresses``."""
        views = ((view, a) for a in addresses for view in self._views_by_address.get(a, ()))
        return len({view.name for view, address in views if not _is_up(view, address)})

    def has_unchecked(self, address: str, since_wall: float, now: Now) -> bool:
        """Return whether a rarely checked name has neither failed nor passed on an address."""
        since_mono = now.mono - (now.wall - since_wall)
        return any(
            address not in view.down_since
            and self.interval_s(view.name) >= INFREQUENT_PAGE_S
            and self._passed_mono(view, address, now) <= since_mono
            for view in self._views_by_address.get(address, ())
        )

    def count_down(self, address: str) -> int:
        """Return the number of names that are down on an address."""
        return sum(address in view.down_since for view in self._views_by_address.get(address, ()))

    def lost_addresses(self, addresses: Iterable[str]) -> set[str]:
        """Return those of ``addresses`` that are down in more than half of their names."""
        by_address = self._views_by_address
        return {a for a in addresses if 2 * self.count_down(a) > len(by_address.get(a, ()))}

    def are_most_failing(self, address: str, since_wall: float, now: Now) -> bool:
        """Return whether most websites fail on an address: of all, or of those checked since."""
        websites = self._websites(address)
        failed_walls = [view.down_since[address] for view in websites if address in view.down_since]
        if _is_most(len(failed_walls), len(websites)):
            return True
        failed_count = sum(wall >= since_wall for wall in failed_walls)
        passed_count = self._count_passes(address, failed_count, now.wall - since_wall, now)
        return _is_most(failed_count, failed_count + passed_count)

    def _count_passes(self, address: str, failed_count: int, elapsed_s: float, now: Now) -> float:
        """Return how many websites have passed on an address, while ``failed_count`` have failed.

        If the reports cannot tell, every check that has found no failure was a pass.
        """
        websites = self._websites(address)
        up = [view for view in websites if _is_up(view, address)]
        checks = (monitor for view in up for monitor in _checks(view, address))
        if all(_agrees(self._get_result(monitor), now) for monitor in checks):
            return sum(
                self._reported_pass_mono(view, address) > now.mono - elapsed_s for view in up
            )
        checks_per_s = max(sum(1 / self.interval_s(view.name) for view in websites), _CHECKS_PER_S)
        if any(view.lacks_website_results for view in websites):
            checks_per_s = max(checks_per_s, first_checks_per_s(len(websites)))
        return min(max(elapsed_s * checks_per_s - failed_count, 0), len(up))

    def _websites(self, address: str) -> list[LoadBalancerView]:
        return [
            view
            for view in self._views_by_address.get(address, ())
            if any(monitor.protocol in HTTP_PORTS for monitor in _checks(view, address))
        ]

    @cached_property
    def _views_by_address(self) -> Mapping[str, Collection[LoadBalancerView]]:
        views_by_address: dict[str, list[LoadBalancerView]] = {}
        for view in self._views.values():
            for address in view.addresses:
                views_by_address.setdefault(address, []).append(view)
        return views_by_address


NO_RESULTS = WebsiteResults({}, {})


def _checks(view: LoadBalancerView, address: str) -> list[Monitor]:
    return [endpoint.monitor for endpoint in view.config.endpoints if endpoint.address == address]


def _is_up(view: LoadBalancerView, address: str) -> bool:
    return address in view.healthy and address not in view.down_since


def _agrees(result: ReportedResult, now: Now) -> bool:
    """Return whether a reporting agent votes a check up, or is only just ahead of the majority."""
    return now.mono - result.not_up_since_mono <= CONFIRM_S


def _is_most(failed_count: int, checked_count: float) -> bool:
    return failed_count * SAMPLE_COUNT >= OUTAGE_COUNT * max(checked_count, SAMPLE_COUNT)
