"""What is already wrong, and has been notified, when an event begins.

Events hit the first server and the first name, so a background takes the last of each.

A real installation always has something broken. A background begins minutes before the event, so
dnslb has already reacted to it. The judge looks only at what the event adds:

- Clients are compared with the records that the background left in DNS. A website that is down
  anyway is not judged, and a drained server does not count as one that works. A paused name need
  not fail over, but may page.
- A notification counts only if a pager would ring for it: it has a new ``id`` or another severity,
  or ``worsened`` has become true.
- Each incident that rang must resolve, and DNS and the status must return to their earlier state,
  while the background stays broken.
"""

import math
from functools import cache
from typing import NamedTuple

from tests.scorecard.world import Change

NAMES_MIN = 3
"""A background takes up to two names, and the event needs another."""
LEAD_S = 150
LEAD_PER_NAME_S = 2
"""A background begins earlier with more names, because a broken website is then found later."""
FAILED_SERVER_LEAD_S = 660
"""A server that failed within the last ten minutes is rightly republished as a last resort."""
SETTLED_AT = -15
"""When a background is complete. Nothing else happens before this time."""


class Background(NamedTuple):
    changes: tuple[Change, ...] = ()
    """A change at minus infinity is there before dnslb first starts."""
    lead_s: float = 0
    """How long before the event the first change or command comes."""
    down_labels: tuple[str, ...] = ()
    """The websites that are down on all servers, to which an event can add nothing."""
    drained_server: int | None = None
    paused_label: str | None = None
    is_lasting: bool = False
    """Whether it is still there after the event."""
    page_covers_event: bool = False
    """Whether its page is about all names, so that no other is needed while that stays open."""


NO_BACKGROUND = Background()


def _change(at: float, servers: tuple[int, ...], state: str, part: str = "") -> Change:
    return Change(at, servers, state, part, is_background=True)


@cache
def backgrounds(server_count: int, name_count: int) -> dict[str, Background]:
    """Return the backgrounds of an installation, by their names."""
    every = tuple(range(1, server_count + 1))
    label, other_label = f"s{name_count}", f"s{name_count - 1}"
    lead_s = LEAD_S + LEAD_PER_NAME_S * name_count

    def websites_down(lead_s_by_label: dict[str, float]) -> Background:
        changes = tuple(_change(-s, every, "error", part) for part, s in lead_s_by_label.items())
        longest_s = max(lead_s_by_label.values())
        return Background(changes, longest_s, tuple(lead_s_by_label), is_lasting=True)

    def last_server_down(state: str, part: str = "") -> Background:
        change = _change(-FAILED_SERVER_LEAD_S, every[-1:], state, part)
        return Background((change,), FAILED_SERVER_LEAD_S, is_lasting=True)

    def just_ended(part: str = "") -> Background:
        """Return an outage that has paged and ended, but whose incident has not resolved yet."""
        changes = _change(-120, every, "error", part), _change(-20, every, "up", part)
        return Background(changes, lead_s=120)

    return {
        "website-down": websites_down({label: lead_s}),
        "two-websites-down": websites_down({other_label: lead_s + 100, label: lead_s}),
        "never-passed": websites_down({label: math.inf})._replace(lead_s=lead_s),
        "website-on-one": last_server_down("error", label),
        "server-down": last_server_down("silent"),
        "ipv6-down": last_server_down("silent", "AAAA"),
        "drained": Background(lead_s=LEAD_S, drained_server=server_count, is_lasting=True),
        "paused": Background(lead_s=LEAD_S, paused_label=label, is_lasting=True),
        "just-ended": just_ended()._replace(page_covers_event=True),
        "website-just-ended": just_ended(label),
    }
