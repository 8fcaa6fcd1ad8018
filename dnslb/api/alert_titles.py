"""The short titles of alerts, shared by the log, notifications, `dnslbctl status` and the console.

Text that only refers to an alert uses its title and subject. It never quotes the alert's
description, which may be out of date by then.
"""

from collections.abc import Mapping, Sequence

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, awaits_upgrade, entry_of

TITLES: Mapping[str, str] = {kind.value: kind.entry.title for kind in Kind}
"""The title of each alert kind."""
MORE = "more"
"""The subject of the alert that stands for the unlisted alerts of its kind."""
_PLACEHOLDER_SUBJECTS = frozenset(
    {
        *("agents", "autodns", "cluster", "dnslb", "etcd", "everything", "file-reload-command"),
        *("health checks", "monitors", "state", "the configuration", "the DNS server"),
        *("verdicts", "zone files", "zones"),
    }
)
"""The subjects that add nothing to the title of their alert."""
_NAMES_MAX = 2


def alert_title(kind: str, severity: str) -> str:
    """Return an alert's title, or the kind itself if it comes from a newer release."""
    if kind == Kind.OUTAGE and severity != "critical":
        return "endpoint failure"
    if awaits_upgrade(kind, severity):
        return "upgrade incomplete"
    if kind == Kind.UNSTABLE and severity == "critical":
        return "repeated outages"
    if kind == Kind.RELEASED and severity == "critical":
        return "reserved name is down"
    if kind == Kind.STEERING and severity != "critical":
        return "clients not steered as configured"
    return entry_of(kind).title


def has_change_id(kind: str) -> bool:
    """Return whether the subject of this kind of alert is the id of a held change."""
    return entry_of(kind).scope == "change"


def display_subject(kind: str, subject: str, server: str = "") -> str:
    """Return an alert's subject for display, or "" if it adds nothing to the title.

    ``server`` is the address of the DNS server that the alert is about, if any. An outage has no
    subject here, because it is stored under only one of its addresses; see `outage_subject`.
    """
    if kind in (Kind.OUTAGE, Kind.RAFT_NO_LEADER, subject):
        return ""
    if kind == Kind.SERVER_SILENT and server:
        return server
    if subject == MORE:
        return "further alerts"
    if has_change_id(kind):
        return f"change {subject}"
    # With several providers, the subject is qualified with the provider's name.
    key = AlertKey(kind, subject)
    base_subject = key.unqualified.subject
    suffix = key.qualifier
    if not suffix:
        base_subject = subject.removeprefix("-") if kind == Kind.CONFIG_RESTART else subject
    if base_subject in _PLACEHOLDER_SUBJECTS:
        return suffix and f"provider {suffix}"
    if suffix == MORE:
        return f"other names in {base_subject}"
    return f"{base_subject} at {suffix}" if suffix else base_subject


def outage_subject(subject: str, severity: str, names: Sequence[str]) -> str:
    """Return what an outage alert is about; ``names`` are the load balancers that it mentions."""
    address = AlertKey(Kind.OUTAGE, subject).name.removesuffix(".")
    if not names:
        return address
    # The alert may mention only the first few of many names, so their number is not known.
    names_text = " and ".join(names) if len(names) <= _NAMES_MAX else f"{names[0]} and other names"
    return names_text if severity == "critical" or not address else f"{address} in {names_text}"


def alert_label(kind: str, severity: str, shown_subject: str) -> str:
    """Return the words that refer to an alert in a sentence, such as ``member unreachable (c)``."""
    title = alert_title(kind, severity)
    return f"{title} ({shown_subject})" if shown_subject else title
