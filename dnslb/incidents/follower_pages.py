"""Lets a follower send the pages that the leader cannot deliver. No I/O.

The leader's host may be the only one without a mail server, or without a route to the pager. The
shared store shows which pages no receiver without ``match`` has accepted. If that lasts, each
follower sends its own such receivers one copy, with the leader's ids and the usual retries, and
later the resolution (rule 12 of `paging.md`). It does so only while it has a lasting leader,
because its state might otherwise be outdated.

A follower stores nothing, so the leader keeps retrying, and a follower that restarts sends its copy
again. The page stays stored until the leader has delivered the resolution too, or has given up.

A late page is held back and becomes a warning, as on the leader (`late_pages.py`). The follower's
wait then begins when that warning is due. A follower whose copy fails only logs that. It may never
send another message, and `notify-failed` would need one in order to end.

Followers do not copy warnings, reminders, messages about failovers, or the leader's alerts about
itself.
"""

from collections.abc import Container, Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from dnslb.incidents.display import stored_alert, stored_unsent_alerts
from dnslb.incidents.late_pages import downgrade_if_late
from dnslb.incidents.notification import Notification, firing_notes
from dnslb.incidents.receipts import Recipient
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident

LEADER_S = 20.0
"""How long a page is left to the leader, which makes about four attempts in that time."""
_NOTE = "The leader has not delivered this message, so another member sends it."


class _Version(NamedTuple):
    """Tells a page from the later ones of its incident."""

    message_id: str
    change_count: int

    @classmethod
    def of(cls, page: Notification) -> _Version:
        return cls(page.id, page.incident.unsent)


class _Receipt(NamedTuple):
    """Records the last copy about one incident that a receiver has accepted."""

    page: Notification
    is_resolved: bool = False


class FollowerPages:
    """The leader's undelivered pages, and the copies that this instance has sent of them."""

    def __init__(self) -> None:
        self._incidents: dict[str, Incident] = {}
        # Each page that the leader is trying to deliver, and since when.
        self._pages: dict[_Version, tuple[Notification, float]] = {}
        self._receipts: dict[tuple[int, str], _Receipt] = {}

    def update(
        self,
        incidents: Iterable[Incident],
        own_ids: Container[str],
        now: Now,
        *,
        is_following: bool,
        are_warnings_sent: bool,
    ) -> None:
        """Note the cluster's ``incidents``; this instance sends those with ``own_ids`` anyway.

        Unless it ``is_following`` a leader, its knowledge of them may be outdated.
        """
        self._incidents = {incident.id: incident for incident in incidents}
        earlier_pages = self._pages
        self._pages = {}
        for incident in self._incidents.values():
            if not is_following or incident.id in own_ids or not incident.is_undelivered_page:
                continue
            copy = _copy_of(incident)
            page = downgrade_if_late(copy, now) if are_warnings_sent else copy
            # While the leader holds a late page back, it is not failing to deliver it.
            if page is not None:
                _, since_mono = earlier_pages.get(_Version.of(page), (page, now.mono))
                self._pages[_Version.of(page)] = (page, since_mono)
        self._receipts = {
            (receiver_id, incident_id): receipt
            for (receiver_id, incident_id), receipt in self._receipts.items()
            if incident_id not in own_ids
            if incident_id in self._incidents or not receipt.is_resolved
        }

    def due_messages(self, now: Now, recipient: Recipient) -> Iterator[Notification]:
        """Yield a receiver's due copies, until each is reported to `record_delivery`."""
        for version, (page, since_mono) in self._pages.items():
            receipt = self._receipts.get((recipient.id, page.incident.id))
            is_sent = receipt is not None and _Version.of(receipt.page) == version
            if not is_sent and now.mono - since_mono >= LEADER_S:
                yield replace(page, recipient=recipient)
        for (receiver_id, incident_id), receipt in self._receipts.items():
            if receiver_id != recipient.id or receipt.is_resolved:
                continue
            forgotten = replace(receipt.page.incident, severity="critical", problems=())
            incident = self._incidents.get(incident_id, forgotten)
            if not incident.problems:
                yield Notification(incident, "resolved", recipient=recipient, is_for_leader=True)

    def record_delivery(self, message: Notification) -> None:
        key = (message.recipient.id, message.incident.id)
        if message.state == "firing":
            self._receipts[key] = _Receipt(message)
        elif key in self._receipts:
            self._receipts[key] = self._receipts[key]._replace(is_resolved=True)


def _copy_of(incident: Incident) -> Notification:
    """Return a page with what the store has of it. A follower may not see its alerts itself."""
    first = stored_alert(incident)
    others = stored_unsent_alerts(incident, incident.unsent_alerts, [first], "by the leader")
    notes = (*firing_notes(incident), _NOTE)
    return Notification(incident, "firing", (first, *others), notes=notes, is_for_leader=True)
