"""Keeps ``clear`` from publishing a server on check results that predate its maintenance.

A server may host thousands of names, so a sample of them stands for the rest. The rest are checked
once the drain has ended (`dnslb.daemon.commands.unchecked`).

The leader runs the checks of a sample itself, and asks its standalone agents to run them too
(`drains.md` 8.5). The other members check a website once they learn that it has failed. A name that
has passed is left out of later samples, until all have had their turn. If a sample still waits for
its turns after half of the time, as many results from other names replace it. Once the override has
ended, all agents check the server again.

As always, the majority decides (`drains.md` 8.6). The leader waits up to 5 s for it to confirm a
failure, plus the time that the leader's own checks took. Until ``down-after`` has passed, a failed
address counts as one that would return to DNS.

A plain ``clear`` has 6 s for its samples, and ``clear --wait`` has 80% of ``--timeout``. With
auto-detected checks, that allows five names in a sample, or `SAMPLE_SIZE` with ``--wait``. A
``--timeout`` below 30 s allows fewer, such as seven for 10 s.

A leader that cannot run a check waits for an agent to report a pass, or for a down vote
(`drains.md` 8.7). With an interval of up to 1 s, the votes are recent enough without that.
Otherwise it waits for up to 5 s after the last check of the sample can have had its turn, and
misses a failure that takes longer to show. ``clear --wait`` also allows the time that a hang needs
to become a vote, which is one timeout for every two failures that ``fall`` requires. In all, it
waits for at most 40% of ``--timeout``.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from typing import NamedTuple

import trio

from dnslb.api.text import join_limited, plural
from dnslb.daemon.commands.routes.affected_records import is_in_lb_scope
from dnslb.daemon.commands.unchecked.vote_delays import (
    FRESH_INTERVAL_S,
    VOTES_WAIT_S,
    hang_detection_s,
)
from dnslb.daemon.commands.unchecked.withheld_names import is_rare_website_check
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.model.balancers.auto_checks.rates import WEBSITE_REQUESTS_PER_S, needs_turns
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import Command
from dnslb.model.views.status import ControllerStatus, EndpointView
from dnslb.model.votes.health import DOWN, UNKNOWN
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable

SAMPLE_SIZE = 20
FAILED_SHARE_MAX = 0.1
REFRESH_S_MAX = 5.0
"""The longest wait for the checks of endpoints that are down, and may have recovered."""
REPORT_WAIT_S = 0.1
"""The time allowed for those results to reach the status, and for other agents to report."""
SAMPLE_GAP_S = 0.5

type CheckMonitors = Callable[[Sequence[Monitor], float], Awaitable[Mapping[Monitor, int]]]
"""Has the agents check monitors, and returns this instance's own votes, if it has any.

The votes rest on checks that started after the given monotonic time.
"""
type FindRejected = Callable[[Iterable[Monitor]], set[Monitor]]
"""Returns the monitors whose 403, 429 or 503 this instance does not count as a failure yet."""


class _Target(NamedTuple):
    """An address that the command selects, in one name."""

    name: str
    address: str
    monitors: tuple[Monitor, ...]
    is_auto_detected: bool

    @classmethod
    def of(cls, name: str, views: Sequence[EndpointView]) -> _Target:
        """Build the target from the name's endpoints that have the address."""
        monitors = tuple(monitor for view in views for monitor in view.monitors)
        return cls(
            name, views[0].endpoint.address, monitors, any(view.request_url for view in views)
        )

    @property
    def key(self) -> tuple[str, str]:
        return self.name, self.address


class ClearEvidence:
    """Checks the endpoints of one ``clear``; the samples may take ``limit_s``."""

    def __init__(
        self,
        status: Watchable[ControllerStatus],
        clock: Clock,
        check_monitors: CheckMonitors,
        passes: ReportedPasses,
        command: Command,
        limit_s: float,
    ) -> None:
        self._status = status
        self._clock = clock
        self._check_monitors = check_monitors
        self._passes = passes
        self._command = command
        self._limit_s = limit_s
        self.since_mono = clock.now().mono
        """When the latest sample began. Earlier passes say nothing about the server now."""
        self._targets: list[_Target] = []
        self.returning: list[tuple[str, str]] = []
        """The names and addresses that the clear would publish, at once or when they recover."""

    async def find_problem(self, selector: str) -> str | None:
        """Sample the names that the addresses would return to, until a sample passes.

        Returns None then, or when no such name remains. At the time limit, returns the problem.
        """
        problem = f"its checks did not finish within {round(self._limit_s, 1):g} s"
        with trio.move_on_after(self._limit_s):
            targets = self._targets = await self._select(selector)
            # A name that fails during the refresh must still count against the first sample.
            returning = set(await self._returning(targets))
            refreshed = await self._refresh(targets)
            returning.update(await self._returning(targets))
            candidates = [target for target in targets if target in returning]
            while sample := _sample_each_address(candidates, self._limit_s, refreshed):
                sample = await self._check_sample(sample, candidates)
                failures = self._describe_failures(sample)
                if not failures:
                    break
                # Names that are known to pass would make the next sample look better.
                passed = set(filter(self._is_up, sample))
                candidates = await self._returning(t for t in candidates if t not in passed)
                # Once all have had their turn, they must pass again: the failures may be random.
                candidates = candidates or await self._returning(targets)
                if not candidates:
                    break
                problem = join_limited(failures)
                await trio.sleep(SAMPLE_GAP_S)
                self.since_mono = self._clock.now().mono
                refreshed = set()
            self.returning = [t.key for t in targets if self._is_expected_back(t)]
            return None
        return problem

    def unchecked_websites(self) -> list[tuple[str, str]]:
        """Return the selected names and addresses whose rare website check has yet to pass."""
        websites = (t for t in self._targets if any(map(is_rare_website_check, t.monitors)))
        return [target.key for target in websites if not self._has_passed(target)]

    def _is_down(self, target: _Target) -> bool:
        lb_view = self._status.value.loadbalancers.get(target.name)
        return lb_view is not None and target.address in lb_view.failing_since

    async def _select(self, selector: str) -> list[_Target]:
        targets = []
        for name, lb_view in list(self._status.value.loadbalancers.items()):
            if not is_in_lb_scope(name, self._command.lb):
                continue
            selected = {v.endpoint.address for v in lb_view.endpoints if _matches(v, selector)}
            for address in sorted(selected):
                views = [view for view in lb_view.endpoints if view.endpoint.address == address]
                targets.append(_Target.of(name, views))
            # Let other tasks run, since there may be thousands of load balancers.
            await trio.lowlevel.checkpoint()
        return targets

    async def _refresh(self, targets: Sequence[_Target]) -> set[_Target]:
        """Check the targets whatever their health, so that those that have recovered count.

        Of the websites, this checks and returns a sample, in which the failed ones go first.
        """
        explicit_targets = [target for target in targets if not target.is_auto_detected]
        websites = (target for target in targets if target.is_auto_detected)
        sample = _sample_each_address(websites, self._limit_s)
        sample.sort(key=self._is_down, reverse=True)
        monitors = _monitors_of(explicit_targets + sample)
        timeout_s = max((monitor.timeout_s for monitor in monitors), default=0.0)
        with trio.move_on_after(min(timeout_s, REFRESH_S_MAX, self._limit_s / 2)):
            await self._check_monitors(monitors, self.since_mono)
        await trio.sleep(REPORT_WAIT_S)
        return set(sample)

    async def _returning(self, targets: Iterable[_Target]) -> list[_Target]:
        returning_targets = []
        for target in targets:
            if self._would_return(target):
                returning_targets.append(target)
            await trio.lowlevel.checkpoint()
        return returning_targets

    def _would_return(self, target: _Target) -> bool:
        """Return whether only overrides that the command ends keep an address out of a name."""
        if not self._is_held_out(target):
            return False
        # An address that is voted down still counts as healthy until `down-after` has passed.
        return self._is_up(target) or any(view.settles_wall for view in self._views_of(target))

    def _is_expected_back(self, target: _Target) -> bool:
        """Return whether the command frees an address that is up, or may still be starting."""
        if not self._is_held_out(target):
            return False
        if self._is_down(target):
            return not self._status.value.loadbalancers[target.name].may_have_replicas
        return self._is_up(target)

    def _is_held_out(self, target: _Target) -> bool:
        """Return whether an unpublished address has overrides, all of which the command ends."""
        operator = self._status.value.operator
        stack = [*operator.stacks.get((target.name, target.address), ())]
        for view in self._views_of(target):
            if view.override and view.override.site:
                stack += operator.stack_of(view.override.key)
        if any(map(self._command.keeps, stack)):
            return False
        return any(view.override and not view.published for view in self._views_of(target))

    def _is_up(self, target: _Target) -> bool:
        """Return whether all checks of one priority are voted up; priorities count separately."""
        groups = group_by(self._views_of(target), lambda view: view.endpoint.priority).values()
        return any(all(view.verdict.state == "up" for view in views) for views in groups)

    def _views_of(self, target: _Target) -> list[EndpointView]:
        lb_view = self._status.value.loadbalancers.get(target.name)
        views = lb_view.endpoints if lb_view else ()
        return [view for view in views if view.endpoint.address == target.address]

    async def _check_sample(
        self, sample: list[_Target], candidates: Sequence[_Target]
    ) -> list[_Target]:
        """Check a sample, and return the targets by whose votes the addresses are to be judged.

        The sample may be stuck behind a long queue of other checks, as after a restart. Once half
        of the time limit has passed, as many results from any of the ``candidates`` replace it.
        """

        async def use_other_results() -> None:
            nonlocal sample
            sizes = Counter(target.address for target in sample)
            # The refresh before the first sample may already have used up that time.
            elapsed_s = self._clock.now().mono - self.since_mono
            await trio.sleep(max(self._limit_s / 2 - elapsed_s, 0.0))
            while True:
                checked = [t for t in candidates if self._has_passed(t) or not self._is_up(t)]
                if sizes <= Counter(target.address for target in checked):
                    sample = checked
                    nursery.cancel_scope.cancel()
                await trio.sleep(SAMPLE_GAP_S)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(use_other_results)
            await self._wait_for_votes(sample)
            nursery.cancel_scope.cancel()
        return sample

    def _has_passed(self, target: _Target) -> bool:
        return all(self._passes.has_passed_since(m, self.since_mono) for m in target.monitors)

    async def _wait_for_votes(self, sample: Sequence[_Target]) -> None:
        """Check a sample, and give the majority time to vote down what did not pass here.

        With ``--wait``, that includes the timeouts of checks that only other agents run.
        """
        monitors = _monitors_of(sample)
        own_votes = await self._check_monitors(monitors, self.since_mono)
        failed = {monitor for monitor, vote in own_votes.items() if vote == DOWN}
        unchecked = {
            monitor
            for monitor in monitors
            if own_votes.get(monitor, UNKNOWN) == UNKNOWN and monitor.interval_s > FRESH_INTERVAL_S
        }
        hang_s = max(map(hang_detection_s, unchecked), default=0.0) if self._command.wait else 0.0
        wait_s = min(_turns_s(unchecked) + VOTES_WAIT_S + hang_s, self._limit_s / 2)
        if failed:
            # Other members check only once they learn of the failure, and need as long as we did.
            wait_s = max(wait_s, VOTES_WAIT_S + self._clock.now().mono - self.since_mono)

        def is_decided(_: ControllerStatus) -> bool:
            unproven = {
                m for m in unchecked if not self._passes.has_passed_since(m, self.since_mono)
            }
            return not self._counts_on(sample, failed | unproven)

        with trio.move_on_after(wait_s):
            await self._status.wait_value(is_decided)

    def _counts_on(self, sample: Iterable[_Target], monitors: set[Monitor]) -> bool:
        """Return whether an endpoint of the sample is voted up, and has one of ``monitors``."""
        views = (view for target in sample for view in self._views_of(target))
        return any(v.verdict.state == "up" and not monitors.isdisjoint(v.monitors) for v in views)

    def _describe_failures(self, sample: Iterable[_Target]) -> list[str]:
        """Return a clause for each address that has failed in too many names of the sample."""
        clauses = []
        for address, targets in group_by(sample, lambda target: target.address).items():
            failed_names = [target.name for target in targets if not self._is_up(target)]
            if len(failed_names) > FAILED_SHARE_MAX * len(targets):
                clauses.append(
                    f"{address} failed its checks in {len(failed_names)} of "
                    f"{plural(len(targets), 'sampled name')} ({join_limited(failed_names, 2)})"
                )
        return clauses


def _turns_s(monitors: Iterable[Monitor]) -> float:
    """Return how long the last of these checks waits for the request budget of its address."""
    counts = Counter(monitor.host for monitor in monitors if needs_turns(monitor))
    return (max(counts.values(), default=1) - 1) / WEBSITE_REQUESTS_PER_S


def _matches(view: EndpointView, selector: str) -> bool:
    return view.matches_selector(selector) or any(m.url == selector for m in view.monitors)


def _sample_each_address(
    targets: Iterable[_Target], limit_s: float, preferred: Container[_Target] = ()
) -> list[_Target]:
    """Return up to `SAMPLE_SIZE` targets of each address: ``preferred`` and evenly spaced ones.

    Website checks have a request budget, so their sample is no larger than half of ``limit_s``
    allows. The other half is for redirects and retries.
    """
    affordable_size = max(round(limit_s / 2 * WEBSITE_REQUESTS_PER_S), 1)
    sample: list[_Target] = []
    for group in group_by(targets, lambda target: target.address).values():
        size = min(len(group), SAMPLE_SIZE)
        if any(target.is_auto_detected for target in group):
            size = min(size, affordable_size)
        chosen = [target for target in group if target in preferred][:size]
        others = [target for target in group if target not in preferred]
        count = size - len(chosen)
        sample += chosen + [others[i * len(others) // count] for i in range(count)]
    return sample


def _monitors_of(targets: Iterable[_Target]) -> list[Monitor]:
    return list(dict.fromkeys(monitor for target in targets for monitor in target.monitors))
