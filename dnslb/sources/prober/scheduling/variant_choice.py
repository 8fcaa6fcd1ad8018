"""Applies `host_trials` and `whole_body` to the checks that the scheduler starts and ends."""

from collections.abc import Callable

from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.votes.health import UP
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.refusals import RefusalLedger
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.probe import Probe
from dnslb.sources.prober.scheduling.variants.host_trials import HostMemory, HostTrials, Timing
from dnslb.sources.prober.scheduling.variants.whole_body import BodyReads
from dnslb.sources.prober.scheduling.websites import WebsiteValues


class VariantChoice:
    """Chooses the host name of each check, and whether it reads the whole response.

    ``is_query_awaited`` returns whether a website on an address has yet to try the parameter that
    bypasses caches. A refused trial would keep that from it.
    """

    def __init__(
        self,
        stored: WebsiteValues[bool],
        refusals: RefusalLedger,
        is_query_awaited: Callable[[str, float], bool],
    ) -> None:
        self._stored = stored
        self._refusals = refusals
        self._is_query_awaited = is_query_awaited
        self._complete_urls: set[object] = set()

    def choose_host(self, probe: Probe, now: float) -> None:
        """Choose the request of a check that has a `Monitor.other_host`, and starts now."""
        monitor = probe.monitor
        if probe.hosts is None:
            probe.hosts = HostTrials(monitor, HostMemory(monitor, self._stored), self._refusals)
        probe.hosts.monitor = monitor  # Its interval may have changed.
        if probe.vote.value == UP:
            probe.hosts.accept_missing_page(now)
        can_wait = probe.vote.has_passed and not is_website_check(monitor)
        probe.hosts.choose(now, lambda: can_wait and self._is_query_awaited(monitor.host, now))

    def interpret(
        self, probe: Probe, result: CheckResult, now: float, *, was_connected: bool
    ) -> CheckResult | None:
        """Return the result for the vote; None if another check has to show that."""
        if isinstance(result, HttpSuccess) and probe.has_main_response:
            probe.body = probe.body or BodyReads.of(probe.monitor, self._stored)
            result = probe.body.interpret(probe.monitor, result, self._complete_urls, now)
            if probe.body.is_failing and result.healthy:  # This check has not read the end.
                probe.require_check(now)
                return None
        if probe.hosts is None:
            return result
        timing = Timing(probe.check.started_at, now, probe.check.server_s, probe.forced_at)
        evidence = probe.hosts.interpret(result, timing, was_connected=was_connected)
        if evidence is None:
            probe.require_check(now)
        return evidence
