"""The lease: who may write to DNS, under which fencing token, and until when."""

import math
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

EPOCH_MAX = 10**18 - 1
"""The largest epoch that fits into a marker."""
_RUN_NONCE_PATTERN = re.compile(r"r([1-9][0-9]{0,8})\..+")
UNOWNED_EPOCH = 0
"""The epoch in an ownership marker that an operator's command wrote.

Any instance with the marker's owner id may replace such a marker.
"""


def next_epoch(now_wall: float, *known_epochs: int) -> int:
    """Return an epoch greater than all ``known_epochs`` and at least the Unix time ``now_wall``."""
    return max(int(now_wall), *(epoch + 1 for epoch in known_epochs))


class FencingToken(NamedTuple):
    """The token that identifies a writer in an ownership marker; see `leadership.md`.

    Only (epoch, term) determines which of two tokens is newer.
    """

    owner_id: str
    epoch: int
    term: int
    nonce: str


@dataclass(frozen=True, slots=True)
class Takeover:
    """Options for taking over the ownership marker of a zone."""

    previous_owner: str | None = None
    """The other installation's owner id, if the operator has chosen to take the zone
    over from it.
    """
    runs: frozenset[str] | None = None
    """The nonces of a single instance's current and recent runs; see `Lease.runs`."""
    names: tuple[str, ...] = ()
    """The DNS names that dnslb manages in the zone.

    The ownership marker lists as many of them as fit.
    """


def next_run_nonce(run_nonces: Sequence[str], random_text: str) -> str:
    """Return the nonce for a single instance's next run: a sequence number plus ``random_text``."""
    run_number = _run_number(run_nonces[-1]) if run_nonces else None
    return f"r{(run_number or 0) + 1}.{random_text}"


def is_earlier_run(nonce: str, nonces: Collection[str]) -> bool:
    """Return whether ``nonce`` belongs to one of ``nonces`` or to a run that preceded them.

    ``nonces`` holds the nonces of the latest runs that used a state directory. Nonces of older
    releases have no sequence number and count as earlier.
    """
    if nonce in nonces:
        return True
    run_number = _run_number(nonce)
    return run_number is None or run_number < min(filter(None, map(_run_number, nonces)), default=0)


def _run_number(nonce: str) -> int | None:
    match = _RUN_NONCE_PATTERN.fullmatch(nonce)
    return int(match[1]) if match else None


@dataclass(frozen=True, slots=True)
class Lease:
    """The time-limited right of one instance to write DNS."""

    holder: str
    token: FencingToken
    good_until_boot: float = math.inf
    """When the lease expires, in seconds on CLOCK_BOOTTIME; infinite for a single instance."""
    clean_start: bool = False
    """Whether the previous holder stopped cleanly, with no write in flight (`leadership.md` 2.4).
    """
    runs: frozenset[str] | None = None
    """For a single instance, the marker nonces of the current and recent runs that used its state
    directory (`leadership.md` 2.2).
    """

    @property
    def term(self) -> int:
        return self.token.term

    @property
    def is_singleton(self) -> bool:
        """Whether a single instance holds the lease, without an election."""
        return self.runs is not None

    def is_valid_at(self, at_boot: float) -> bool:
        """Return whether the lease is still valid at ``at_boot``, so that a write may start."""
        return at_boot < self.good_until_boot
