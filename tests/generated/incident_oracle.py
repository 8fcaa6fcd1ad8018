"""Judges incident ids, grouping and repeated messages, by `docs/internals/paging.md`.

It runs only in calm scenarios, without a recurring disturbance or a failing receiver.

- ``silent``: an alert with a new cause gets a page of its own. The causes are the failed servers,
  the overrides and the providers' faults in the simulated world. Further failed servers of a
  page's names belong to that page, which is sent again for its first name that is down.
- ``false-alarm``: a page is not a duplicate, and is sent again only when one of its own names gets
  worse, or first needs an approval. Only the alerts and faults of its own names and providers keep
  it open.

dnslb's own links between alerts are trusted, except for outages, which it groups by time.
`Escalations` follows the warnings.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from tests.generated.alert_oracle import Alert, AlertOracle
from tests.generated.escalations import Escalations
from tests.generated.expectations import SLACK_S
from tests.generated.ground_truth import LONG_AGO, Balancer, LoggedAlert
from tests.generated.grouping import Grouping
from tests.generated.oracle import Oracle, Violation
from tests.generated.pages import (
    BLOCKED,
    FIRST_OUTAGE_WAIT_S,
    OUTAGE,
    PAGE_DEADLINE_S,
    PROVIDER,
    AlertKey,
    LinkedAlert,
    Message,
    Page,
    critical,
    family_of,
    key_of,
    words_of,
)
from tests.generated.recovery_model import RESOLVE_S, RecoveryModel
from tests.generated.scenario import Provider

SITE_FAILURE_S = 60
"""For how long further failures at a site have the same cause, by the manual."""
_CLUSTER_KINDS = ("raft-", "kubernetes", "lease-", "state-", "resigned", "crash-loop")
_ZONELESS_KINDS = (*_CLUSTER_KINDS, "no-quorum-of-agents", "gate-closed", "all-down")
"""The prefixes of the kinds whose end dnslb can see without reading a zone."""

type Cause = tuple[object, ...]
"""Something that is wrong in the ground truth: a server, an override, or a provider's fault."""


@dataclass
class _Incident:
    """What a page may contain, beyond the alerts that it names."""

    keys: set[AlertKey] = field(default_factory=set)
    """The alerts that it names, or that have been seen to follow from its causes."""
    words: set[str] = field(default_factory=set)
    """The words of its messages, and the names that their alerts are about."""
    member_names: set[str] = field(default_factory=set)
    """The load balancers whose alerts it names, or that may have joined it since."""
    providers: set[Provider] = field(default_factory=set)
    """The providers of the names and zones that its messages were about."""
    causes: set[Cause] = field(default_factory=set)
    """What was wrong in the ground truth when it was sent."""
    message_ids: set[str] = field(default_factory=set)
    last_sent_at: float = LONG_AGO
    has_worsened: bool = False
    has_repeated_for_hold: bool = False
    down_names: set[str] = field(default_factory=set)
    """The names in its title that were down, unless they have recovered before its other alerts."""
    is_only_held: bool = False
    """Whether its messages have reported held withdrawals, and nothing else."""
    servers_by_name: dict[str, set[int]] = field(default_factory=dict)
    """The names whose failed servers it covers, with all servers that they had at first."""


class IncidentOracle(Grouping):
    def __init__(
        self,
        oracle: Oracle,
        alert_oracle: AlertOracle,
        model: RecoveryModel,
        open_pages: Collection[Page],
    ) -> None:
        self._truth = oracle.ground_truth
        self._slack_s = SLACK_S + oracle.extra_tolerance_s
        self._alert_oracle = alert_oracle
        self._model = model
        self._open_pages = open_pages
        self._escalations = Escalations(oracle.ground_truth)
        self._incidents: dict[Page, _Incident] = {}
        self._seen_at_by_cause: dict[Cause, float] = {}
        # Since when each name that is down, and that the status only counts, has had no page.
        self._unpaged_since_by_name: dict[str, float] = {}

    # --------------------------------------------------------------------------------------- causes

    def update(self) -> None:
        now = self._truth.now()
        self._seen_at_by_cause |= dict.fromkeys(self._active_causes(), now)
        for page in self._open_pages:
            incident = self._incidents[page]
            if any(kind in ("held-withdrawal", "family-down") for kind, _ in incident.keys):
                incident.down_names = set(
                    filter(self._model.is_certainly_down, incident.down_names)
                )
            if OUTAGE in page.families and now < page.sent_at + SITE_FAILURE_S:
                causes = self._incidents[page].causes
                causes |= self._servers_at_sites_of(causes).intersection(self._active_causes())

    def _servers_at_sites_of(self, causes: set[Cause]) -> set[Cause]:
        balancers = self._truth.balancers_by_name.values()
        entries = [entry for balancer in balancers for entry in balancer.listed_entries]
        sites = {e.site for e in entries if ("server", e.server) in causes} - {""}
        return {("server", entry.server) for entry in entries if entry.site in sites}

    def _active_causes(self) -> Iterator[Cause]:
        truth = self._truth
        for server_id, server in truth.servers.items():
            if server.is_impaired:
                yield "server", server_id
        for balancer in truth.balancers_by_name.values() if truth.overrides_by_target else ():
            yield from (("override", e.value) for e in balancer.listed_entries if e.override_kind)
        for provider, faults in truth.faults_by_provider.items():
            for name, value in vars(faults).items():
                fault_values = value if isinstance(value, set) else {value} - {""}
                yield from (("provider", provider, name, fault) for fault in fault_values)

    def _causes_of(self, linked: LinkedAlert) -> set[Cause]:
        """Return what is wrong with the servers or the providers that an alert is about."""
        copies = self._alert_oracle.copies_of(linked.alert)
        if family_of(linked.root_cause["kind"]) == PROVIDER:
            return _faults_among(self._active_causes(), {copy.provider for copy in copies})
        causes = {("server", e.server) for copy in copies for e in copy.balancer.listed_entries}
        causes.update(cause for copy in copies for cause in self._last_overrides(copy.balancer))
        return causes.intersection(self._active_causes())

    def _last_overrides(self, balancer: Balancer) -> Iterator[Cause]:
        """Yield a name's overrides, except those that left it a server that failed only later."""
        truth = self._truth
        entries = balancer.listed_entries
        servers = (truth.servers[e.server] for e in entries if not e.override_kind)
        failed_at = max((s.changed_at for s in servers if s.state != "up"), default=LONG_AGO)
        for entry in entries:
            # Rule 1 makes only the drain of "a last healthy address" a cause of its own.
            had_failed = (
                truth.majority_result(balancer.name.check, entry.server) is False
                and truth.servers[entry.server].changed_at + balancer.name.down_after
                < entry.override_changed_at - PAGE_DEADLINE_S
            )
            if entry.override_changed_at >= failed_at and not had_failed:
                yield "override", entry.value

    def _providers_of(self, key: AlertKey) -> set[Provider]:
        """Return the providers that an alert is about; all, if its subject does not tell."""
        copies = self._alert_oracle.copies_of({"kind": key[0], "subject": key[1], "sentence": ""})
        return {copy.provider for copy in copies} or set(self._truth.scenario.providers)

    # ------------------------------------------------------------------- which alerts a page covers

    def is_paged(self, linked: LinkedAlert) -> bool:
        pages = [page for page in self._open_pages if self._covers(page, linked)]
        for page in pages:
            incident = self._incidents[page]
            incident.keys.add(key_of(linked.alert))
            if family_of(linked.root_cause["kind"]) == OUTAGE:
                for copy in self._alert_oracle.copies_of(linked.alert):
                    incident.servers_by_name.setdefault(copy.name.fqdn, _servers_of(copy.balancer))
        return bool(pages)

    def _covers(self, page: Page, linked: LinkedAlert) -> bool:
        incident = self._incidents[page]
        family = family_of(linked.root_cause["kind"])
        if linked.related_keys & incident.keys:
            return True
        if linked.alert["subject"] == "more":  # `require_own_pages` checks the outages among them.
            return family in page.families or family == BLOCKED
        causes = self._causes_of(linked)
        is_named = bool(_subjects_of(linked.alert) & incident.words)
        if family == BLOCKED:
            # "Unknown health continues an outage or a failed write", and a further failure stays
            # in the incident of its obstacle.
            faults = _faults_among(incident.causes, self._providers_of(key_of(linked.alert)))
            is_same_obstacle = bool(faults and page.families & {PROVIDER, BLOCKED})
            is_same_failure = bool(causes & incident.causes and page.families & {OUTAGE, BLOCKED})
            return is_named or is_same_obstacle or is_same_failure
        if family == PROVIDER and BLOCKED in page.families and is_named:
            return True  # The page has quoted this zone's error as its obstacle.
        if linked.alert["kind"] == "held-withdrawal" and is_named:
            return True  # It gets a new subject when another address fails.
        if linked.alert["kind"] == "all-down" and incident.is_only_held:
            return False  # The first name without a healthy address needs a message.
        if family == OUTAGE and self._is_further_failure(incident, linked, causes):
            return True
        may_omit = family in (OUTAGE, PROVIDER) or page.is_truncated
        return may_omit and family in page.families and causes <= incident.causes

    def _is_further_failure(
        self, incident: _Incident, linked: LinkedAlert, causes: set[Cause]
    ) -> bool:
        """Return whether an alert only reports more failed servers of the names of a page.

        It may be about another name, in which one of the page's servers has failed too.
        """
        pool = {("server", one) for servers in incident.servers_by_name.values() for one in servers}
        if causes & incident.causes and causes <= pool:
            return True
        names = {copy.name.fqdn for copy in self._alert_oracle.copies_of(linked.alert)}
        are_servers = all(cause[0] == "server" for cause in causes - incident.causes)
        return bool(names) and names <= incident.servers_by_name.keys() and are_servers

    def pages_about(self, name: str) -> list[Page]:
        keys = {(BLOCKED, name), ("all-down", name)}
        pages = [page for page in self._open_pages if keys & self._incidents[page].keys]
        return pages and pages + [p for p in self._open_pages if name in self._incidents[p].words]

    def require_own_pages(self, leader_alerts: Sequence[LinkedAlert]) -> None:
        """Require a page for the cause of each outage that the leader's status only counts."""
        now = self._truth.now()
        keys = {key_of(linked.alert) for linked in leader_alerts}
        problems = self._alert_oracle.lasting_problems if ("all-down", "more") in keys else ()
        self._unpaged_since_by_name = {
            copy.key: self._unpaged_since_by_name.get(copy.key, now)
            for copy, kind, _ in problems
            if kind == "all-down" and (kind, copy.key) not in keys
            if self._model.is_certainly_down(copy.name.fqdn)
            if not any(self._has_causes_of(page, copy.balancer) for page in self._open_pages)
        }
        self.is_settled = not self._unpaged_since_by_name
        for name, since in self._unpaged_since_by_name.items():
            if now > since + FIRST_OUTAGE_WAIT_S + PAGE_DEADLINE_S + self._slack_s:
                raise Violation("silent", f"no page after {now - since:.0f} s for unlisted {name}")

    def _has_causes_of(self, page: Page, balancer: Balancer) -> bool:
        """Return whether a page was sent for outages while all servers of a name were unusable."""
        causes = self._incidents[page].causes
        return (OUTAGE in page.families or page.is_truncated) and all(
            causes & {("server", entry.server), ("override", entry.value)}
            for entry in balancer.listed_entries
        )

    def note_alerts(self, alerts: Sequence[LinkedAlert], logged: Sequence[LoggedAlert]) -> None:
        """Note what follows from a page's cause on any member, since it may outlast that cause."""
        for page in self._open_pages:
            incident = self._incidents[page]
            subjects = {subject for _, subject in page.named_keys}
            incident.keys.update((a.kind, a.subject) for a in logged if a.part_of in subjects)
            incident.keys.update(
                key_of(one.alert) for one in alerts if key_of(one.root_cause) in page.named_keys
            )
            incident.member_names |= self._possible_member_names(page, alerts, logged)

    def _may_have_joined(self, page: Page, key: AlertKey) -> bool:
        """Return whether a page can contain a root cause without naming it."""
        kind, subject = key
        family = family_of(kind)
        if family not in page.families:
            return False
        if _is_open_ended(page) or subject == "more" or family not in (PROVIDER, BLOCKED):
            return True
        providers = self._incidents[page].providers & self._providers_of(key)
        # Blocked failovers have a common cause only in the error of a provider.
        return bool(
            _faults_among(self._seen_at_by_cause, providers) if family == BLOCKED else providers
        )

    def _may_share_obstacle(self, page: Page, key: AlertKey) -> bool:
        return family_of(key[0]) != OUTAGE and self._may_have_joined(page, key)

    def _possible_member_names(
        self, page: Page, alerts: Sequence[LinkedAlert], logged: Sequence[LoggedAlert]
    ) -> set[str]:
        """Return the load balancers that have an alert in a page, or one with the same cause."""
        balancers = self._truth.balancers_by_name
        incident = self._incidents[page]
        subjects = {subject for _, subject in incident.keys}
        for alert in logged:
            key = (alert.kind, alert.subject)
            # A blocked failover can follow from an error in its zone.
            cause_key = ("zone-error", alert.subject) if alert.kind == BLOCKED else key
            if key in incident.keys or any(
                self._may_share_obstacle(page, k) for k in (key, cause_key)
            ):
                subjects.add(alert.topic)
        for linked in alerts:
            root_key = key_of(linked.root_cause)
            is_member = incident.keys & {root_key, key_of(linked.alert)}
            if is_member or self._may_share_obstacle(page, root_key):
                subjects |= _subjects_of(linked.alert)
        if "more" in subjects or page.is_truncated:
            return set(balancers)
        names = _fqdns(subjects | incident.words) & balancers.keys()
        if OUTAGE in page.families:  # Alerts about the same servers or sites join it.
            causes = {
                ("server", e.server) for name in names for e in balancers[name].listed_entries
            }
            causes &= incident.causes
            causes |= self._servers_at_sites_of(causes)
            names.update(
                name
                for name, balancer in balancers.items()
                if any(("server", entry.server) in causes for entry in balancer.listed_entries)
            )
        return names

    # ------------------------------------------------------------------------------------- messages

    def check_message(self, message: Message, sent_at: float) -> None:
        # In its first minute, a leader may use the ids that all members share.
        self._escalations.check(message, sent_at, self._model.disturbed_at + RESOLVE_S)

    def on_new_page(self, page: Page, message: Message, earlier_pages: list[list[Page]]) -> None:
        if earlier_pages and all(
            any(self._must_know(page.sender, earlier) for earlier in pages)
            for pages in earlier_pages
        ):
            raise Violation("false-alarm", f'"{page.title}" paged again while it was open')
        if not page.may_be_shared and any(self._continues(page, p) for p in self._open_pages):
            raise Violation("false-alarm", f'"{page.title}" did not worsen the page of its name')
        self._incidents[page] = _Incident(is_only_held=not page.is_truncated)
        self._note_message(page, message, page.sent_at)

    def _continues(self, page: Page, earlier: Page) -> bool:
        """Return whether a page is about the last servers of a name whose withdrawal was held."""
        incident = self._incidents[earlier]
        balancers = self._truth.balancers_by_name
        names = words_of(page.title) & balancers.keys()
        failed_pools = [
            servers
            for name, servers in incident.servers_by_name.items()
            if self._model.is_certainly_down(name) and _servers_of(balancers[name]) == servers
        ]
        return (
            incident.is_only_held
            and not incident.has_worsened
            and page.title.startswith("outage ")
            and any(_servers_of(balancers[name]) in failed_pools for name in names)
            and self._must_know(page.sender, earlier)
            and not self._truth.overrides_by_target
            # Later, the withdrawal of that name may have ended and left the page.
            and page.sent_at - earlier.sent_at < RESOLVE_S
        )

    def _must_know(self, member: str, page: Page) -> bool:
        """Return whether a member must know of a page, although it may not have been stored."""
        may_be_new_pod = (
            self._truth.scenario.lease_s and self._model.member_absent_at >= page.sent_at
        )
        return (member == page.sender and not may_be_new_pod) or self._was_stored(page.sent_at)

    def _was_stored(self, sent_at: float) -> bool:
        changes = self._model.leader_change_times
        return not any(0 <= at - sent_at <= PAGE_DEADLINE_S for at in changes)

    def on_repeat(self, page: Page, message: Message, sent_at: float) -> None:
        """Require that an open page is sent again only if it has got worse, and only once."""
        incident = self._incidents[page]
        # "The obstacle of a blocked failover becomes known."
        has_new_cause = any(alert["kind"] != BLOCKED for alert in message["problems"])
        is_justified = (
            message["message_id"] in incident.message_ids
            or (message["worsened"] and self._may_have_worsened(page))
            or (page.title.startswith("failover blocked (") and has_new_cause)
            or page.may_be_shared
            or not self._was_stored(incident.last_sent_at)
        )
        if not is_justified and "dnslbctl approve" in message["text"]:
            is_justified = not (incident.is_only_held or incident.has_repeated_for_hold)
            incident.has_repeated_for_hold = True
        if not is_justified:
            raise Violation("false-alarm", f'"{page.title}" was sent again, but is no worse')
        self._note_message(page, message, sent_at)

    def _note_message(self, page: Page, message: Message, sent_at: float) -> None:
        incident = self._incidents[page]
        incident.keys |= page.named_keys
        incident.words.update(words_of(message["text"]), *map(_subjects_of, message["problems"]))
        for alert in critical(message["problems"]):
            incident.providers |= self._providers_of(key_of(alert))
        incident.causes.update(
            cause for cause, at in self._seen_at_by_cause.items() if at > sent_at - PAGE_DEADLINE_S
        )
        incident.message_ids.add(message["message_id"])
        incident.last_sent_at = sent_at
        names = _fqdns(words_of(message["title"])) & self._truth.balancers_by_name.keys()
        if message["title"].startswith("outage "):
            incident.down_names.update(filter(self._model.is_certainly_down, names))
        incident.has_worsened |= message["worsened"]
        text = message["text"]
        incident.is_only_held &= text.count("critical: ") == text.count("critical: withdrawal held")

    def _may_have_worsened(self, page: Page) -> bool:
        """Return whether a page's own alerts may have affected clients for the first time."""
        incident = self._incidents[page]
        impaired_names = {
            name
            for name, impaired_at in self._model.impaired_at_by_name.items()
            if impaired_at > page.sent_at - RESOLVE_S
        }
        if not page.is_truncated and page.families <= {OUTAGE, PROVIDER, BLOCKED}:
            providers = incident.providers if page.families - {OUTAGE} else set()
            if PROVIDER not in page.families:
                providers = {fault[1] for fault in _faults_among(self._seen_at_by_cause, providers)}
            copies = (copy for copy in self._truth.all_copies if copy.provider in providers)
            impaired_names &= incident.member_names.union(copy.name.fqdn for copy in copies)
        return bool(impaired_names) and not (incident.has_worsened or incident.down_names)

    # ---------------------------------------------------------------------------------- resolutions

    def has_alert(self, page: Page, alerts: Sequence[LinkedAlert]) -> bool:
        return any(self._is_related(page, linked) for linked in alerts)

    def _is_related(self, page: Page, linked: LinkedAlert) -> bool:
        """Return whether an alert may be a page's own, or is a total outage that hides one."""
        incident = self._incidents[page]
        subjects = _subjects_of(linked.alert)
        fqdns = _fqdns(subjects) & self._truth.balancers_by_name.keys()
        is_outage = family_of(linked.root_cause["kind"]) == OUTAGE
        is_other_outage = is_outage and fqdns and not fqdns & incident.member_names
        is_member_down = linked.alert["kind"] == "all-down" and fqdns & incident.member_names
        return bool(
            is_member_down
            or (self._may_have_joined(page, key_of(linked.root_cause)) and not is_other_outage)
            or linked.related_keys & incident.keys
            or subjects & incident.words
        )

    def may_lack_data(self, page: Page, provider_alerts: Sequence[Alert]) -> bool:
        incident = self._incidents[page]
        names = incident.member_names
        kinds = {kind for kind, _ in incident.keys} | (page.families - {OUTAGE})
        is_zoneless = kinds and all(kind.startswith(_ZONELESS_KINDS) for kind in kinds)
        providers = set(self._truth.scenario.providers if _is_open_ended(page) else ())
        providers |= incident.providers
        providers.update(c.provider for c in self._truth.all_copies if c.name.fqdn in names)
        has_unread_zone = self._model.may_have_unread_zone(providers) or any(
            # A zone that has not been found can be any zone.
            alert["kind"] == "zone-unknown" or providers & self._providers_of(key_of(alert))
            for alert in provider_alerts
        )
        return (
            (has_unread_zone and not is_zoneless)
            # A follower cannot tell why a failed address is still in DNS.
            or (page.may_be_shared and self._model.has_failed_server(names))
            or not self._model.is_health_known(names)
        )


def _servers_of(balancer: Balancer) -> set[int]:
    return {entry.server for entry in balancer.listed_entries}


def _is_open_ended(page: Page) -> bool:
    """Return whether a page's messages may omit alerts of any name or provider."""
    return page.is_truncated or page.may_be_shared


def _faults_among(causes: Iterable[Cause], providers: Collection[Provider]) -> set[Cause]:
    return {cause for cause in causes if cause[0] == "provider" and cause[1] in providers}


def _subjects_of(alert: Alert) -> set[str]:
    """Return an alert's subject, and the names that it is about."""
    facts = alert.get("about") or {}
    names = {facts.get("name"), alert.get("group", {}).get("label"), *facts.get("names", ())}
    return {alert["subject"], *filter(None, names)}


def _fqdns(keys: Iterable[str]) -> set[str]:
    """Remove the provider from the status's names."""
    return {key.partition("@")[0] for key in keys}
