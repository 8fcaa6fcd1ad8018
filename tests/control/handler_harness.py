"""Sample state and a fixed clock for calling the control API's handlers directly."""

import os

from dnslb.model.current_time import Now
from dnslb.net.clock import Clock
from dnslb.net.http.messages import Response
from dnslb.net.listeners import PeerIdentity, UnixCredentials
from tests.doubles.operations import NOW, NOW_WALL, ep, make_change, make_lb_view, make_status

STATUS = make_status(
    make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down")),
    make_lb_view("api.example.org", ep("tcp://192.0.2.1:80")),
    changes=(make_change(), make_change("old", state="applied", applied_wall=NOW_WALL - 9999)),
)
LOCAL_PEER = PeerIdentity(credentials=UnixCredentials(1, os.getuid(), os.getgid()))


class FrozenClock(Clock):
    def now(self) -> Now:
        return NOW


async def read_body(response: Response) -> bytes:
    if isinstance(response.body, bytes):
        return response.body
    return b"".join([chunk async for chunk in response.body])
