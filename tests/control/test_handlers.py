"""Each route's response to valid and invalid requests, tested without sockets."""

import json
import os
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from dnslb.control.handlers import WATCHERS_MAX, ControlHandlers
from dnslb.control.reload_requests import ReloadOptions
from dnslb.control.serializers import RoundTripLookup
from dnslb.errors import CommandRefused, InstanceStopping
from dnslb.model.checks.monitor import Monitor
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.net.clock import Clock
from dnslb.net.http.messages import ServerRequest
from dnslb.net.listeners import PeerIdentity, UnixCredentials
from dnslb.net.tls import CertificateNames
from tests.control.handler_harness import LOCAL_PEER, STATUS, FrozenClock, read_body
from tests.control.user_names import own_user_name
from tests.doubles.operations import (
    INSTANCE_INFO,
    FakeOperations,
    ep,
    make_lb_view,
    make_log_entry,
    make_status,
)
from tests.fake_clock import FakeClock


def make_handlers(operations: FakeOperations) -> ControlHandlers:
    return ControlHandlers(operations, operations, INSTANCE_INFO, FrozenClock())


async def call_api(
    operations: FakeOperations,
    request_target: str,
    body: object = None,
    *,
    method: str = "",
    peer: PeerIdentity = LOCAL_PEER,
) -> tuple[int, Any]:
    """Return the status and decoded body. Every response must be JSON, and name its sender."""
    path, _, query = request_target.partition("?")
    request = ServerRequest(
        method or ("GET" if body is None else "POST"),
        path,
        query,
        body=body if isinstance(body, bytes) else json.dumps(body).encode(),
        peer=peer,
    )
    response = await make_handlers(operations)(request)
    assert ("Dnslb-Version", "0.1.0") in response.headers
    assert "Dnslb-Time" in dict(response.headers)
    assert response.content_type == "application/json"
    return response.status, json.loads(await read_body(response))


def handlers_with_rtt(get_round_trip_s: RoundTripLookup, clock: Clock) -> ControlHandlers:
    """Return the round-trip time that the instance with the agent a2 measured."""
    operations, instance_info = FakeOperations(STATUS), replace(INSTANCE_INFO, instance_id="a2")
    return ControlHandlers(
        operations, operations, instance_info, clock, get_round_trip_s=get_round_trip_s
    )


async def test_reload_returns_all_errors_or_success_message() -> None:
    handlers = make_handlers(FakeOperations(STATUS))
    request = ServerRequest("POST", "/v1/reload", "", body=b"{}", peer=LOCAL_PEER)
    assert (await handlers(request)).status == 409
    reply = CommandReply(False, ("first: wrong", "second: wrong"))

    async def reload(options: ReloadOptions) -> CommandReply:
        await trio.lowlevel.checkpoint()
        assert options == ReloadOptions()
        return reply

    operations = FakeOperations(STATUS)
    handlers = ControlHandlers(
        operations, operations, INSTANCE_INFO, FrozenClock(), reloads=SimpleNamespace(reload=reload)
    )
    error_response = await handlers(request)
    assert error_response.status == 409
    assert json.loads(await read_body(error_response))["error"] == "first: wrong\nsecond: wrong"
    reply = CommandReply(True, ("reloaded",))
    success_body = json.loads(await read_body(await handlers(request)))
    assert success_body == {"ok": True, "sentences": ["reloaded"]}
    # A typo must not turn a check into a reload.
    typo = ServerRequest("POST", "/v1/reload", "", body=b'{"chek": true}', peer=LOCAL_PEER)
    assert (await handlers(typo)).status == 400


async def test_only_local_agent_vote_includes_round_trip_time() -> None:
    def get_round_trip_s(monitor: Monitor) -> float | None:
        return 0.0123456789 if monitor.host == "192.0.2.1" else None

    async def fetch_votes(path: str) -> Any:
        response = await handlers_with_rtt(get_round_trip_s, FrozenClock())(
            ServerRequest("GET", path, "", peer=LOCAL_PEER)
        )
        body = json.loads(await read_body(response))
        return [endpoint["votes"] for endpoint in (body["endpoints"] if "why" in path else body)]

    endpoint_votes = await fetch_votes("/v1/endpoints")
    for first_votes, second_votes in (
        endpoint_votes[:2],
        await fetch_votes("/v1/why/www.example.org"),
    ):
        assert first_votes["a2"]["round_trip_seconds"] == 0.012346
        other_votes = (first_votes["a1"], first_votes["a3"], *second_votes.values())
        assert all("round_trip_seconds" not in vote for vote in other_votes)


async def test_watch_stream_omits_round_trip_times(autojump_clock: trio.abc.Clock) -> None:
    queried_monitors: list[Monitor] = []

    def get_round_trip_s(monitor: Monitor) -> float:
        queried_monitors.append(monitor)
        return float(len(queried_monitors))

    request = ServerRequest("GET", "/v1/watch", "", peer=LOCAL_PEER)
    body = (await handlers_with_rtt(get_round_trip_s, FakeClock())(request)).body
    assert isinstance(body, AsyncGenerator)
    stream_data = b""
    with trio.fail_after(10):
        async with aclosing(body) as chunks:
            while stream_data.count(b"event: delta") < 3:
                stream_data += await anext(chunks)
    assert b"192.0.2.1" in stream_data
    assert b"round_trip" not in stream_data
    assert queried_monitors == []


async def test_overrides_are_an_error_while_the_stored_state_is_unread(autojump_clock) -> None:
    operations = FakeOperations(replace(STATUS, is_state_loaded=False))
    status, body = await call_api(operations, "/v1/overrides")
    assert status == 503
    assert "has not read its stored state" in json.dumps(body)


async def test_overrides_wait_for_the_stored_state(autojump_clock, nursery) -> None:
    operations = FakeOperations(replace(STATUS, is_state_loaded=False))

    async def load_state() -> None:
        await trio.sleep(1)
        operations.set_status(STATUS)

    nursery.start_soon(load_state)
    assert await call_api(operations, "/v1/overrides") == (200, [])
    assert operations.status.value.is_state_loaded


async def test_read_routes_return_status_members_endpoints_and_explanations() -> None:
    operations = FakeOperations(STATUS)
    status, body = await call_api(operations, "/v1/status")
    assert (status, body["instance_id"], body["role"]) == (200, "here", "leader")
    assert (await call_api(operations, "/v1/members"))[1][0]["id"] == "here"
    assert len((await call_api(operations, "/v1/endpoints"))[1]) == 3
    assert [
        endpoint["lb"]
        for endpoint in (await call_api(operations, "/v1/endpoints?lb=API.example.org."))[1]
    ] == ["api.example.org"]
    assert len((await call_api(operations, "/v1/endpoints?called=192.0.2.1"))[1]) == 2
    assert [c["id"] for c in (await call_api(operations, "/v1/changes"))[1]] == ["c0ffee01"]
    assert len((await call_api(operations, "/v1/changes?all=1"))[1]) == 2
    assert (await call_api(operations, "/v1/overrides"))[1] == []
    explanation = (await call_api(operations, "/v1/why/www.example.org"))[1]
    assert (explanation["name"], len(explanation["endpoints"])) == ("www.example.org", 2)
    assert (await call_api(operations, "/v1/why/www.example.org?at=5m"))[1]["endpoints"] == []


@pytest.mark.parametrize(
    ("target", "status", "message"),
    [
        ("/", 404, "unknown path /; API paths start with /v1"),
        ("/v2/status", 404, "unknown path /v2/status"),
        ("/v1/why", 404, "unknown path /v1/why"),
        ("/v1/why/", 400, "got an empty string"),
        ("/v1/why/a/b", 400, "expected /v1/why/NAME"),
        ("/v1/why/nobody.example.org", 404, "unknown load balancer nobody.example.org"),
        ("/v1/why/%20", 400, "expected a DNS name"),
        ("/v1/why/www.example.org?at=x", 400, "invalid time"),
        ("/v1/why/www.example.org?at=1d", 404, "no decision is recorded for www.example.org"),
        ("/v1/endpoints?lb=nobody", 404, "unknown load balancer nobody"),
        ("/v1/changes?all=yes", 400, "all: expected 0 or 1"),
        ("/v1/events?after=-1", 400, "after: expected a whole number"),
        ("/v1/events?follow=%FF", 400, "Invalid query string"),
    ],
)
async def test_invalid_request_returns_error_message(
    target: str, status: int, message: str
) -> None:
    actual_status, body = await call_api(FakeOperations(STATUS), target)
    assert (actual_status, message in body["error"]) == (status, True), body


async def test_wrong_method_returns_405_with_allowed_methods() -> None:
    status, body = await call_api(FakeOperations(STATUS), "/v1/status", {})
    assert (status, body["error"]) == (405, "Method not allowed; use GET, HEAD.")
    assert (await call_api(FakeOperations(STATUS), "/v1/commands"))[0] == 405


# ------------------------------------------------------------------------------------ commands


async def test_command_is_attributed_to_calling_user() -> None:
    operations = FakeOperations(STATUS, command_reply=CommandReply(True, ("one", "two")))
    request = {"kind": "drain", "subjects": ["192.0.2.1"], "reason": "r", "timeout": 3}
    assert await call_api(operations, "/v1/commands", request) == (
        200,
        {"ok": True, "sentences": ["one", "two"]},
    )
    username = own_user_name()
    assert operations.commands == [
        (Command("drain", ("192.0.2.1",), username, "r", keep_others=True), 3.0)
    ]


async def test_client_supplied_by_field_is_rejected() -> None:
    operations = FakeOperations(STATUS)
    status, body = await call_api(operations, "/v1/commands", {"kind": "sync", "by": "root"})
    assert (status, operations.commands) == (400, [])
    assert "unknown key 'by'" in body["error"]


@pytest.mark.parametrize(
    ("peer", "author"),
    [
        (PeerIdentity(credentials=UnixCredentials(1, 4_000_000_000, 1)), "uid 4000000000"),
        (PeerIdentity(address=("192.0.2.9", 1)), "192.0.2.9:1"),
        (PeerIdentity(certificate_names=CertificateNames("ops-1", ())), "ops-1"),
    ],
)
async def test_command_author_is_derived_from_available_peer_identity(
    peer: PeerIdentity, author: str
) -> None:
    operations = FakeOperations(STATUS)
    await call_api(operations, "/v1/commands", {"kind": "sync"}, peer=peer)
    assert operations.commands[0][0].by == author


async def test_hung_user_lookup_falls_back_to_uid(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.abc.Clock
) -> None:
    async def hang(*arguments: object, **options: object) -> str:
        await trio.sleep(3600)
        return "late"

    monkeypatch.setattr(trio.to_thread, "run_sync", hang)
    operations = FakeOperations(STATUS)
    with trio.fail_after(2):
        await call_api(operations, "/v1/commands", {"kind": "sync"})
    assert operations.commands[0][0].by == f"uid {os.getuid()}"


async def test_refused_command_returns_409_with_message() -> None:
    operations = FakeOperations(
        STATUS, command_reply=CommandRefused("that is the last living endpoint")
    )
    assert await call_api(operations, "/v1/commands", {"kind": "sync"}) == (
        409,
        {"error": "that is the last living endpoint", "kind": "refused"},
    )
    operations.command_reply = CommandReply(False, ("not within the time",))
    assert (await call_api(operations, "/v1/commands", {"kind": "sync"}))[0] == 409


async def test_command_to_a_stopping_instance_is_refused_with_409() -> None:
    operations = FakeOperations(STATUS, command_reply=InstanceStopping("this instance is stopping"))
    assert await call_api(operations, "/v1/commands", {"kind": "sync"}) == (
        409,
        {"error": "this instance is stopping", "kind": "refused"},
    )


async def test_command_without_leader_returns_503() -> None:
    operations = FakeOperations(STATUS, members=ClusterView("candidate", 3, None, ()))
    status, body = await call_api(operations, "/v1/commands", {"kind": "sync"})
    assert (status, body["kind"], operations.commands) == (503, "no-leader", [])


async def test_raft_commands_are_delegated_to_cluster() -> None:
    operations = FakeOperations(STATUS)
    status, body = await call_api(operations, "/v1/raft", {"command": "leader"})
    assert (status, body["error"]) == (
        409,
        "leader: this instance is a singleton and has no members",
    )
    assert operations.cluster_commands[0].by == own_user_name()


# -------------------------------------------------------------------------------------- events


async def fetch_json_lines(operations: FakeOperations, request_target: str) -> list[dict[str, Any]]:
    path, _, query = request_target.partition("?")
    response = await make_handlers(operations)(ServerRequest("GET", path, query))
    assert response.content_type == "application/x-ndjson"
    return [json.loads(line) for line in (await read_body(response)).splitlines()]


async def test_event_sequence_numbers_survive_buffer_truncation() -> None:
    operations = FakeOperations(STATUS)
    for seq in range(1, 501):
        operations.append_log(make_log_entry(f"event {seq}"), entries_max=300)
    events = await fetch_json_lines(operations, "/v1/events")
    assert [event["seq"] for event in events] == list(range(201, 501))
    assert events[0]["message"] == "event 201"
    assert [
        event["seq"] for event in await fetch_json_lines(operations, "/v1/events?after=498")
    ] == [
        499,
        500,
    ]
    assert await fetch_json_lines(operations, "/v1/events?after=500") == []
    # A number from before a restart of the daemon: everything is new.
    assert len(await fetch_json_lines(operations, "/v1/events?after=501")) == 300


async def test_followed_events_come_as_they_happen(autojump_clock: trio.abc.Clock) -> None:
    operations = FakeOperations(STATUS, entries=(make_log_entry("first"),))
    stop_event = trio.Event()
    request = ServerRequest("GET", "/v1/events", "follow=1", stop_event=stop_event)
    response = await make_handlers(operations)(request)
    assert not isinstance(response.body, bytes)
    stream = aiter(response.body)
    assert b'"first"' in await anext(stream)
    assert await anext(stream) == b"\n", "a heartbeat tells quiet from dead"
    operations.append_log(make_log_entry("second"))
    assert b'"second"' in await anext(stream)
    stop_event.set()
    operations.append_log(make_log_entry("last"))
    assert [chunk async for chunk in stream] != [], "what happened before the end is told"


# --------------------------------------------------------------------------------------- watch


async def test_watcher_beyond_limit_gets_503() -> None:
    handlers = make_handlers(FakeOperations(STATUS))
    open_streams = []
    for _ in range(WATCHERS_MAX):
        response = await handlers(ServerRequest("GET", "/v1/watch"))
        assert not isinstance(response.body, bytes)
        open_streams.append(response.body)
        await anext(aiter(response.body))
    error_response = await handlers(ServerRequest("GET", "/v1/watch"))
    assert error_response.status == 503
    assert b"too many consoles" in await read_body(error_response)
    await open_streams.pop().aclose()  # type: ignore[attr-defined]
    assert (await handlers(ServerRequest("GET", "/v1/watch"))).status == 200
    for stream in open_streams:
        await stream.aclose()  # type: ignore[attr-defined]


async def test_endpoint_search_yields_to_event_loop() -> None:
    large_status = make_status(
        *(make_lb_view(f"n{i}.example.org", ep(f"tcp://10.0.0.{i}:80")) for i in range(1, 200))
    )
    loop_iterations = 0

    async def count_loop_turns() -> None:
        nonlocal loop_iterations
        while True:
            await trio.lowlevel.checkpoint()
            loop_iterations += 1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(count_loop_turns)
        # None matches, so nothing is sent, which would be a turn of its own.
        assert (await call_api(FakeOperations(large_status), "/v1/endpoints?called=192.0.2.250"))[
            1
        ] == []
        nursery.cancel_scope.cancel()
    assert loop_iterations >= 100


NAME_QUERIES = [
    ("/v1/endpoints?lb=www.example.org", None),
    ("/v1/names", None),
    ("/v1/servers", None),
    ("/v1/drains", None),
    ("/v1/why/www.example.org", None),
    ("/v1/preview", {"orders": [[{"kind": "drain", "subjects": ["192.0.2.1"], "reason": "x"}]]}),
]


@pytest.mark.parametrize(("target", "body"), NAME_QUERIES)
async def test_query_about_names_waits_until_all_are_evaluated(
    autojump_clock: trio.testing.MockClock, nursery: trio.Nursery, target: str, body: object
) -> None:
    operations = FakeOperations(make_status(unevaluated_count=2))
    status_code, error = await call_api(operations, target, body)
    assert (status_code, error["kind"]) == (503, "starting")

    async def finish_starting() -> None:
        await trio.sleep(5)
        operations.set_status(STATUS)

    nursery.start_soon(finish_starting)
    response = await call_api(operations, target, body)
    assert response == await call_api(FakeOperations(STATUS), target, body)
    assert response[0] == 200


async def test_leader_gives_no_stop_advice_before_all_names_are_evaluated(
    autojump_clock: trio.testing.MockClock,
) -> None:
    handlers = make_handlers(FakeOperations(make_status(unevaluated_count=2)))
    with pytest.raises(CommandRefused, match="still starting"):
        await handlers.serve_forwarded_read("/v1/drains", {})
