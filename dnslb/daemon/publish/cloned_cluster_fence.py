"""Stops a Raft cluster from taking over a zone that a copy or a re-creation of it owns.

A cluster bootstrapped by accident, from a member's emptied directory, has a newer epoch than the
real one and could take every zone from it. So an ownership marker that is seen for the first time
must be absent, have our own epoch, or have a different owner. Otherwise the operator must confirm
the takeover (`leadership.md` 5.3), as ``dnslb cluster join`` does for the single instance on its
host.

A copy of a single-member cluster's directory (a cloned machine, a restored backup) has the same
epoch and is a quorum on its own. The two copies would take the zone from each other forever. So an
instance stops writing a zone when another process has set its marker in a term that only this
instance can have led (`leadership.md` 5.2).

With `--raft-new-epoch`, if the marker is not older than ours (its writer's clock was ahead of ours
when this cluster was bootstrapped), the cluster first raises its epoch above the marker's.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Protocol

import trio

from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import FenceLost, ProviderError, ProviderRefusal, ProviderTemporary, StoreError
from dnslb.model.election.lease import UNOWNED_EPOCH, FencingToken, Takeover
from dnslb.ports import Fence


class MarkerHistory(Protocol):
    """The cluster's replicated record of the zones whose ownership markers it has taken."""

    def knows_marker(self, zone: str) -> bool: ...

    def handed_over_markers(self, zone: str) -> Collection[FencingToken]:
        """Return the zone's markers of the single instances that this cluster has replaced."""

    async def record_marker(self, zone: str) -> None:
        """Record that the cluster has taken the zone's ownership marker. Raises `StoreError`."""

    async def take_over_zone(self, zone: str, epoch: int) -> None:
        """Record the zone's marker, and immediately start a new term with an epoch above ``epoch``.

        Raises `StoreError`.
        """


class EpochCheckingFence:
    """A `dnslb.ports.Fence` wrapper that checks the epoch and writer of a zone's ownership marker
    before replacing it.

    With ``force_new_epoch`` (--raft-new-epoch), zones of another epoch may be taken over. Each zone
    is taken over only once per process, so that two clusters with that flag do not take it from
    each other forever.

    ``sole_voter_since`` returns the term after which only this process can have been leader, or
    None if there are other voters.
    """

    def __init__(
        self,
        fence: Fence,
        marker_history: MarkerHistory,
        *,
        force_new_epoch: bool,
        sole_voter_since: Callable[[], int | None] = lambda: None,
    ) -> None:
        self._fence = fence
        self._marker_history = marker_history
        self._force_new_epoch = force_new_epoch
        self._get_sole_voter_since_term = sole_voter_since
        self._checked_zones: set[str] = set()
        self._gone_markers: dict[str, set[FencingToken]] = {}
        """By zone, the handed-over markers that are known to be gone, to save further reads."""

    async def read(self, zone: str) -> FencingToken | None:
        return await self._fence.read(zone)

    async def take(
        self, zone: str, token: FencingToken, takeover: Takeover = Takeover()
    ) -> tuple[str, ...]:
        await self._remove_handed_over_marker(zone)
        if self._force_new_epoch and zone not in self._checked_zones:
            await self._raise_epoch_above_marker(zone, await self._fence.read(zone), token)
        elif not self._marker_history.knows_marker(zone):
            self._check_epoch(zone, await self._fence.read(zone), token)
        elif (since_term := self._get_sole_voter_since_term()) is not None:
            _check_clone(zone, await self._fence.read(zone), token, since_term)
        listed_names = await self._fence.take(zone, token, takeover)
        self._checked_zones.add(zone)
        try:
            await self._marker_history.record_marker(zone)
        except StoreError as error:
            raise ProviderTemporary(
                f"updates to {zone} are delayed: this instance claimed the zone's ownership "
                "marker, but could not record the claim in the cluster state, and will retry: "
                f"{error}"
            ) from error
        return listed_names

    async def _remove_handed_over_marker(self, zone: str) -> None:
        markers = set(self._marker_history.handed_over_markers(zone))
        if not markers <= self._gone_markers.get(zone, set()):
            marker = await self._fence.read(zone)
            if marker in markers:
                await self._fence.reset(zone, only=marker)
            self._gone_markers[zone] = markers

    async def _raise_epoch_above_marker(
        self, zone: str, marker: FencingToken | None, token: FencingToken
    ) -> None:
        if marker is None or marker.owner_id != token.owner_id or marker == token:
            return
        if (marker.epoch, marker.term) < (token.epoch, token.term):
            return
        reason = "retrying with a newer epoch, as --raft-new-epoch requests"
        try:
            await self._marker_history.take_over_zone(zone, marker.epoch)
        except StoreError as error:
            reason = f"--raft-new-epoch cannot raise the epoch yet: {error}"
        raise ProviderTemporary(
            f"{zone} is not updated yet, because another installation wrote its ownership marker "
            f"(epoch {marker.epoch}; this cluster has epoch {token.epoch}): {reason}"
        )

    def _check_epoch(self, zone: str, marker: FencingToken | None, token: FencingToken) -> None:
        if marker is None or marker.owner_id != token.owner_id:
            return
        if marker.epoch in (token.epoch, UNOWNED_EPOCH):
            return
        refusal = ProviderRefusal(
            f"another installation with the same owner id {marker.owner_id!r} holds the ownership "
            f"marker, so dnslb does not update {zone}"
        )
        refusal.next_step = (
            "if this cluster replaces that installation, stop the old one, run "
            f"'dnslb fence reset {zone} --config FILE' with this daemon's flags, then run dnslbctl "
            "sync. If this member lost its data, move its state directory away and start it "
            "without --raft-bootstrap"
        )
        raise refusal

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        await self._fence.reset(zone, only=only)


def _check_clone(zone: str, marker: FencingToken | None, token: FencingToken, since: int) -> None:
    if marker is None or marker[:2] != token[:2]:
        return
    if marker.nonce == token.nonce or marker.term <= since:
        return
    raise FenceLost(
        "another process is running with a copy of this member's directory, for example on a "
        f"cloned machine or from a restored backup. It took the ownership marker of {zone}, so "
        "this instance has stopped writing. Stop one of the two processes; to keep this "
        f"instance, run 'dnslb fence reset {zone} --config FILE'"
    )


MARKER_READ_TIMEOUT_S = 2.0
"""The time limit for reading the epochs from the zones' ownership markers.

It is short because the instance already holds the Kubernetes Lease, but cannot write to DNS until
the reading has ended.
"""
MARKER_READ_CONCURRENCY_MAX = 8


async def highest_epoch(bundle: ProviderBundle | None, owner_id: str, names: Iterable[str]) -> int:
    """Return the highest epoch in the ownership markers that ``owner_id`` has in the zones of
    ``names``, or 0 if there are none.

    Markers that cannot be read in time are skipped. If one of those has a higher epoch than the
    caller then chooses, writes to that zone are refused later.
    """
    if bundle is None or bundle.fence is None:
        return 0
    fence = bundle.fence
    pending_names = iter(names)
    seen_zones = set[str]()
    epochs = [0]

    async def read_markers() -> None:
        for name in pending_names:
            await trio.lowlevel.checkpoint()
            with suppress(ProviderError):  # The zone's worker will hit the error and report it.
                zone = await bundle.provider.find_zone(name)
                if zone is None or zone in seen_zones:
                    continue
                seen_zones.add(zone)
                token = await fence.read(zone)
                if token is not None and token.owner_id == owner_id:
                    epochs.append(token.epoch)

    with trio.move_on_after(MARKER_READ_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for _ in range(MARKER_READ_CONCURRENCY_MAX):
                nursery.start_soon(read_markers)
    return max(epochs)
