"""Links each alert to its cause, so that the operator sees one alert per cause.

This is the only place that does so. The catalogue lists the kinds that can cause an alert, and the
alerts' facts decide which of them fits. An alert is linked once, and keeps its link.

If another critical alert already names the obstacle of a failover, `failover-blocked` becomes part
of that alert (``part_of``). If only a warning names the obstacle, the warning becomes part of
`failover-blocked` (`guard.md` 7.9).
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from dnslb.api.alert_entry import Entry
from dnslb.api.alert_key import AlertKey, qualified, zones_at_provider
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.model.grouping import group_by
from dnslb.model.views.status import (
    DNS_SUBJECT,
    MORE,
    Severity,
    StatusAlert,
    ZoneView,
    worst_severity,
)

_CAUSES = frozenset(
    cause.id for kind in Kind if kind is not Kind.FAILOVER_BLOCKED for cause in kind.entry.causes
)
_OUTAGE_EFFECTS = frozenset(kind for kind in Kind if Kind.OUTAGE.entry in kind.entry.causes)
_WRAPPED_ERRORS_MAX = 100
"""How many different errors are searched for within another error; equal ones always match."""


def group_by_kind(alerts: Iterable[StatusAlert]) -> dict[str, list[StatusAlert]]:
    """Return the alerts of each kind, in their original order."""
    return group_by(alerts, lambda alert: alert.kind)


def cause_chain(alert: StatusAlert, alerts: Mapping[AlertKey, StatusAlert]) -> list[StatusAlert]:
    """Return a linked alert, its cause, that one's cause, and so on up to its root cause."""
    chain = [alert]
    while (key := chain[-1].facts.linked_to) is not None and key in alerts:
        chain.append(alerts[key])
    return chain


def _linked(alert: StatusAlert, cause: AlertKey, shown_under: str) -> StatusAlert:
    facts = alert.facts._replace(linked_to=cause)
    return alert._replace(part_of=shown_under, facts=facts)


# ------------------------------------------------------------------------------------------ outages


def link_to_outages(alerts: Sequence[StatusAlert]) -> list[StatusAlert]:
    """Link the effects of the outages in ``alerts``, and give each outage their worst severity.

    The controller does this, because the journal needs the result.
    """
    outages = [alert for alert in alerts if alert.kind == Kind.OUTAGE]
    if not outages:
        return list(alerts)
    severities: dict[str, Severity] = {outage.subject: outage.severity for outage in outages}
    parents = {outage.subject: _covering_outage(outage.subject, outages) for outage in outages}
    outages_by_kind: dict[str, set[str | None]] = {}
    linked_alerts = list(alerts)
    for i, alert in enumerate(alerts):
        if alert.part_of is not None or (effect := _outage_effect(alert)) is None:
            continue
        subject = _covering_outage(effect.subject, outages)
        subjects_of_kind = outages_by_kind.setdefault(alert.kind, set())
        if alert.subject == MORE and len(subjects_of_kind) == 1:
            (subject,) = subjects_of_kind
        subjects_of_kind.add(subject)
        if subject is not None:
            shown_under = parents[subject] or subject
            cause = AlertKey(Kind.OUTAGE, shown_under) if effect == alert.key else effect
            linked_alerts[i] = _linked(alert, cause, shown_under)
            severities[subject] = worst_severity((severities[subject], alert.severity))
    return [
        alert._replace(severity=severities[alert.subject]) if alert.kind == Kind.OUTAGE else alert
        for alert in linked_alerts
    ]


def _outage_effect(alert: StatusAlert) -> AlertKey | None:
    """Return the alert through which an outage can cause this one: itself, or its obstacle."""
    if alert.kind in _OUTAGE_EFFECTS or alert.kind == Kind.OUTAGE:
        return alert.key
    obstacles = alert.facts.causes[:1]
    return next((key for key in obstacles if key.kind in _OUTAGE_EFFECTS), None)


def _covering_outage(subject: str, outages: Iterable[StatusAlert]) -> str | None:
    return next((o.subject for o in outages if subject in o.facts.covers), None)


# ------------------------------------------------------------------------------------- other causes


def link_to_root_causes(
    alerts: Iterable[StatusAlert], zones: Mapping[str, ZoneView]
) -> list[StatusAlert]:
    """Link the alerts that no outage explains. ``zones`` gives the provider of each zone."""
    return _link_named_causes(_link_symptoms(list(alerts), zones))


def _link_symptoms(alerts: list[StatusAlert], zones: Mapping[str, ZoneView]) -> list[StatusAlert]:
    """Link each alert to the first of its kind's possible causes that is firing and fits it."""
    groups = group_by_kind(alert for alert in alerts if alert.kind in _CAUSES)
    candidates = {kind: _Candidates(entry_of(kind), group) for kind, group in groups.items()}
    if not candidates:
        return alerts
    disputed_lbs = {a.subject for a in alerts if a.kind in (Kind.UNKNOWN, Kind.DISAGREEMENT)}
    for i, alert in enumerate(alerts):
        if alert.part_of is not None or not _may_be_symptom(alert, disputed_lbs):
            continue
        kinds = (entry.id for entry in entry_of(alert.kind).causes if entry.id in candidates)
        causes = (cause for kind in kinds for cause in candidates[kind].fitting(alert, zones))
        if (cause := next(causes, None)) is not None:
            alerts[i] = _linked(alert, cause.key, cause.subject)
    return alerts


def _may_be_symptom(alert: StatusAlert, disputed_names: Container[str]) -> bool:
    match alert.kind:
        case Kind.DEGRADED:  # Agents explain only the endpoints that lack a majority.
            return alert.subject in disputed_names
        case Kind.RAFT_REFUSED:  # As a warning, it quotes a running member's own reason.
            return alert.severity == "info"
        case _:  # A blocked failover names those of its kind's causes that concern its name.
            return alert.kind != Kind.FAILOVER_BLOCKED


class _Candidates:
    """The firing alerts of a kind that can cause others, indexed because there may be thousands."""

    def __init__(self, entry: Entry, alerts: Sequence[StatusAlert]) -> None:
        self._entry = entry
        self._by_subject = {alert.subject: alert for alert in alerts}
        self._by_error: dict[str, StatusAlert] = {}
        for alert in alerts:
            if error := alert.facts.provider_error:
                self._by_error.setdefault(error, alert)
        self._searched_errors = [*self._by_error][:_WRAPPED_ERRORS_MAX]

    def fitting(self, alert: StatusAlert, zones: Mapping[str, ZoneView]) -> Iterator[StatusAlert]:
        """Yield the candidates that explain ``alert``."""
        zone = alert.key.zone
        provider = zones[zone].provider if zone in zones else ""
        scope = self._entry.scope
        if self._entry.by_error:
            # The zone's error may wrap the refusal, e.g. after a partial write.
            error = alert.facts.provider_error
            quoted = (text for text in (error, *self._searched_errors) if text in error)
            yield from (self._by_error[text] for text in quoted if text in self._by_error)
        elif self._entry.id == Kind.CONFIG_DIFFERS:
            # Most differences leave a name's checks alone, so its alert must name this cause.
            if AlertKey(Kind.CONFIG_DIFFERS, "") in alert.facts.causes:
                yield from self._by_subject.values()
        elif scope == "zone":
            for cause in self._about((zone,), provider):
                if (alert.severity, cause.severity) != ("critical", "warning"):
                    yield cause
        elif scope == "provider":
            subjects = (DNS_SUBJECT, "file-reload-command", zones_at_provider(provider))
            yield from self._about(subjects, provider)
        elif scope == "host" == entry_of(alert.kind).scope:
            yield from self._about((alert.subject,), provider)
        elif scope != "outage" and len(self._by_subject) == 1:
            yield from self._by_subject.values()

    def _about(self, subjects: Iterable[str], provider: str) -> Iterator[StatusAlert]:
        # With several providers, a provider's own alerts are qualified with its name.
        spellings = (
            text for subject in subjects for text in (subject, qualified(subject, provider))
        )
        return (self._by_subject[text] for text in spellings if text in self._by_subject)


def _link_named_causes(alerts: list[StatusAlert]) -> list[StatusAlert]:
    """Link each alert that names its possible causes with them, so that one root remains.

    A critical one among them is the cause. A warning instead becomes part of a critical alert that
    names it, as when a blocked failover quotes its obstacle.
    """
    effects = [a for a in alerts if a.part_of is None and a.facts.causes]
    if not effects:
        return alerts
    by_key = {alert.key: alert for alert in alerts}
    keys_by_spelling = _keys_by_spelling(alerts)
    links: dict[AlertKey, StatusAlert] = {}
    for key in (effect.key for effect in effects):
        spellings = by_key[key].facts.causes
        cause_keys = [keys_by_spelling[name] for name in spellings if name in keys_by_spelling]
        for cause_key in cause_keys:
            root = cause_chain(by_key[cause_key], by_key)[-1]
            if _is_critical_obstacle(root) and root.key != key:
                by_key[key] = links[key] = _linked(by_key[key], cause_key, root.subject)
                break
        effect = by_key[key]
        if effect.severity != "critical":
            continue
        for cause_key in cause_keys:
            if by_key[cause_key].severity == "warning" and by_key[cause_key].part_of is None:
                obstacle = _linked(by_key[cause_key], key, effect.part_of or effect.subject)
                by_key[cause_key] = links[cause_key] = obstacle
    return [links.get(alert.key, alert) for alert in alerts]


def _is_critical_obstacle(a: StatusAlert) -> bool:
    return a.severity == "critical" and a.kind != Kind.FAILOVER_BLOCKED and not a.part_of


def _keys_by_spelling(alerts: Iterable[StatusAlert]) -> dict[AlertKey, AlertKey]:
    """Index the alerts' keys by every spelling that `AlertFacts.causes` may use for them."""
    keys: dict[AlertKey, AlertKey] = {}
    for key in (alert.key for alert in alerts):
        keys[key] = key
        keys.setdefault(AlertKey(key.kind, ""), key)
        keys.setdefault(key.unqualified, key)
    return keys
