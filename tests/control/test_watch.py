"""A reader of the watch stream converges on the latest state, whatever the order of events."""

import json
from collections.abc import Callable
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import pytest
import trio
from hypothesis import given, strategies as st

from dnslb.control.serializers import VoteLookup, watch_lb_fields, watch_row
from dnslb.control.watch import (
    CLIENT_LAG_S_MAX,
    HEARTBEAT_INTERVAL_S,
    SEND_INTERVAL_S,
    EndpointIndex,
    LeaderCache,
    WatchState,
    WatchStreamer,
    delta_between,
    snapshot_chunks,
)
from dnslb.model.election.cluster import ClusterView
from dnslb.model.views.status import ControllerStatus, EndpointView, LoadBalancerView
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Verdict
from tests.control.watch_streams import (
    BASE_STATUS,
    ClientState,
    EventReader,
    watch_state,
    with_votes,
)
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW,
    SINGLETON_CLUSTER,
    FakeOperations,
    ep,
    make_change,
    make_lb_view,
    make_log_entry,
    make_status,
)
from tests.fake_clock import FakeClock


def expected_lbs(status: ControllerStatus) -> dict[str, Any]:
    vote_lookup = VoteLookup(status, NOW)
    lbs_by_name = {
        name: {
            **watch_lb_fields(lb_view),
            "rows": [watch_row(e, vote_lookup) for e in lb_view.endpoints],
        }
        for name, lb_view in status.loadbalancers.items()
    }
    return json.loads(json.dumps(lbs_by_name))  # type: ignore[no-any-return]


VOTE_STRATEGY = st.sampled_from((UNKNOWN, UP, DOWN))


def make_rows_getter(rows: tuple[EndpointView, ...]) -> Callable[[], tuple[EndpointView, ...]]:
    return lambda: rows


@st.composite
def status_strategy(draw: st.DrawFn) -> ControllerStatus:
    """Any status of the same configuration: views are new objects only where they differ."""
    monitor_count = len(BASE_STATUS.monitors)
    votes_by_agent = {
        name: bytes(draw(st.lists(VOTE_STRATEGY, min_size=monitor_count, max_size=monitor_count)))
        for name in draw(st.sets(st.sampled_from(("a1", "a2", "a3"))))
    }
    status = with_votes(BASE_STATUS, votes_by_agent)
    lbs_by_name: dict[str, LoadBalancerView] = {}
    for name, lb_view in BASE_STATUS.loadbalancers.items():
        if draw(st.integers(0, 5)) == 0:
            continue  # it left the configuration
        rows = list(lb_view.endpoints)
        for i in draw(st.sets(st.integers(0, len(rows) - 1))):
            up_count = draw(st.integers(0, 3))
            rows[i] = rows[i]._replace(verdict=Verdict("unknown", up_count, 3 - up_count, 0))
        if draw(st.booleans()):
            rows = rows[:-1]
        summary = draw(st.sampled_from((lb_view.sentence, "one", "two")))
        endpoints = tuple(rows) if rows != list(lb_view.endpoints) else lb_view.endpoints
        is_unchanged = endpoints is lb_view.endpoints and summary == lb_view.sentence
        lbs_by_name[name] = (
            lb_view
            if is_unchanged
            else replace(lb_view, sentence=summary, build=make_rows_getter(endpoints))
        )
    return replace(status, loadbalancers=lbs_by_name)


def delta_message(old_state: WatchState, new_state: WatchState, index: EndpointIndex) -> Any:
    delta = delta_between(old_state, new_state, index)
    assert delta is not None
    return json.loads(b"".join(delta.chunks(1)).partition(b"data: ")[2])


@pytest.mark.slow
@given(st.lists(status_strategy(), max_size=4))
def test_applying_deltas_gives_the_newest_status(statuses: list[ControllerStatus]) -> None:
    index, client_state = EndpointIndex(), ClientState()
    old_state = watch_state(BASE_STATUS)
    client_state.apply_event(b"".join(snapshot_chunks(1, old_state)))
    list(index.rebuild(BASE_STATUS))
    for status in statuses:
        new_state = watch_state(status)
        delta = delta_between(old_state, new_state, index)
        assert delta is not None
        client_state.apply_event(b"".join(delta.chunks(client_state.seq + 1)))
        assert client_state.lbs == expected_lbs(status)
        old_state = new_state


def test_delta_includes_changed_votes_even_if_views_are_unchanged() -> None:
    index = EndpointIndex()
    list(index.rebuild(BASE_STATUS))
    votes = bytes([UP] * len(BASE_STATUS.monitors))
    new_status = with_votes(BASE_STATUS, {"a1": bytes([DOWN]) + votes[1:]})
    delta = delta_message(watch_state(BASE_STATUS), watch_state(new_status), index)
    assert [row[6] for row in delta["rows"]["n0"].values()] == ["duu"]


def test_unchanged_status_yields_empty_delta() -> None:
    delta = delta_between(
        watch_state(BASE_STATUS), watch_state(replace(BASE_STATUS, revision=9)), EndpointIndex()
    )
    assert delta is not None
    assert delta.is_empty
    assert delta_message(
        watch_state(BASE_STATUS), watch_state(replace(BASE_STATUS, revision=9)), EndpointIndex()
    ).keys() == {
        "seq",
        "at",
    }


def test_one_changed_endpoint_yields_one_delta_row() -> None:
    index = EndpointIndex()
    list(index.rebuild(BASE_STATUS))
    lb_view = BASE_STATUS.loadbalancers["n1"]
    rows = (lb_view.endpoints[0]._replace(published=False), *lb_view.endpoints[1:])
    new_status = replace(
        BASE_STATUS,
        loadbalancers={**BASE_STATUS.loadbalancers, "n1": replace(lb_view, build=lambda: rows)},
    )
    delta = delta_message(watch_state(BASE_STATUS), watch_state(new_status), index)
    assert {name: [*rows] for name, rows in delta["rows"].items()} == {"n1": ["0"]}
    assert "lbs" not in delta


@pytest.mark.parametrize("difference", ["monitors", "freshness"])
def test_incomparable_votes_require_new_snapshot(difference: str) -> None:
    index = EndpointIndex()
    list(index.rebuild(BASE_STATUS))
    new_status = BASE_STATUS
    if difference == "monitors":
        new_status = make_status(*BASE_STATUS.loadbalancers.values())
    else:
        new_status = replace(
            BASE_STATUS,
            agents=(replace(BASE_STATUS.agents[0], fresh=False), *BASE_STATUS.agents[1:]),
        )
    assert delta_between(watch_state(BASE_STATUS), watch_state(new_status), index) is None


# --------------------------------------------------------------------------------- the stream


def make_watch_streams(operations: FakeOperations) -> WatchStreamer:
    clock = FakeClock()
    return WatchStreamer(
        operations, operations, INSTANCE_INFO, clock, LeaderCache(None, operations, clock)
    )


async def test_stream_sends_snapshot_then_heartbeats(autojump_clock: trio.abc.Clock) -> None:
    operations = FakeOperations(BASE_STATUS, entries=(make_log_entry(), make_log_entry()))
    streams = make_watch_streams(operations)
    async with aclosing(streams.stream(trio.Event())) as stream:
        reader = EventReader(stream)
        assert await reader.next_event() == "snapshot"
        assert streams.stream_count == 1
        assert reader.client_state.lbs == expected_lbs(BASE_STATUS)
        assert reader.client_state.events == [1, 2]
        began_at = trio.current_time()
        for _ in range(3):
            assert await reader.next_event() == "delta"
        assert trio.current_time() - began_at == pytest.approx(3 * HEARTBEAT_INTERVAL_S)
        assert reader.client_state.lbs == expected_lbs(BASE_STATUS)
    assert streams.stream_count == 0


async def test_changes_are_sent_immediately_but_rate_limited(
    autojump_clock: trio.abc.Clock,
) -> None:
    operations = FakeOperations(BASE_STATUS)
    async with aclosing(make_watch_streams(operations).stream(trio.Event())) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        began_at = trio.current_time()
        for index in range(1, 4):
            operations.set_status(replace(BASE_STATUS, changes=(make_change(f"c{index}"),)))
            await reader.next_event()
            assert reader.client_state.other_fields["changes"][0]["id"] == f"c{index}"
        assert trio.current_time() - began_at == pytest.approx(3 * SEND_INTERVAL_S)


async def test_new_events_arrive_with_next_heartbeat(autojump_clock: trio.abc.Clock) -> None:
    operations = FakeOperations(BASE_STATUS, entries=(make_log_entry(),))
    async with aclosing(make_watch_streams(operations).stream(trio.Event())) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        operations.append_log(make_log_entry("second"))
        operations.append_log(make_log_entry("third"))
        await reader.next_event()
        assert reader.client_state.events == [1, 2, 3]


async def test_a_slow_reader_gets_the_newest_in_a_fresh_snapshot(
    autojump_clock: trio.abc.Clock,
) -> None:
    operations = FakeOperations(BASE_STATUS)
    async with aclosing(make_watch_streams(operations).stream(trio.Event())) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        for index in range(1, 50):
            operations.set_status(replace(BASE_STATUS, changes=(make_change(f"c{index}"),)))
            await trio.sleep(CLIENT_LAG_S_MAX / 10)
        assert await reader.next_event() == "snapshot"
        assert reader.client_state.other_fields["changes"][0]["id"] == "c49"
        assert reader.client_state.seq == 2


async def test_a_stream_ends_when_the_server_closes(autojump_clock: trio.abc.Clock) -> None:
    closing_event = trio.Event()
    streams = make_watch_streams(FakeOperations(BASE_STATUS))
    async with aclosing(streams.stream(closing_event)) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        closing_event.set()
        with pytest.raises(StopAsyncIteration):
            await reader.next_event()


async def test_a_stream_that_waits_ends_within_a_heartbeat(
    autojump_clock: trio.abc.Clock,
) -> None:
    closing_event = trio.Event()
    streams = make_watch_streams(FakeOperations(BASE_STATUS))
    async with aclosing(streams.stream(closing_event)) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reader.next_event)
            await trio.sleep(SEND_INTERVAL_S * 2)
            closing_event.set()
            began_at = trio.current_time()
        with pytest.raises(StopAsyncIteration):
            await reader.next_event()
        assert trio.current_time() - began_at <= HEARTBEAT_INTERVAL_S
    assert streams.stream_count == 0


async def test_reload_sends_snapshot_and_deltas_resume(
    autojump_clock: trio.abc.Clock,
) -> None:
    operations = FakeOperations(BASE_STATUS)
    async with aclosing(make_watch_streams(operations).stream(trio.Event())) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        reloaded_status = make_status(
            make_lb_view("new", ep("tcp://10.1.1.1:80"), ep("tcp://10.1.1.2:80"))
        )
        operations.set_status(reloaded_status)
        assert await reader.next_event() == "snapshot"
        operations.set_status(with_votes(reloaded_status, {"a2": bytes([DOWN, UP])}))
        assert await reader.next_event() == "delta"
        assert [row[6] for row in reader.client_state.lbs["new"]["rows"]] == ["udu", "uuu"]


class AgeingOperations(FakeOperations):
    """Shows a member whose last contact has a different age on each request."""

    def view(self) -> ClusterView:
        (local_member,) = SINGLETON_CLUSTER.members
        peer = replace(local_member, id="b", is_self=False, last_contact_s=trio.current_time() % 1)
        return replace(SINGLETON_CLUSTER, members=(local_member, peer))


async def test_age_only_updates_are_sent_with_heartbeat(autojump_clock: trio.abc.Clock) -> None:
    operations = AgeingOperations(BASE_STATUS)
    async with aclosing(make_watch_streams(operations).stream(trio.Event())) as stream:
        reader = EventReader(stream)
        await reader.next_event()
        began_at, contact_ages = trio.current_time(), []
        async with trio.open_nursery() as nursery:

            async def churn_status() -> None:
                while True:  # invisible changes create a new status ten times a second
                    operations.set_status(
                        replace(operations.status.value, revision=operations.status.revision)
                    )
                    await trio.sleep(SEND_INTERVAL_S)

            nursery.start_soon(churn_status)
            for _ in range(3):
                await reader.next_event()
                contact_ages.append(
                    reader.client_state.other_fields["members"][1]["last_contact_seconds"]
                )
            nursery.cancel_scope.cancel()
        assert trio.current_time() - began_at >= 3 * HEARTBEAT_INTERVAL_S
        assert len({*contact_ages}) == 3
