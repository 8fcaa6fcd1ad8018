"""Everything that an agent remembers about its servers across restarts.

One-off checks and dry runs read it too, so that they judge a server as the agent does.
"""

from pathlib import Path

import trio

from dnslb.sources.prober import website_store
from dnslb.sources.prober.checks import spoken_protocols
from dnslb.sources.prober.refusals import RefusalLedger
from dnslb.sources.prober.scheduling.websites import WebsiteMemory

FILE_NAMES = (
    spoken_protocols.FILE_NAME,
    website_store.STATUSES_FILE_NAME,
    website_store.WORKING_FILE_NAME,
)


class AgentMemory:
    """The memory that is stored in ``directory``, if given. Only `run` writes to it.

    For ``is_one_off``, see `RefusalLedger`.
    """

    def __init__(self, directory: Path | None = None, *, is_one_off: bool = False) -> None:
        self.seen_protocols = spoken_protocols.SeenProtocolStore(directory)
        self._working = website_store.open_working_websites(directory)
        self.websites = WebsiteMemory(website_store.read_former_statuses(directory), self._working)
        self.refusals = RefusalLedger(self._working, is_one_off=is_one_off)

    async def run(self) -> None:
        """Store the changes until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.seen_protocols.run)
            nursery.start_soon(self._working.run)
