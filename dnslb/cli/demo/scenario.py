"""The demo's scripted steps: failures of endpoints, agents and members, and an operator's commands.

Each step announces and causes an event. The steps follow the clock rather than expected results, so
the demo shows what the daemons really do.
"""

import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.cli.demo.environment import DemoOutput, DemoWebServer
from dnslb.cli.demo.members import DemoCluster, DemoMember
from dnslb.errors import DnslbError
from dnslb.net.clock import mono_s


@dataclass
class DemoState:
    """The state shared by the steps of a scenario."""

    cluster: DemoCluster
    servers: list[DemoWebServer]
    nursery: trio.Nursery
    output: DemoOutput
    zone: Path
    event_mono: float | None = None
    """The monotonic time of the last event that should change DNS, for measuring the failover time.
    """
    killed_member: DemoMember | None = None
    """The member that was killed, until it is restarted."""
    first_publish: trio.Event = field(default_factory=trio.Event)
    """Set once the zone has its first address."""

    def crash_endpoints(self, title: str, *servers: DemoWebServer) -> None:
        self.announce_change(title)
        for server in servers:
            server.crash()

    async def start_endpoints(self, title: str, *servers: DemoWebServer) -> None:
        self.announce_change(title)
        for server in servers:
            await server.start(self.nursery)

    def announce_change(self, title: str) -> None:
        """Announce an event that should change DNS, and start measuring how long that takes."""
        self.output.print_step(title)
        self.event_mono = mono_s()

    async def send_command(self, title: str, kind: str, *subjects: str, reason: str = "") -> None:
        """Send an operator's command to the leader, and print the response."""
        self.output.print_step(title)
        command = {"kind": kind, "subjects": subjects, "reason": reason}
        leader = await self.cluster.wait_for_leader()
        try:
            self.output.print_result(*(await leader.call_api("/commands", command))["sentences"])
        except DnslbError as error:
            self.output.print_result(f"refused: {error}")


# ----------------------------------------------------------------------------- endpoints and agents


async def crash_endpoint(demo: DemoState) -> None:
    server = demo.servers[1]
    demo.crash_endpoints(f"{server.name} crashes", server)


async def recover_endpoint(demo: DemoState) -> None:
    server = demo.servers[1]
    await demo.start_endpoints(f"{server.name} is restarted", server)


async def break_agent_network(demo: DemoState) -> None:
    member = demo.cluster.members[2]
    demo.output.print_step(f"agent {member.name} loses its network, and sees all servers as down")
    for server in demo.servers:
        server.blocked_agents.add(member.agent_number)
    await trio.sleep(2)
    demo.output.print_result("the other two agents outvote it: DNS does not change")


async def restore_agent_network(demo: DemoState) -> None:
    demo.output.print_step(f"the network of {demo.cluster.members[2].name} is restored")
    for server in demo.servers:
        server.blocked_agents.clear()


async def drain_endpoint(demo: DemoState) -> None:
    name = demo.servers[0].name
    title = f'the operator runs: dnslbctl drain {name} --reason "new disk"'
    await demo.send_command(title, "drain", name, reason="new disk")


async def clear_drain(demo: DemoState) -> None:
    name = demo.servers[0].name
    await demo.send_command(f"the operator runs: dnslbctl clear {name}", "clear", name)


async def cut_power(demo: DemoState) -> None:
    title = "power outage: three of the four servers fail at once"
    demo.crash_endpoints(title, *demo.servers[1:])


async def approve_held_changes(demo: DemoState) -> None:
    changes = await (await demo.cluster.wait_for_leader()).call_api("/changes")
    if held_ids := [change["id"] for change in changes if change["state"] == "held"]:
        title = f"the operator runs: dnslbctl approve {' '.join(held_ids)}"
        await demo.send_command(title, "approve", *held_ids)


async def restore_power(demo: DemoState) -> None:
    await demo.start_endpoints("power is restored", *demo.servers[1:])


# ----------------------------------------------------------------------------------------- members


async def kill_leader(demo: DemoState) -> None:
    leader = await demo.cluster.wait_for_leader()
    server = demo.servers[2]
    title = f"the leader, {leader.name}, is killed (kill -9), and {server.name} crashes"
    demo.crash_endpoints(title, server)
    leader.kill()
    demo.killed_member = leader
    successor = await demo.cluster.wait_for_leader()
    demo.output.print_result(f"{successor.name} is the new leader")


async def restart_endpoints(demo: DemoState) -> None:
    await demo.start_endpoints("both servers are restarted", *demo.servers[1:3])


async def restart_killed_member(demo: DemoState) -> None:
    if (member := demo.killed_member) is not None:
        demo.output.print_step(f"{member.name} is restarted")
        member.start()
        demo.output.print_result(f"{member.name} is a {await member.wait_ready()}")
        demo.killed_member = None


async def freeze_leader(demo: DemoState) -> None:
    """Freeze the leader while an endpoint fails, and show that it writes no stale records on
    resuming.
    """
    leader = await demo.cluster.wait_for_leader()
    server = demo.servers[3]
    title = f"the leader, {leader.name}, freezes (SIGSTOP), and {server.name} crashes"
    demo.crash_endpoints(title, server)
    leader.send_signal(signal.SIGSTOP)
    successor = await demo.cluster.wait_for_leader(skip=leader)
    demo.output.print_result(f"{successor.name} is the new leader")
    await trio.sleep(6)
    demo.output.print_step(f"{leader.name} resumes, unaware that it is no longer the leader")
    old_zone = demo.zone.read_bytes()
    leader.send_signal(signal.SIGCONT)
    await trio.sleep(1)
    result_text = "nothing" if demo.zone.read_bytes() == old_zone else "to the zone, which is a bug"
    role = await leader.wait_ready()
    demo.output.print_result(f"{leader.name} is a {role} now, and has written {result_text}")
    await demo.start_endpoints(f"{server.name} is restarted", server)


async def transfer_leadership(demo: DemoState) -> None:
    leader = await demo.cluster.wait_for_leader()
    demo.output.print_step("the operator runs: dnslbctl raft leadership-transfer")
    reply = await demo.cluster.run_raft_command(leader, "leadership_transfer")
    demo.output.print_result(f"{reply['id']} is now the leader (term {reply['term']})")


type ScenarioStep = Callable[[DemoState], Awaitable[None]]


class DemoScenario(NamedTuple):
    """A scenario that the demo repeats."""

    steps: tuple[tuple[float, ScenarioStep], ...]
    """The steps, each with its offset in seconds from the start of a round."""
    round_duration_s: float
    max_withdraw: str
    console_hint: str
    """A hint on what to watch for in the console."""


ENDPOINT_SCENARIO = DemoScenario(
    (
        (4.0, crash_endpoint),
        (8.0, recover_endpoint),
        (15.0, break_agent_network),
        (20.0, restore_agent_network),
        (23.0, drain_endpoint),
        (28.0, clear_drain),
        (33.0, cut_power),
        (40.0, approve_held_changes),
        (45.0, restore_power),
    ),
    60.0,
    "50%",
    "In the console, watch the simulated power outage: the DNS change will need approval.",
)
CLUSTER_SCENARIO = DemoScenario(
    (
        (4.0, crash_endpoint),
        (8.0, kill_leader),
        (16.0, restart_endpoints),
        (20.0, restart_killed_member),
        (26.0, freeze_leader),
        (42.0, transfer_leadership),
    ),
    50.0,
    "100%",
    "The console switches to another member if the one that it is connected to fails.",
)


async def _add_members_after_first_record(demo: DemoState) -> None:
    """Add the other members once the first address is published.

    New agents have no vote until they report, so adding them earlier would delay the first record.
    """
    await demo.first_publish.wait()
    await demo.cluster.add_other_members()


async def run_scenario(demo: DemoState, scenario: DemoScenario) -> None:
    """Run the demo's scenario repeatedly.

    The first step runs while the other members are still joining the cluster; all later steps wait
    until they have joined.
    """
    start_mono = mono_s()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_add_members_after_first_record, demo)
        await trio.sleep_until(start_mono + scenario.steps[0][0])
        await scenario.steps[0][1](demo)
    steps = scenario.steps[1:]
    while True:
        for offset_s, run_step in steps:
            await trio.sleep_until(start_mono + offset_s)
            await run_step(demo)
        start_mono = max(start_mono + scenario.round_duration_s, mono_s())
        steps = scenario.steps
