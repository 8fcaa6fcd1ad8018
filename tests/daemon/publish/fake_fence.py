"""An in-memory fence for the tests of ownership markers."""

import trio

from dnslb.model.election.lease import FencingToken, Takeover

OUR_TOKEN = FencingToken("owner", 100, 3, "n1")


class FakeFence:
    """A fence with one marker."""

    def __init__(self, marker: FencingToken | None) -> None:
        self.marker = marker
        self.read_count = 0
        self.recorded_arguments: list[object] = []

    async def read(self, zone: str) -> FencingToken | None:
        await trio.lowlevel.checkpoint()
        self.read_count += 1
        return self.marker

    async def take(
        self, zone: str, token: FencingToken, how: Takeover = Takeover()
    ) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        self.marker = token
        self.recorded_arguments.append(how.previous_owner)
        return ()

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        await trio.lowlevel.checkpoint()
        self.marker = None
        self.recorded_arguments.append(only)
