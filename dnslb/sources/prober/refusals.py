"""Limits the refusals that dnslb's own initiative provokes, so that no jail bans it. No I/O.

The stock jails of fail2ban ban a client after two to five refusals in ten minutes. A *trial* is a
request that the operator has not configured, and that is not known to work: a changing query
parameter, a redirect that a check need not follow, a diagnosis, or a guess of ``dnslb init``. An
address gets no trial for `REFUSAL_GAP_S` after it has refused one, for whichever name. Regular
checks and detection are not limited.

All trials of an agent share one ledger (`checks.md` 6.17). The limit outlasts a restart of the
agent. It also covers the trial of the published name (`host_trials.py`).

``dnslb check`` and ``dnslbctl probe`` send the parameter only where it has worked for the agent,
and stop at the first refusal. The search of ``check`` for a host name that works stops there too
(`one_off_trials.py`). The prober of ``dnslb plan``, which ``init`` also runs, makes no trials,
because the next command would not know of a refusal.

Each agent counts by itself, also if several share a source address. Two overlapping checks can both
be refused, so a jail that bans at the second refusal must exempt the agents.
"""

import math
from http import HTTPStatus
from typing import Protocol

REFUSAL_GAP_S = 660.0
REFUSAL_STATUSES = frozenset({400, 401, 403, 405})


def is_refusal(status: int, *, plain_status: int = 0, is_guessed_path: bool = False) -> bool:
    """Return whether a jail may count the response to a trial against dnslb.

    ``plain_status`` is what the website's configured request gets; 0 if that is not known.
    """
    if status == HTTPStatus.NOT_FOUND:
        return is_guessed_path
    return status in REFUSAL_STATUSES and status != plain_status


class StoredFlags(Protocol):
    def get(self, key: str, /) -> bool | None: ...

    def __setitem__(self, key: str, value: bool, /) -> None: ...


class RefusalLedger:
    """The recent refusals of each address, and its trial in flight.

    A sender calls `begin_trial`, and `end_trial` once it has the response. ``stored`` marks the
    addresses that are waiting, so that a restart or another command does not try them again. It
    has no times: the wait starts again when this ledger first sees the mark.

    A process that ``is_one_off`` gets no trial, because the next one would not know of a refusal.
    """

    def __init__(self, stored: StoredFlags | None = None, *, is_one_off: bool = False) -> None:
        self._is_one_off = is_one_off
        self._stored: StoredFlags = {} if stored is None else stored
        self._refusal_times: dict[str, list[float]] = {}
        self._busy_until: dict[str, float] = {}

    def has_recent_refusal(self, address: str, now: float) -> bool:
        if address not in self._refusal_times and self._stored.get(_key(address)):
            self._refusal_times[address] = [now]
        if times := self._refusal_times.get(address):
            self._set_times(address, [at for at in times if now < at + REFUSAL_GAP_S])
        return address in self._refusal_times

    def allows_trials(self, address: str, now: float) -> bool:
        return not (self._is_one_off or self.has_recent_refusal(address, now))

    def begin_trial(self, address: str, now: float, timeout_s: float) -> bool:
        """Return whether a trial may start. No other may until it ends or has timed out."""
        if not self.allows_trials(address, now) or now < self._busy_until.get(address, -math.inf):
            return False
        self._busy_until[address] = now + timeout_s
        return True

    def end_trial(self, address: str, now: float, *, was_refused: bool) -> None:
        self._busy_until.pop(address, None)
        if was_refused:
            self.record_refusal(address, now)

    def record_refusal(self, address: str, now: float) -> None:
        self.has_recent_refusal(address, now)  # A stored mark must outlast a retraction.
        self._set_times(address, [*self._refusal_times.get(address, ()), now])

    def retract_refusal(self, address: str, recorded_at: float) -> None:
        """Forget a refusal, because the plain request has turned out to get the same status."""
        times = self._refusal_times.get(address, [])
        if recorded_at in times:
            times.remove(recorded_at)
            self._set_times(address, times)

    def _set_times(self, address: str, times: list[float]) -> None:
        self._stored[_key(address)] = bool(times)
        if times:
            self._refusal_times[address] = times
        else:
            del self._refusal_times[address]


def _key(address: str) -> str:
    return f"{address} has refused a trial"
