"""Decides which website may try the parameter of `website_query` next.

A refusal stops the trials of its address, so the websites that are likely to be refused go last,
such as those that have been refused before. So do the redirect trials (`checks.md` 6.17).

A jail counts by machine, and a machine may have many addresses, usually in one network. At most
`REFUSING_GROUPS_MAX` *groups* of a network may therefore have a recent refusal, or a first trial in
flight. A group is the addresses with the same first name. As its alternatives, they are different
machines, so a website that is refused on all of its servers counts once.

While a network is at that limit, the parameter is not tried on its other addresses either. If the
address that reached the limit had admitted the parameter before, all websites in the network lose
it, except those that are down.
"""

from collections.abc import Iterable, Sequence
from http import HTTPStatus
from ipaddress import ip_address, ip_network

from dnslb.model.grouping import group_by
from dnslb.sources.prober.refusals import RefusalLedger
from dnslb.sources.prober.scheduling.probe import IN_FLIGHT, NEVER, Probe
from dnslb.sources.prober.scheduling.website_query import RISK_REFUSED_HERE, WebsiteQuery

REFUSING_GROUPS_MAX = 3
"""The stock jails that count a 401 or 403 ban at the fifth."""
_FIRST_TRIAL_S = 2.0
"""How long the first trial of an address holds back the others. A refusal takes no longer."""


class QueryTrials:
    """The trials of the parameter on one address."""

    def __init__(self, host: str, refusals: RefusalLedger) -> None:
        self.network = _network_of(host)
        self.in_network: Sequence[QueryTrials] = (self,)
        """The trials of each address in that network, including this one."""
        self.has_admitted_any = False
        self._host = host
        self._refusals = refusals
        self._probes: Sequence[Probe] = ()
        self._group = host
        self._first_trial: Probe | None = None
        self._first_trial_until = -NEVER

    def set_probes(self, probes: Sequence[Probe]) -> None:
        self._probes = probes
        self._group = min((probe.monitor.host_header or "" for probe in probes), default=self._host)

    def begin(self, probe: Probe, query: WebsiteQuery, now: float) -> bool:
        """Return whether a website that is not admitted may send the parameter now."""
        if not self._refusals.allows_trials(self._host, now):
            return False
        if self._is_network_at_limit(now) or self._must_yield(query, now):
            return False
        if self.has_admitted_any:
            return True
        if not self._refusals.begin_trial(self._host, now, _FIRST_TRIAL_S):
            return False
        self._first_trial = probe
        self._first_trial_until = now + _FIRST_TRIAL_S
        return True

    def end(self, probe: Probe, now: float) -> None:
        """Record the end of any check."""
        if probe is self._first_trial:
            self._first_trial = None
            self._first_trial_until = -NEVER
            self._refusals.end_trial(self._host, now, was_refused=False)

    def record_new_rule(self, probe: Probe, now: float) -> None:
        """Make the parameter a trial again wherever the refusal of an admitted one may recur."""
        is_widespread = len(self._other_groups(now)) + 1 >= REFUSING_GROUPS_MAX
        for trials in self.in_network if is_widespread else (self,):
            for neighbour in trials._probes:
                if neighbour.query is not None:
                    neighbour.query.revoke_admission()
        for other in (*probe.siblings, *probe.other_family):
            _postpone(other, now)

    def is_awaited(self, now: float) -> bool:
        """Return whether a website that this address has not refused awaits its trial."""
        return any(
            _awaits_trial(probe, now, risk_below=RISK_REFUSED_HERE) for probe in self._probes
        )

    def _must_yield(self, query: WebsiteQuery, now: float) -> bool:
        """Return whether a website that is less likely to be refused still awaits its trial."""
        if not (risk := query.refusal_risk):
            return False
        return any(
            _awaits_trial(probe, now, risk_below=risk)
            for trials in (self.in_network if query.is_refused else (self,))
            for probe in trials._probes
        )

    def _is_network_at_limit(self, now: float) -> bool:
        return len(self._other_groups(now)) >= REFUSING_GROUPS_MAX

    def _other_groups(self, now: float) -> set[str]:
        """Return the network's other groups that have refused a trial, or may be about to."""
        return {
            trials._group
            for trials in self.in_network
            if now < trials._first_trial_until
            or self._refusals.has_recent_refusal(trials._host, now)
        } - {self._group}


def link_networks(all_trials: Iterable[QueryTrials]) -> None:
    for in_network in group_by(all_trials, lambda trials: trials.network).values():
        for trials in in_network:
            trials.in_network = in_network


def _network_of(host: str) -> str:
    try:
        address = ip_address(host)
    except ValueError:
        return host  # A host name.
    return str(ip_network((address.packed, 24 if address.version == 4 else 64), strict=False))


def _postpone(probe: Probe, now: float) -> None:
    """Make the parameter a later trial for a website whose name another server has begun to refuse.

    Its refusal then costs its neighbours nothing. A rule for all websites meets one of them first.
    """
    query = probe.query
    if query is None or not query.is_admitted or query.is_failing:
        return
    if probe.state in IN_FLIGHT or query.doubt is not None:
        return  # It may have been refused already, which has to count as a new rule.
    query.revoke_admission()
    query.omitted_until = max(query.omitted_until, now + 2 * probe.monitor.interval_s)


def _awaits_trial(probe: Probe, now: float, *, risk_below: int) -> bool:
    """Return whether a website is not admitted, and its next check could change that."""
    query = probe.query
    if query is None or query.is_admitted or query.refusal_risk >= risk_below:
        return False
    if query.is_plain_failing or now < query.omitted_until or probe.vote.is_out:
        return False
    if not probe.may_send_query:
        return False
    if probe.redirect is not None and probe.redirect.is_following:
        return False
    website = probe.website
    if website is not None and website.is_rejected and website.has_outlasted_patience(now):
        return False
    return probe.status != HTTPStatus.TOO_MANY_REQUESTS
