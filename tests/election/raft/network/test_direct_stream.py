"""`DirectStream` behaves like the socket stream that it wraps, in fewer event loop iterations."""

from __future__ import annotations

import ssl

import pytest
import trio
from trio.testing import assert_no_checkpoints, memory_stream_pair, wait_all_tasks_blocked

from dnslb.election.raft.network.direct_stream import DirectStream, with_direct_io
from dnslb.election.raft.network.handshake import BROKEN_STREAM
from dnslb.election.raft.network.transport import _PeerStream


def socket_streams() -> tuple[trio.SocketStream, trio.SocketStream]:
    ours, theirs = trio.socket.socketpair()
    return trio.SocketStream(ours), trio.SocketStream(theirs)


async def test_small_message_is_sent_without_yielding() -> None:
    ours, theirs = map(with_direct_io, socket_streams())
    async with ours, theirs:
        with assert_no_checkpoints():
            await ours.send_all(b"heartbeat")
        assert await theirs.receive_some(5) == b"heart"
        assert await theirs.receive_some() == b"beat"


async def test_data_larger_than_the_socket_buffer_arrives_completely_and_in_order() -> None:
    ours, theirs = map(with_direct_io, socket_streams())
    data = b"".join(number.to_bytes(4) * 256 for number in range(2000))

    async def send() -> None:
        async with ours:
            await ours.send_all(data)
            await ours.send_all(data)

    async with theirs, trio.open_nursery() as nursery:
        nursery.start_soon(send)
        assert b"".join([part async for part in theirs]) == data * 2


async def test_closed_stream_raises_errors_that_the_transport_handles() -> None:
    ours, theirs = map(with_direct_io, socket_streams())
    await theirs.aclose()
    assert await ours.receive_some() == b""
    for stream in (ours, theirs):
        with pytest.raises(BROKEN_STREAM):
            await stream.send_all(b"x")
    with pytest.raises(BROKEN_STREAM):
        await theirs.receive_some()
    await ours.aclose()


async def test_only_real_sockets_are_wrapped_also_below_tls() -> None:
    in_memory, _ = memory_stream_pair()
    assert with_direct_io(in_memory) is in_memory
    ours, theirs = socket_streams()
    async with ours, theirs:
        secured = trio.SSLStream(ours, ssl.create_default_context(), server_hostname="m1")
        assert with_direct_io(secured) is secured
        assert isinstance(secured.transport_stream, DirectStream)


async def test_frames_keep_their_order_when_some_bypass_the_send_queue() -> None:
    ours, theirs = map(with_direct_io, socket_streams())
    peer, sent, received = _PeerStream(ours, run=""), b"", b""
    async with ours, theirs, trio.open_nursery() as nursery:
        nursery.start_soon(peer.write)
        for number in range(60):
            data = bytes([number]) * (500_000 if number % 20 == 1 else 10)
            peer.put(data)
            sent += data
            # Make room in the socket while the rest of a large frame is still waiting.
            received += await theirs.receive_some(65536)
        while len(received) < len(sent):
            received += await theirs.receive_some(65536)
        await wait_all_tasks_blocked()
        peer.put(b"last")
        assert not peer.queue
        assert received + await theirs.receive_some() == sent + b"last"
        nursery.cancel_scope.cancel()
