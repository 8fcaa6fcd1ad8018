"""Determining a name's records from several responses."""

import random

import pytest
from trio.testing import MockClock

from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import RECORDS_MAX, LookupFailed, LookupResult, RecordTracker

ALL_ADDRESSES = tuple(f"192.0.2.{i}" for i in range(1, 101))
IP_A, IP_B, IP_C = ALL_ADDRESSES[:3]


class Name:
    """A watched name, which is resolved at once for each result in `records_after_response`."""

    def __init__(self, clock: MockClock, *known_records: str) -> None:
        self._clock = clock
        self._result: LookupResult[str] | LookupFailed = LookupResult(())
        self.down_addresses: set[str] = set()
        self.tracker = RecordTracker(
            self._lookup, known_records, Clock(), self.down_addresses.__contains__
        )

    async def _lookup(self) -> LookupResult[str]:
        if isinstance(self._result, LookupFailed):
            raise self._result
        return self._result

    async def records_after_response(
        self, *records: str, error: str = "", response_count: int = 1
    ) -> set[str]:
        for _ in range(response_count):
            self._result = LookupResult(records, 60.0, error)
            await self.refresh()
        return set(self.tracker.known_records)

    async def refresh(self) -> None:
        self._clock.jump(300)
        await self.tracker.poll_records()

    async def records_after_failure(self, *listed_records: str) -> set[str]:
        self._result = LookupFailed("cannot be looked up", listed_records)
        await self.refresh()
        return set(self.tracker.known_records)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subset_size", "record_count"), [(3, 10), (1, 2), (8, 9), (8, 20), (8, 100)]
)
@pytest.mark.parametrize("is_new", [True, False])
async def test_records_are_retained_while_responses_return_random_subsets(
    mock_clock: MockClock, subset_size: int, record_count: int, is_new: bool
) -> None:
    """Consul gives 3 of 10 by UDP, and Route 53 at most 8."""
    rng = random.Random(7)
    name = Name(mock_clock, *([] if is_new else ALL_ADDRESSES[:record_count]))
    seen_records: set[str] = set()
    for _ in range(1000):
        seen_records.update(response := rng.sample(ALL_ADDRESSES[:record_count], subset_size))
        records = await name.records_after_response(*response)
        assert records >= seen_records
    assert records == set(ALL_ADDRESSES[:record_count])
    assert await name.records_after_response(IP_A, response_count=1000) == {IP_A}, (
        "the others have left for good"
    )


@pytest.mark.parametrize(
    ("stable_count", "responses_to_drop"), [(1, 13), (10, 6), (100, 3), (5000, 3)]
)
async def test_previously_stable_record_is_dropped_soon_after_it_disappears(
    mock_clock: MockClock, stable_count: int, responses_to_drop: int
) -> None:
    name = Name(mock_clock)
    await name.records_after_response(IP_A, IP_B, IP_C, response_count=stable_count)
    assert await name.records_after_response(IP_A, IP_B, response_count=responses_to_drop - 1) == {
        IP_A,
        IP_B,
        IP_C,
    }
    assert await name.records_after_response(IP_A, IP_B) == {IP_A, IP_B}


async def test_long_absence_of_one_record_does_not_delay_dropping_others(
    mock_clock: MockClock,
) -> None:
    """One server after the other is taken out of a registry for maintenance."""
    name = Name(mock_clock)
    await name.records_after_response(IP_A, IP_B, IP_C, response_count=200)
    assert await name.records_after_response(IP_B, IP_C, response_count=100) == {IP_B, IP_C}
    assert await name.records_after_response(IP_A, IP_B, IP_C) == {IP_A, IP_B, IP_C}
    assert await name.records_after_response(IP_A, IP_C, response_count=10) == {IP_A, IP_C}


async def test_unhealthy_record_is_dropped_after_three_responses_without_it(
    mock_clock: MockClock,
) -> None:
    name = Name(mock_clock, IP_A, IP_B)
    name.down_addresses.update((IP_A, IP_B))
    assert await name.records_after_response(IP_B, response_count=2) == {IP_A, IP_B}
    assert await name.records_after_response(IP_B) == {IP_B}


async def test_empty_or_failed_lookups_do_not_drop_records(mock_clock: MockClock) -> None:
    name = Name(mock_clock, IP_A, "2001:db8::1")
    await name.records_after_response(response_count=100)
    assert name.tracker.problem == "has no records"
    await name.records_after_failure()
    assert name.tracker.problem == "cannot be looked up"
    assert await name.records_after_response(IP_A, error="AAAA", response_count=100) == {
        IP_A,
        "2001:db8::1",
    }
    assert not name.tracker.problem


async def test_hosts_file_entries_are_used_only_until_dns_responds(
    mock_clock: MockClock,
) -> None:
    name = Name(mock_clock)
    assert await name.records_after_failure(IP_A) == {IP_A}
    assert await name.records_after_failure(IP_A) == {IP_A}
    assert not name.tracker.problem
    assert await name.records_after_response(IP_B) == {IP_A, IP_B}
    assert await name.records_after_failure(IP_C) == {IP_A, IP_B}
    assert name.tracker.problem


@pytest.mark.slow
async def test_retained_records_are_capped_at_per_name_limit(mock_clock: MockClock) -> None:
    rng, name = random.Random(7), Name(mock_clock)
    address_pool = [f"198.51.100.{i}" for i in range(3 * RECORDS_MAX)]
    for _ in range(500):
        records = await name.records_after_response(*rng.sample(address_pool, 8))
    assert len(records) == RECORDS_MAX
    assert await name.records_after_response(*address_pool) == set(address_pool), (
        "all that an answer has count"
    )
