"""Runs a CNAME's check on single servers, to compare a drained or cleared one with the others.

The agents' votes cannot do that: they check only the addresses that a target publishes, and any
one of them passes the check. These results come from the leader alone, so only a difference
between servers fails a command.

The checks follow any chain of CNAMEs, and have `_ROUND_S` in total. ``clear --wait`` extends that
to 1.5 times the longest check timeout, or to a quarter of its remaining time, whichever is longest.

Standby targets are skipped, and so are checks whose URL has another host than the target. If a
check passes nowhere, or has no result in time, the reply names the CNAME, and the command succeeds.
"""

from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from enum import Enum, auto
from functools import partial

import trio

from dnslb.api.text import join_limited
from dnslb.daemon.commands.routes.cname_sites import CnameSite, SiteCheck
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.checks.monitor import Monitor
from dnslb.model.cname import is_cname_target
from dnslb.net.clock import mono_s

type RunCheck = Callable[[Monitor, Collection[str]], Awaitable[tuple[bool | None, object]]]
"""Runs one check for the given published names. Its first result is None if it is inconclusive."""
_ROUND_S = 10.0
"""The time for checking all websites once. A clear may get longer."""
_CLEAR_ROUND_TIMEOUTS = 1.5
"""A clear's round lets a check time out on the cleared server, and then pass on another one."""
_CLEAR_ROUND_SHARE = 0.25
"""The share of its remaining time that a clear's round may take. The name servers need the rest."""
_PARALLEL_SITES_MAX = 8
_NAMES_SHOWN_MAX = 3


class Finding(Enum):
    """The effect of a drain or clear on the website of a CNAME."""

    WORKS = auto()
    HARMED = auto()  # it works only on the drained server, or fails only on the cleared one
    WORKS_NOWHERE = auto()
    UNCHECKED = auto()


type Findings = Mapping[CnameSite, Finding]


def list_names(findings: Findings, *wanted: Finding) -> str:
    """List the CNAMEs with one of the ``wanted`` findings; "" if there are none."""
    names = {site.name for site, finding in findings.items() if finding in wanted}
    return join_limited(sorted(names), _NAMES_SHOWN_MAX) if names else ""


class CnameSiteChecks:
    """Judges sites by checks from this instance, in one round that ends by a deadline."""

    def __init__(self, run_check: RunCheck) -> None:
        self._run_check = run_check

    async def judge_drained(self, sites: Sequence[CnameSite], deadline_mono: float) -> Findings:
        """Find out whether each site works without its address."""
        judge = partial(self._judge_drained, working=set())
        return await _judge_all(sites, judge, deadline_mono, _ROUND_S)

    async def judge_cleared(self, sites: Sequence[CnameSite], deadline_mono: float) -> Findings:
        """Find out whether each site works on its address."""
        round_s = max(
            _ROUND_S,
            _CLEAR_ROUND_TIMEOUTS * max(map(_time_limit_s, sites), default=0.0),
            _CLEAR_ROUND_SHARE * (deadline_mono - mono_s()),
        )
        return await _judge_all(sites, self._judge_cleared, deadline_mono, round_s)

    async def _judge_drained(self, site: CnameSite, working: set[Hashable]) -> Finding:
        """Judge one site. ``working`` has the round's passes, which drained addresses share."""
        remaining = site.other_addresses
        if rtype_of(site.address) == "A":  # Many clients have no IPv6.
            remaining = _others_of_same_family(site) or remaining
        if (site.checks, remaining) in working:
            await trio.lowlevel.checkpoint()
            return Finding.WORKS
        if await self._passes_on_any(site, remaining):
            working.add((site.checks, remaining))
            return Finding.WORKS
        works_on_drained = await self._passes_on_any(site, [site.address])
        # One lost request must not stop a deploy.
        passes = await self._passes_on_any(site, remaining)
        if passes is None:
            return Finding.UNCHECKED
        if passes:
            return Finding.WORKS
        return Finding.HARMED if works_on_drained else Finding.WORKS_NOWHERE

    async def _judge_cleared(self, site: CnameSite) -> Finding:
        """Check the address only once, because the caller retries a harmed website."""
        passes = await self._passes_on_any(site, [site.address])
        if passes is None:
            return Finding.UNCHECKED
        if passes:
            return Finding.WORKS
        # This instance may be unable to reach one family.
        works_elsewhere = await self._passes_on_any(site, _others_of_same_family(site))
        return Finding.HARMED if works_elsewhere else Finding.WORKS_NOWHERE

    async def _passes_on_any(self, site: CnameSite, addresses: Iterable[str]) -> bool | None:
        """Return None if no address has a conclusive result."""
        result = None
        for address in addresses:
            results = [await self._check(check, address) for check in site.checks]
            if all(results):
                return True
            if False in results:
                result = False
        return result

    async def _check(self, check: SiteCheck, address: str) -> bool | None:
        monitor, names = check
        assert monitor.cname is not None
        cname = replace(monitor.cname, target=address) if is_cname_target(address) else None
        is_healthy, _ = await self._run_check(replace(monitor, host=address, cname=cname), names)
        return is_healthy


def _time_limit_s(site: CnameSite) -> float:
    """Return how long a website's checks can take on one address."""
    return sum(check.monitor.time_limit_s for check in site.checks)


def _others_of_same_family(site: CnameSite) -> tuple[str, ...]:
    return tuple(a for a in site.other_addresses if rtype_of(a) == rtype_of(site.address))


async def _judge_all(
    sites: Sequence[CnameSite],
    judge: Callable[[CnameSite], Awaitable[Finding]],
    deadline_mono: float,
    round_s: float,
) -> Findings:
    findings = dict.fromkeys(sites, Finding.UNCHECKED)
    if not findings:
        return findings
    # The time may not suffice for all, so known outages come first.
    queue = iter(sorted(findings, key=lambda site: not site.is_voted_down))

    async def work() -> None:
        for site in queue:
            findings[site] = await judge(site)

    with trio.move_on_at(deadline_mono), trio.move_on_after(round_s):
        async with trio.open_nursery() as nursery:
            for _ in range(min(len(findings), _PARALLEL_SITES_MAX)):
                nursery.start_soon(work)
    return findings
