"""An agent's long poll for recheck requests."""

import pytest
import trio

from dnslb.agent.agent import INLINE_PARSE_BYTES_MAX
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.receiver.messages import RecheckRequests
from tests.agent.scripted import MONITOR_1, AgentHarness, ScriptedUpstream
from tests.patience import WAIT_TIMEOUT_S


class UpstreamWithRequest(ScriptedUpstream):
    """Responds to every poll at once, with a request to recheck `MONITOR_1`."""

    def new_long_poll_client(self) -> UpstreamWithRequest:
        return self

    async def poll_rechecks(self) -> RecheckRequests:
        return RecheckRequests(doubted=[MONITOR_1.id])


@pytest.mark.parametrize("mode", ["first", "all"])
async def test_request_waits_until_a_large_monitor_list_is_parsed(
    mode: str, nursery: trio.Nursery
) -> None:
    upstream = UpstreamWithRequest("dnslb", MONITOR_1, is_rich=True)
    upstream.monitor_list_body += b" " * INLINE_PARSE_BYTES_MAX
    sender, rechecks = trio.open_memory_channel[list[Monitor]](100)
    harness = AgentHarness(upstream, mode=mode, recheck_if_up=sender.send_nowait)
    nursery.start_soon(harness.agent.run)
    with trio.fail_after(WAIT_TIMEOUT_S):
        assert await rechecks.receive() == [MONITOR_1]
    nursery.cancel_scope.cancel()
