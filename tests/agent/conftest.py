"""The fixture that starts an agent on scripted upstreams."""

from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.agent.scripted import AgentHarness, ScriptedUpstream, StartAgent


@pytest.fixture
def start_agent(nursery: trio.Nursery) -> StartAgent:
    async def start_agent(*upstreams: ScriptedUpstream, **options: Any) -> AgentHarness:
        agent_run = AgentHarness(*upstreams, **options)
        nursery.start_soon(agent_run.agent.run)
        await wait_all_tasks_blocked()
        return agent_run

    return start_agent
