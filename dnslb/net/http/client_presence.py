"""Detects whether the client of a request has gone, as opposed to having half-closed its side."""

import select

import trio

from dnslb.net.clock import mono_s

RESET_WAIT_S = 0.5
"""How long to wait for a TCP reset before a client counts as half-closed."""
_POLL_INTERVAL_S = 0.01
_RESPONSE_FIRST_BYTE = b"H"
_HANGUP_EVENTS = select.POLLHUP | select.POLLERR


class DisconnectDetector:
    """Watches one request's connection without reading from it.

    On a Unix socket, the kernel distinguishes a closed peer from a half-closed one. With TCP, both
    send a FIN, and only a closed one responds to more data with a reset. The first byte of the
    response, which is always the same, is therefore sent early.
    """

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self.sent_prefix = b""
        """The part of the response that has already been sent."""
        self._reset_due_mono = 0.0

    async def is_disconnected(self) -> bool:
        """Return whether the client is known to have closed the connection."""
        await trio.lowlevel.checkpoint()
        if self._poll_events() == select.POLLRDHUP and not self.sent_prefix and self._is_tcp():
            self.sent_prefix = _RESPONSE_FIRST_BYTE
            self._reset_due_mono = mono_s() + RESET_WAIT_S
            # Cancelling a write would break a TLS stream.
            with trio.move_on_after(RESET_WAIT_S, shield=True):
                try:
                    await self._stream.send_all(self.sent_prefix)
                except trio.BrokenResourceError, trio.ClosedResourceError:
                    return True
        while not self._poll_events() & _HANGUP_EVENTS:
            if mono_s() >= self._reset_due_mono:
                return False
            await trio.sleep(_POLL_INTERVAL_S)
        return True

    @property
    def _socket(self) -> trio.socket.SocketType | None:
        stream = self._stream
        transport = stream.transport_stream if isinstance(stream, trio.SSLStream) else stream
        return transport.socket if isinstance(transport, trio.SocketStream) else None

    def _is_tcp(self) -> bool:
        return self._socket is not None and self._socket.family != trio.socket.AF_UNIX

    def _poll_events(self) -> int:
        if (sock := self._socket) is None:
            return 0
        if sock.fileno() < 0:
            return _HANGUP_EVENTS
        poller = select.poll()
        poller.register(sock.fileno(), select.POLLRDHUP)
        return next((events for _, events in poller.poll(0)), 0)
