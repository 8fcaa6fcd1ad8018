"""Streams between members, on a mock clock: handshake, one stream per peer, limits and closing."""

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
    encode_message,
)
from dnslb.election.raft.network import transport
from dnslb.election.raft.network.handshake import (
    HELLO_BYTES_MAX,
    PROTOCOL_MAGIC,
    HandshakeRefusal,
    Hello,
    LocalIdentity,
    encode_frame,
    encode_handshake_frame,
    greeting_from_bytes,
)
from dnslb.election.raft.network.transport import (
    GREETING_TIMEOUT_S,
    HANDSHAKES_PER_HOST_MAX,
    QUEUE_FRAMES_MAX,
    UNKNOWN_PEERS_MAX,
    Transport,
)
from tests.election.raft.member_harness import make_raft_config
from tests.election.raft.memory_network import (
    SETTLE_S,
    RecordingHandler,
    make_identity,
    open_memory_network,
    open_raw_stream,
    read_frame,
)
from tests.patience import WAIT_TIMEOUT_S

# ------------------------------------------------------------------------------------- together


async def test_two_members_connect_and_exchange_messages(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_a, transport_b = await net.add_transport("a"), await net.add_transport("b")
        transport_b.set_peers({"a": "a"})
        await trio.sleep(SETTLE_S)
        assert net.handlers_by_id["a"].events == [("connected", "b")]
        assert net.handlers_by_id["b"].events == [("connected", "a")]
        transport_a.send("b", StaleTermMessage(3))
        transport_b.send("a", RequestVote(4, 5, 6))
        await trio.sleep(SETTLE_S)
        assert net.handlers_by_id["b"].events[-1] == ("a", StaleTermMessage(3))
        assert net.handlers_by_id["a"].events[-1] == ("b", RequestVote(4, 5, 6))
        assert transport_a.peers == {"b"}


async def test_the_greater_id_dials_and_the_other_only_where_that_fails(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_a, transport_b = await net.add_transport("a"), await net.add_transport("b")
        transport_a.set_peers({"b": "b"})
        transport_b.set_peers({"a": "a"})
        await trio.sleep(2)
        assert net.dial_attempts == [("b", "a")]
    async with open_memory_network() as net:
        transport_a, _ = await net.add_transport("a"), await net.add_transport("b")
        transport_a.set_peers({"b": "b"})
        await trio.sleep(2)
        assert net.dial_attempts == [("a", "b")]


async def test_a_stream_that_ends_is_dialled_again(autojump_clock: trio.testing.MockClock) -> None:
    async with open_memory_network() as net:
        await net.add_transport("a")
        transport_b = await net.add_transport("b")
        transport_b.set_peers({"a": "a"})
        await trio.sleep(SETTLE_S)
        await net.streams[0].aclose()
        await trio.sleep(0.5)
        expected_events = [("connected", "b"), ("disconnected", "b"), ("connected", "b")]
        assert net.handlers_by_id["a"].events == expected_events


async def test_removed_peer_is_disconnected_and_not_redialled(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        await net.add_transport("a")
        transport_b = await net.add_transport("b")
        transport_b.set_peers({"a": "a"})
        await trio.sleep(SETTLE_S)
        transport_b.set_peers({})
        await trio.sleep(2)
        assert net.handlers_by_id["b"].events == [("connected", "a"), ("disconnected", "a")]
        assert len(net.dial_attempts) == 1


async def test_dial_attempts_back_off_and_never_stop(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_b = await net.add_transport("b")
        transport_b.set_peers({"a": "nowhere"})
        await trio.sleep(60)
        assert 55 < len(net.dial_attempts) < 130
        assert (
            net.handlers_by_id["b"].refusal_messages()[0]
            == "a at nowhere cannot be reached (connection refused)."
        )


# ---------------------------------------------------------------------------------- one stream


async def test_newer_stream_from_a_peer_replaces_the_older_one(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        old_stream = await open_raw_stream(transport_a, net.nursery, "b")
        await read_frame(old_stream)
        new_stream = await open_raw_stream(transport_a, net.nursery, "b")
        await read_frame(new_stream)
        await trio.sleep(SETTLE_S)
        with pytest.raises(trio.BrokenResourceError):
            await old_stream.send_all(encode_frame(encode_message(StaleTermMessage(1))))
        await new_stream.send_all(encode_frame(encode_message(StaleTermMessage(2))))
        await trio.sleep(SETTLE_S)
        assert net.handlers_by_id["a"].events == [
            ("connected", "b"),
            ("disconnected", "b"),
            ("connected", "b"),
            ("b", StaleTermMessage(2)),
        ]


async def test_bytes_that_wait_on_an_older_stream_are_dropped(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The older stream ends in the middle of what it just delivered."""
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        handler = net.handlers_by_id["a"]
        old_stream = await open_raw_stream(transport_a, net.nursery, "b")
        await read_frame(old_stream)
        real_receive = handler.receive

        def receive(peer: str, message: Message) -> None:
            real_receive(peer, message)
            transport_a.disconnect(peer)

        monkeypatch.setattr(handler, "receive", receive)
        await old_stream.send_all(
            encode_frame(encode_message(StaleTermMessage(1)))
            + encode_frame(encode_message(StaleTermMessage(2)))
        )
        await trio.sleep(SETTLE_S)
        assert handler.events == [
            ("connected", "b"),
            ("b", StaleTermMessage(1)),
            ("disconnected", "b"),
        ]


# ------------------------------------------------------------------------------------- bounds


async def test_full_send_queue_closes_the_stream(autojump_clock: trio.testing.MockClock) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        await read_frame(await open_raw_stream(transport_a, net.nursery, "b"))
        await trio.sleep(SETTLE_S)
        for _ in range(QUEUE_FRAMES_MAX):
            transport_a.send("b", StaleTermMessage(1))
        assert transport_a.peers == {"b"}
        transport_a.send("b", StaleTermMessage(1))
        await trio.sleep(SETTLE_S)
        assert transport_a.peers == frozenset()
        assert net.handlers_by_id["a"].events[-1] == ("disconnected", "b")


async def test_a_queue_is_bounded_in_bytes_too(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "QUEUE_BYTES_MAX", 100)
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        await read_frame(await open_raw_stream(transport_a, net.nursery, "b"))
        for _ in range(20):
            transport_a.send("b", StaleTermMessage(1))
        await trio.sleep(SETTLE_S)
        assert transport_a.peers == frozenset()


async def test_after_the_greeting_messages_may_be_large(
    autojump_clock: trio.testing.MockClock,
) -> None:
    large_append = AppendEntries(
        1, 1, 0.4, 1, 1, 1, 1, (RaftEntry(bytes(COMMAND_BYTES_MAX), 2, 1),)
    )
    async with open_memory_network() as net:
        transport_a, transport_b = await net.add_transport("a"), await net.add_transport("b")
        transport_b.set_peers({"a": "a"})
        await trio.sleep(SETTLE_S)
        transport_b.send("a", large_append)
        transport_a.send("b", large_append)
        await trio.sleep(SETTLE_S)
        assert net.handlers_by_id["a"].events[-1] == ("b", large_append)
        assert net.handlers_by_id["b"].events[-1] == ("a", large_append)


async def test_messages_to_a_disconnected_peer_are_dropped(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        transport_a.send("b", StaleTermMessage(1))
        stream = await open_raw_stream(transport_a, net.nursery, "b")
        await read_frame(stream)
        transport_a.send("b", StaleTermMessage(2))
        assert await read_frame(stream) == encode_message(StaleTermMessage(2))


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01",
        PROTOCOL_MAGIC[:-1] + b"\x02" + encode_handshake_frame(Hello("b", "a", "c1", "ab", 1)),
        PROTOCOL_MAGIC + b"\xff\xff\xff\xff",
        PROTOCOL_MAGIC + (HELLO_BYTES_MAX + 1).to_bytes(4, "big"),
        PROTOCOL_MAGIC + encode_frame(b"\x80"),
        PROTOCOL_MAGIC + encode_handshake_frame(HandshakeRefusal("no")),
        b"",
        PROTOCOL_MAGIC[:3],
    ],
)
async def test_invalid_greeting_closes_the_stream(
    data: bytes, autojump_clock: trio.testing.MockClock
) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        local_end, remote_end = trio.testing.memory_stream_pair()
        net.nursery.start_soon(transport_a.accept, remote_end)
        await local_end.send_all(data)
        with trio.fail_after(GREETING_TIMEOUT_S + 1):
            assert await local_end.receive_some() == b""
        assert net.handlers_by_id["a"].events == []


async def test_accept_treats_bytes_already_read_as_the_start_of_the_greeting(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        greeting = PROTOCOL_MAGIC + encode_handshake_frame(Hello("b", "a", "c1", "ab", 1))
        for offset in (1, len(PROTOCOL_MAGIC), len(PROTOCOL_MAGIC) + 3, len(greeting)):
            local_end, remote_end = trio.testing.memory_stream_pair()
            net.nursery.start_soon(transport_a.accept, remote_end, greeting[:offset])
            if greeting[offset:]:
                await local_end.send_all(greeting[offset:])
            assert greeting_from_bytes(await read_frame(local_end)) == make_identity(
                "a"
            ).build_hello("b")


async def test_pending_greetings_are_limited_by_closing_the_oldest(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        idle_streams = []
        for _ in range(HANDSHAKES_PER_HOST_MAX):
            local_end, remote_end = trio.testing.memory_stream_pair()
            net.nursery.start_soon(transport_a.accept, remote_end)
            idle_streams.append(local_end)
            await trio.testing.wait_all_tasks_blocked()
        await read_frame(await open_raw_stream(transport_a, net.nursery, "b"))
        assert await idle_streams[0].receive_some() == b""
        for stream in idle_streams[1:]:
            await stream.send_all(
                PROTOCOL_MAGIC + encode_handshake_frame(Hello("c", "a", "c1", "ab", 1))
            )
            await read_frame(stream)
        assert trio.current_time() < GREETING_TIMEOUT_S


async def test_streams_from_unknown_peers_are_limited_by_closing_the_oldest(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """A node that waits to be added does not know yet which peer will add it."""
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        net.handlers_by_id["a"].local_identity = LocalIdentity(
            "a", "ab", "", 1, make_raft_config("bc")
        )
        for member_id in ("b", "c", *(f"x{i}" for i in range(2 * UNKNOWN_PEERS_MAX))):
            await read_frame(await open_raw_stream(transport_a, net.nursery, member_id))
            await trio.testing.wait_all_tasks_blocked()
        newest_peers = {f"x{i}" for i in range(UNKNOWN_PEERS_MAX, 2 * UNKNOWN_PEERS_MAX)}
        assert transport_a.peers == {"b", "c"} | newest_peers


@pytest.mark.parametrize(
    "data",
    [encode_frame(b"\x80"), (MESSAGE_BYTES_MAX + 1).to_bytes(4, "big"), encode_frame(b"x" * 5000)],
)
async def test_invalid_message_closes_the_stream_and_is_reported(
    data: bytes, autojump_clock: trio.testing.MockClock
) -> None:
    async with open_memory_network() as net:
        transport_a = await net.add_transport("a")
        stream = await open_raw_stream(transport_a, net.nursery, "b")
        await read_frame(stream)
        await stream.send_all(data)
        assert await stream.receive_some() == b""
        [message] = net.handlers_by_id["a"].refusal_messages()
        assert message.startswith("b violated the Raft protocol")
        assert net.handlers_by_id["a"].events[-1] == ("disconnected", "b")


# ---------------------------------------------------------------------------------------- TCP


@pytest.mark.slow
async def test_members_connect_over_real_sockets() -> None:
    async with trio.open_nursery() as nursery:
        transport_a = Transport(
            handler_a := RecordingHandler(make_identity("a")), rng=random.Random(1)
        )
        transport_b = Transport(RecordingHandler(make_identity("b")), rng=random.Random(1))
        await nursery.start(transport_a.run)
        await nursery.start(transport_b.run)
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, transport_a.accept, [listener])
        port = listener.socket.getsockname()[1]
        transport_b.set_peers({"a": f"127.0.0.1:{port}"})
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not transport_b.peers or not transport_a.peers:
                await trio.testing.wait_all_tasks_blocked()
            transport_b.send("a", RequestVote(1, 2, 3))
            while ("b", RequestVote(1, 2, 3)) not in handler_a.events:
                await trio.testing.wait_all_tasks_blocked()
        assert (set(transport_a.peers), set(transport_b.peers)) == ({"b"}, {"a"})
        nursery.cancel_scope.cancel()
