"""Finds out whether a response reaches its declared end (RFC 9112, 6.3). No I/O."""

from typing import Literal

import h11

type Ending = Literal["complete", "cut", "unfinished", "unread"]
"""How a response has ended. It is ``unread`` if the check has not waited for the rest."""

_REQUEST = h11.Request(method="GET", target="/", headers=[("Host", "any")])
_HEAD_BYTES_MAX = 1024 * 1024


class BodyEnd:
    """Follows the response to a GET, of which ``received`` has arrived so far.

    Checks are more lenient than h11, so a response that it cannot parse counts as complete.
    """

    def __init__(self, received: bytes) -> None:
        self.ending: Ending = "unfinished"
        self.size_bytes = 0
        self._has_head = False
        self._connection = h11.Connection(h11.CLIENT, _HEAD_BYTES_MAX)
        self._connection.send(_REQUEST)
        self.receive(received)

    def receive(self, data: bytes | bytearray) -> None:
        """Discard more data, which is empty if the server has closed the connection."""
        self.size_bytes += len(data)
        self._connection.receive_data(bytes(data))
        try:
            while (event := self._connection.next_event()) is not h11.NEED_DATA:
                self._has_head |= isinstance(event, h11.Response)
                if not isinstance(event, h11.InformationalResponse | h11.Response | h11.Data):
                    self.ending = "complete"
                    return
        except h11.RemoteProtocolError:
            self.ending = "cut" if self._has_head and not data else "complete"
