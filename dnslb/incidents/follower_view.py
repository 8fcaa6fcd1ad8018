"""Combines a Raft follower's own alerts with those that the leader relays. No I/O.

The follower's incidents and alert metrics do not use this view. They keep its own severities and
`unstable` warnings, and omit the leader's `notify-failed`, which only the leader sends.

The leader leaves out the consequences of a relayed alert that is at least as severe as they are.
The follower shows each relayed alert at the leader's severity, together with its own alerts. There
are two exceptions:

- If the leader has an outage of the same names, that replaces the follower's own.
- The follower omits its own `unstable` warning if the leader does not have it. It does show the
  warning while there is no leader.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import count

from dnslb.api.alert_key import AlertKey, qualified
from dnslb.api.alert_kinds import Kind
from dnslb.model.views.status import RelayedAlerts, StatusAlert


def alerts_to_show(own: Sequence[StatusAlert], relayed: RelayedAlerts) -> list[StatusAlert]:
    """Return the alerts for the status and the log, where the leader's judgement counts."""
    if relayed.has_all_unstable:
        keys = {alert.key for alert in relayed.alerts}
        own = [alert for alert in own if alert.key in keys or not is_unstable_server(alert)]
    return _combine(own, relayed.alerts)


def alerts_to_report(own: Sequence[StatusAlert], relayed: RelayedAlerts) -> list[StatusAlert]:
    """Return the alerts for the incidents and the metrics, where the follower's judgement counts.

    An outage only sums up other alerts, and the leader knows more about it.
    """
    own_keys = {alert.key for alert in own if alert.kind != Kind.OUTAGE}
    extras = [a for a in relayed.alerts if a.key not in own_keys and not _is_only_shown(a)]
    return _combine(own, extras)


def _is_only_shown(relayed: StatusAlert) -> bool:
    """Return whether a follower would take a relayed alert for its own, if it reported it."""
    return is_unstable_server(relayed) or relayed.kind == Kind.NOTIFY_FAILED


def is_unstable_server(alert: StatusAlert) -> bool:
    return alert.kind == Kind.UNSTABLE and alert.severity == "warning"


def _combine(own: Sequence[StatusAlert], relayed: Sequence[StatusAlert]) -> list[StatusAlert]:
    """Return each relayed alert at its severity, and the own ones that report something else."""
    subjects = dict(_new_outage_subjects(own, relayed))
    renamed = (_with_outage_subjects(alert, subjects) for alert in own)
    by_key = {alert.key: alert for alert in renamed}
    for alert in relayed:
        own_alert = by_key.get(alert.key)
        # The own version has the facts that are not relayed, such as the failed addresses.
        if own_alert is None or own_alert.severity != alert.severity or alert.kind == Kind.OUTAGE:
            by_key[alert.key] = alert
    return list(by_key.values())


def _new_outage_subjects(
    own: Sequence[StatusAlert], relayed: Sequence[StatusAlert]
) -> Iterator[tuple[str, str]]:
    """Yield the old and the new subject of each own outage that needs another one.

    A member names an outage after the first failure that it saw. Two members can therefore have
    different subjects for one outage, and one subject for different outages.
    """
    own_outages = [alert for alert in own if alert.kind == Kind.OUTAGE]
    leader_outages = {alert.subject: alert for alert in relayed if alert.kind == Kind.OUTAGE}
    taken = {*leader_outages, *(outage.subject for outage in own_outages)}
    for outage in own_outages:
        matches = [s for s, other in leader_outages.items() if _is_same_outage(outage, other)]
        if outage.subject in matches:
            continue
        if matches:
            yield outage.subject, matches[0]
        elif outage.subject in leader_outages:
            yield outage.subject, _unused_subject(outage.subject, taken)


def _is_same_outage(own: StatusAlert, relayed: StatusAlert) -> bool:
    """Return whether two outages share a name; if the leader's has none, a subject."""
    if names := set(relayed.facts.names):
        return not names.isdisjoint(own.facts.affected_names)
    return own.subject == relayed.subject


def _unused_subject(subject: str, taken: Container[str]) -> str:
    candidates = (qualified(subject, str(number)) for number in count(2))
    return next(candidate for candidate in candidates if candidate not in taken)


def _with_outage_subjects(alert: StatusAlert, subjects: Mapping[str, str]) -> StatusAlert:
    """Return an alert with the new ``subjects`` of the outages that it is, or is part of."""
    if alert.kind == Kind.OUTAGE and alert.subject in subjects:
        alert = alert._replace(subject=subjects[alert.subject])
    if (cause := subjects.get(alert.part_of or "")) is None:
        return alert
    facts = alert.facts
    if facts.linked_to == (Kind.OUTAGE, alert.part_of):
        facts = facts._replace(linked_to=AlertKey(Kind.OUTAGE, cause))
    return alert._replace(part_of=cause, facts=facts)
