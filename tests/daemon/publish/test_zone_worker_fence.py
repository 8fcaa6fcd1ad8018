"""Zone workers take the ownership marker before later writes, and only with the lease."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.decide.events_and_actions import (
    MarkerClaimEnded,
    MarkerRead,
    ReadMarker,
    ReadZone,
    ZoneRead,
)
from dnslb.errors import (
    FenceLost,
    OutcomeUnknown,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import Failure
from dnslb.model.operator_commands import Pause
from tests.daemon.publish.zone_worker_harness import running_zone_worker
from tests.daemon.sample_data import ZONE, lease


async def test_marker_is_taken_before_later_requests(
    autojump_clock: MockClock,
) -> None:
    token = lease().token
    async with running_zone_worker() as harness:
        harness.fence.take_delay_s = 2.0
        harness.worker.claim_marker_nowait(token)
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(1)
        assert harness.provider.calls == []
        assert harness.gate.in_flight_count == 1
        await trio.sleep(2)
        assert harness.fence.taken_tokens == [token]
        assert harness.events[0] == MarkerClaimEnded(ZONE, token)
        assert isinstance(harness.events[1], ZoneRead)


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (FenceLost("a newer writer"), "fenced"),
        (ProviderRefusal("a foreign owner"), "refused"),
        (ProviderTemporary("busy"), "temporary"),
        (OutcomeUnknown("no answer"), "unknown"),
    ],
)
async def test_error_taking_marker_is_reported_as_failure(
    autojump_clock: MockClock, error: ProviderError, kind: str
) -> None:
    async with running_zone_worker() as harness:
        harness.fence.take_errors.append(error)
        harness.worker.claim_marker_nowait(lease().token)
        await trio.sleep(1)
        (event,) = harness.events
        assert isinstance(event, MarkerClaimEnded)
        assert event.failure == Failure(kind, str(error), jitter=0.25)  # type: ignore[arg-type]


async def test_marker_can_be_read_without_lease_and_is_not_modified(
    autojump_clock: MockClock,
) -> None:
    foreign_token = lease(nonce="theirs").token
    async with running_zone_worker() as harness:
        harness.gate.set_lease(None)
        harness.fence.taken_tokens.append(foreign_token)
        harness.worker.read_nowait(ReadMarker(ZONE))
        await trio.sleep(1)
        harness.fence.read_errors.append(ProviderTemporary("busy"))
        harness.worker.read_nowait(ReadMarker(ZONE))
        await trio.sleep(1)
        busy_failure = Failure("temporary", "busy", jitter=0.25)
        assert harness.events == [
            MarkerRead(ZONE, foreign_token),
            MarkerRead(ZONE, None, busy_failure),
        ]
        assert harness.fence.taken_tokens == [foreign_token]


async def test_no_marker_is_taken_without_the_lease_or_under_another(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker() as harness:
        harness.gate.set_lease(lease(term=1))
        harness.worker.claim_marker_nowait(lease().token)
        await trio.sleep(1)
        harness.gate.set_lease(None)
        harness.worker.claim_marker_nowait(lease(term=1).token)
        await trio.sleep(1)
        harness.gate.set_lease(lease())
        harness.gate.close("not sent: this instance is stopping")
        harness.worker.claim_marker_nowait(lease().token)
        await trio.sleep(1)
        assert harness.fence.taken_tokens == []
        failure_kinds = [
            event.failure.kind
            for event in harness.events
            if isinstance(event, MarkerClaimEnded) and event.failure
        ]
        assert failure_kinds == ["gated"] * 3


async def test_taking_a_marker_ends_with_the_lease(autojump_clock: MockClock) -> None:
    async with running_zone_worker() as harness:
        harness.fence.take_delay_s = 20.0
        harness.worker.claim_marker_nowait(lease().token)
        await trio.sleep(1)
        harness.gate.set_lease(None)
        await trio.sleep(1)
        (event,) = harness.events
        assert isinstance(event, MarkerClaimEnded)
        assert event.failure.is_cancelled
        assert event.took_s == pytest.approx(1)
        assert event.failure.kind == "unknown"
        assert "lease" in event.failure.sentence
        assert (harness.fence.taken_tokens, harness.gate.in_flight_count) == ([], 0)


async def test_pause_does_not_block_taking_marker(autojump_clock: MockClock) -> None:
    """Taking the marker does not change what is published."""
    async with running_zone_worker() as harness:
        harness.pauses_by_scope[""] = Pause("", "kim", "a test", 0.0, None)
        harness.worker.claim_marker_nowait(lease().token)
        await trio.sleep(1)
        assert harness.events == [MarkerClaimEnded(ZONE, lease().token)]
