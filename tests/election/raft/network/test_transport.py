"""Streams between members, on a mock clock: handshake, one stream per peer, limits and closing."""

from __future__ import annotations

import random

import pytest
import trio
import trio.testing

from dnslb.election.raft.consensus.log import COMMAND_BYTES_MAX, RaftEntry
from dnslb.election.raft.consensus.messages import (
    MESSAGE_BYTES_MAX,
    AppendEntries,
    Message,
    RequestVote,
    StaleTermMessage,
    to_bytes,
)
from dnslb.election.raft.network import transport
from dnslb.election.raft.network.handshake import (
    HELLO_BYTES_MAX,
    MAGIC,
    HandshakeRefusal,
    Hello,
    LocalIdentity,
    frame,
    greeting_frame,
    greeting_from_bytes,
)
from dnslb.election.raft.network.transport import (
    GREETING_S,
    GREETINGS_EACH_MAX,
    QUEUE_FRAMES_MAX,
    UNKNOWN_PEERS_MAX,
    Transport,
)
from tests.election.raft.member_harness import configuration
from tests.election.raft.memory_network import SETTLED_S, Driver, identity, network, raw, read_frame
from tests.patience import PATIENCE_S

# ------------------------------------------------------------------------------------- together


async def test_two_members_connect_and_exchange_messages(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        a, b = await net.add("a"), await net.add("b")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        assert net.drivers["a"].told == [("connected", "b")]
        assert net.drivers["b"].told == [("connected", "a")]
        a.send("b", StaleTermMessage(3))
        b.send("a", RequestVote(4, 5, 6))
        await trio.sleep(SETTLED_S)
        assert net.drivers["b"].told[-1] == ("a", StaleTermMessage(3))
        assert net.drivers["a"].told[-1] == ("b", RequestVote(4, 5, 6))
        assert a.peers == {"b"}


async def test_the_greater_id_dials_and_the_other_only_where_that_fails(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        a, b = await net.add("a"), await net.add("b")
        a.set_peers({"b": "b"})
        b.set_peers({"a": "a"})
        await trio.sleep(2)
        assert net.dialled == [("b", "a")]
    async with network() as net:
        a, _ = await net.add("a"), await net.add("b")
        a.set_peers({"b": "b"})
        await trio.sleep(2)
        assert net.dialled == [("a", "b")]


async def test_a_stream_that_ends_is_dialled_again(autojump_clock: trio.testing.MockClock) -> None:
    async with network() as net:
        await net.add("a")
        b = await net.add("b")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        await net.streams[0].aclose()
        await trio.sleep(0.5)
        told = [("connected", "b"), ("disconnected", "b"), ("connected", "b")]
        assert net.drivers["a"].told == told


async def test_removed_peer_is_disconnected_and_not_redialled(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        await net.add("a")
        b = await net.add("b")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        b.set_peers({})
        await trio.sleep(2)
        assert net.drivers["b"].told == [("connected", "a"), ("disconnected", "a")]
        assert len(net.dialled) == 1


async def test_dial_attempts_back_off_and_never_stop(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        b = await net.add("b")
        b.set_peers({"a": "nowhere"})
        await trio.sleep(60)
        assert 55 < len(net.dialled) < 130
        assert (
            net.drivers["b"].sentences()[0]
            == "a at nowhere cannot be reached (connection refused)."
        )


# ---------------------------------------------------------------------------------- one stream


async def test_newer_stream_from_a_peer_replaces_the_older_one(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        a = await net.add("a")
        older = await raw(a, net.nursery, "b")
        await read_frame(older)
        newer = await raw(a, net.nursery, "b")
        await read_frame(newer)
        await trio.sleep(SETTLED_S)
        with pytest.raises(trio.BrokenResourceError):
            await older.send_all(frame(to_bytes(StaleTermMessage(1))))
        await newer.send_all(frame(to_bytes(StaleTermMessage(2))))
        await trio.sleep(SETTLED_S)
        assert net.drivers["a"].told == [
            ("connected", "b"),
            ("disconnected", "b"),
            ("connected", "b"),
            ("b", StaleTermMessage(2)),
        ]


async def test_bytes_that_wait_on_an_older_stream_are_dropped(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The older stream ends in the middle of what it just delivered."""
    async with network() as net:
        a = await net.add("a")
        driver = net.drivers["a"]
        older = await raw(a, net.nursery, "b")
        await read_frame(older)
        plain = driver.receive

        def receive(peer: str, message: Message) -> None:
            plain(peer, message)
            a.disconnect(peer)

        monkeypatch.setattr(driver, "receive", receive)
        await older.send_all(
            frame(to_bytes(StaleTermMessage(1))) + frame(to_bytes(StaleTermMessage(2)))
        )
        await trio.sleep(SETTLED_S)
        assert driver.told == [
            ("connected", "b"),
            ("b", StaleTermMessage(1)),
            ("disconnected", "b"),
        ]


# ------------------------------------------------------------------------------------- bounds


async def test_full_send_queue_closes_the_stream(autojump_clock: trio.testing.MockClock) -> None:
    async with network() as net:
        a = await net.add("a")
        await read_frame(await raw(a, net.nursery, "b"))
        await trio.sleep(SETTLED_S)
        for _ in range(QUEUE_FRAMES_MAX):
            a.send("b", StaleTermMessage(1))
        assert a.peers == {"b"}
        a.send("b", StaleTermMessage(1))
        await trio.sleep(SETTLED_S)
        assert a.peers == frozenset()
        assert net.drivers["a"].told[-1] == ("disconnected", "b")


async def test_a_queue_is_bounded_in_bytes_too(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "QUEUE_BYTES_MAX", 100)
    async with network() as net:
        a = await net.add("a")
        await read_frame(await raw(a, net.nursery, "b"))
        for _ in range(20):
            a.send("b", StaleTermMessage(1))
        await trio.sleep(SETTLED_S)
        assert a.peers == frozenset()


async def test_after_the_greeting_messages_may_be_large(
    autojump_clock: trio.testing.MockClock,
) -> None:
    large = AppendEntries(1, 1, 0.4, 1, 1, 1, 1, (RaftEntry(bytes(COMMAND_BYTES_MAX), 2, 1),))
    async with network() as net:
        a, b = await net.add("a"), await net.add("b")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        b.send("a", large)
        a.send("b", large)
        await trio.sleep(SETTLED_S)
        assert net.drivers["a"].told[-1] == ("b", large)
        assert net.drivers["b"].told[-1] == ("a", large)


async def test_messages_to_a_disconnected_peer_are_dropped(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        a = await net.add("a")
        a.send("b", StaleTermMessage(1))
        stream = await raw(a, net.nursery, "b")
        await read_frame(stream)
        a.send("b", StaleTermMessage(2))
        assert await read_frame(stream) == to_bytes(StaleTermMessage(2))


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01",
        MAGIC[:-1] + b"\x02" + greeting_frame(Hello("b", "a", "c1", "ab", 1)),
        MAGIC + b"\xff\xff\xff\xff",
        MAGIC + (HELLO_BYTES_MAX + 1).to_bytes(4, "big"),
        MAGIC + frame(b"\x80"),
        MAGIC + greeting_frame(HandshakeRefusal("no")),
        b"",
        MAGIC[:3],
    ],
)
async def test_invalid_greeting_closes_the_stream(
    data: bytes, autojump_clock: trio.testing.MockClock
) -> None:
    async with network() as net:
        a = await net.add("a")
        ours, theirs = trio.testing.memory_stream_pair()
        net.nursery.start_soon(a.accept, theirs)
        await ours.send_all(data)
        with trio.fail_after(GREETING_S + 1):
            assert await ours.receive_some() == b""
        assert net.drivers["a"].told == []


async def test_accept_treats_bytes_already_read_as_the_start_of_the_greeting(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        a = await net.add("a")
        greeting = MAGIC + greeting_frame(Hello("b", "a", "c1", "ab", 1))
        for cut in (1, len(MAGIC), len(MAGIC) + 3, len(greeting)):
            ours, theirs = trio.testing.memory_stream_pair()
            net.nursery.start_soon(a.accept, theirs, greeting[:cut])
            if greeting[cut:]:
                await ours.send_all(greeting[cut:])
            assert greeting_from_bytes(await read_frame(ours)) == identity("a").hello("b")


async def test_pending_greetings_are_limited_by_closing_the_oldest(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        a = await net.add("a")
        silent = []
        for _ in range(GREETINGS_EACH_MAX):
            ours, theirs = trio.testing.memory_stream_pair()
            net.nursery.start_soon(a.accept, theirs)
            silent.append(ours)
            await trio.testing.wait_all_tasks_blocked()
        await read_frame(await raw(a, net.nursery, "b"))
        assert await silent[0].receive_some() == b""
        for stream in silent[1:]:
            await stream.send_all(MAGIC + greeting_frame(Hello("c", "a", "c1", "ab", 1)))
            await read_frame(stream)
        assert trio.current_time() < GREETING_S


async def test_streams_from_unknown_peers_are_limited_by_closing_the_oldest(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """A node that waits to be added does not know yet which peer will add it."""
    async with network() as net:
        a = await net.add("a")
        net.drivers["a"].us = LocalIdentity("a", "ab", "", 1, configuration("bc"))
        for one in ("b", "c", *(f"x{number}" for number in range(2 * UNKNOWN_PEERS_MAX))):
            await read_frame(await raw(a, net.nursery, one))
            await trio.testing.wait_all_tasks_blocked()
        newest = {f"x{number}" for number in range(UNKNOWN_PEERS_MAX, 2 * UNKNOWN_PEERS_MAX)}
        assert a.peers == {"b", "c"} | newest


@pytest.mark.parametrize(
    "data", [frame(b"\x80"), (MESSAGE_BYTES_MAX + 1).to_bytes(4, "big"), frame(b"x" * 5000)]
)
async def test_invalid_message_closes_the_stream_and_is_reported(
    data: bytes, autojump_clock: trio.testing.MockClock
) -> None:
    async with network() as net:
        a = await net.add("a")
        stream = await raw(a, net.nursery, "b")
        await read_frame(stream)
        await stream.send_all(data)
        assert await stream.receive_some() == b""
        [sentence] = net.drivers["a"].sentences()
        assert sentence.startswith("b violated the Raft protocol")
        assert net.drivers["a"].told[-1] == ("disconnected", "b")


# ---------------------------------------------------------------------------------------- TCP


async def test_members_connect_over_real_sockets() -> None:
    async with trio.open_nursery() as nursery:
        a = Transport(driver_a := Driver(identity("a")), rng=random.Random(1))
        b = Transport(Driver(identity("b")), rng=random.Random(1))
        await nursery.start(a.run)
        await nursery.start(b.run)
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, a.accept, [listener])
        port = listener.socket.getsockname()[1]
        b.set_peers({"a": f"127.0.0.1:{port}"})
        with trio.fail_after(PATIENCE_S):
            while not b.peers or not a.peers:
                await trio.testing.wait_all_tasks_blocked()
            b.send("a", RequestVote(1, 2, 3))
            while ("b", RequestVote(1, 2, 3)) not in driver_a.told:
                await trio.testing.wait_all_tasks_blocked()
        assert (set(a.peers), set(b.peers)) == ({"b"}, {"a"})
        nursery.cancel_scope.cancel()
