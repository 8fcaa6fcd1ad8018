"""When a status that rate limiters return counts as the website's own, for agents and commands.

| status | counts as a failure                                                         |
|--------|-----------------------------------------------------------------------------|
| 503    | after a pause of `PAUSE_S`                                                  |
| 403    | after `QUIET_S` without any request to the address                          |
| 429    | after `PATIENCE_S`, if another server passes; otherwise it causes a warning |

If the address gets no such pause, because its other websites work, `PATIENCE_S` takes its place.
The status of a confirmed limiter is then treated like a 429.

For a 429, the other server must have rejected nothing for `PATIENCE_S`. A website that was already
down needs no other server. A 503 after a redirect is a failed check, and the check that confirms it
makes the pause. Detection and ``dnslb plan`` wait as long as the table says for a website whose
normal response is 403.

These rules need a request budget. Without one, a 429 or 503 is discarded only if an extra check
gets it within 0.25 s of a pass, or within 1 s if the interval is over 10 s.
"""

import math

PAUSE_S = 1.1
"""A limit of one request per second has opened again after this time."""
QUIET_AFTER_COUNT = 3
"""After this many rejections in a row, the address gets no request for `QUIET_S`."""
QUIET_S = 15.0
"""Longer than the 10 s that mod_evasive and HAProxy's usual example need."""
FAILOVER_DELAY_S_MAX = 45.0
"""The longest time by which a suspected limiter may delay the failure of one website."""
PATIENCE_S = FAILOVER_DELAY_S_MAX - QUIET_S
"""How long rejections are no evidence. The rest is left for a quiet period or for slower checks."""

_RESET_S_BY_STATUS = {503: PAUSE_S, 403: QUIET_S, 429: math.inf}
REJECTION_STATUSES = frozenset(_RESET_S_BY_STATUS)
BAN_STATUSES = frozenset(status for status, s in _RESET_S_BY_STATUS.items() if s > PAUSE_S)
"""Those that may last for as long as the requests continue."""


def is_own_status(status: int, *, after_pause_s: float) -> bool:
    """Return whether a limiter that rejects with ``status`` would have opened during the pause."""
    return after_pause_s >= _RESET_S_BY_STATUS[status]
