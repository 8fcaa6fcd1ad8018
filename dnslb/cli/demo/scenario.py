"""The demo's scripted steps: failures of endpoints, agents and members, and an operator's commands.

Each step announces and causes an event. The steps follow the clock rather than expected results, so
the demo shows what the daemons really do.
"""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.cli.demo.environment import Endpoint, Screen
from dnslb.cli.demo.members import Member, Members
from dnslb.errors import DnslbError
from dnslb.net.clock import mono_s


@dataclass
class Demo:
    """The state shared by the steps of a scenario."""

    members: Members
    endpoints: list[Endpoint]
    nursery: trio.Nursery
    screen: Screen
    zone: Path
    noted_mono: float | None = None
    """The monotonic time of the last event that should change DNS, for measuring the failover time.
    """
    gone: Member | None = None
    """The member that was killed, until it is restarted."""
    published: trio.Event = field(default_factory=trio.Event)
    """Set once the zone has its first address."""

    def kill(self, title: str, *endpoints: Endpoint) -> None:
        self.note(title)
        for endpoint in endpoints:
            endpoint.die()

    async def start(self, title: str, *endpoints: Endpoint) -> None:
        self.note(title)
        for endpoint in endpoints:
            await endpoint.start(self.nursery)

    def note(self, title: str) -> None:
        """Announce an event that should change DNS, and start measuring how long that takes."""
        self.screen.act(title)
        self.noted_mono = mono_s()

    async def order(self, title: str, kind: str, *subjects: str, reason: str = "") -> None:
        """Send an operator's command to the leader, and print the response."""
        self.screen.act(title)
        command = {"kind": kind, "subjects": subjects, "reason": reason}
        leader = await self.members.leader()
        try:
            self.screen.reply(*(await leader.ask("/commands", command))["sentences"])
        except DnslbError as refusal:
            self.screen.reply(f"refused: {refusal}")


# ----------------------------------------------------------------------------- endpoints and agents


async def crash(demo: Demo) -> None:
    victim = demo.endpoints[1]
    demo.kill(f"{victim.address} crashes", victim)


async def recover(demo: Demo) -> None:
    victim = demo.endpoints[1]
    await demo.start(f"{victim.address} is restarted", victim)


async def cut_link(demo: Demo) -> None:
    far = demo.members.all[2]
    demo.screen.act(f"agent {far.name} loses its network, and sees all endpoints as down")
    for endpoint in demo.endpoints:
        endpoint.unreached_by.add(far.number)
    await trio.sleep(2)
    demo.screen.reply("the other two agents outvote it: DNS does not change")


async def mend_link(demo: Demo) -> None:
    demo.screen.act(f"the network of {demo.members.all[2].name} is restored")
    for endpoint in demo.endpoints:
        endpoint.unreached_by.clear()


async def drain(demo: Demo) -> None:
    address = demo.endpoints[0].address
    title = f'the operator runs: dnslbctl drain {address} --reason "new disk"'
    await demo.order(title, "drain", address, reason="new disk")


async def clear(demo: Demo) -> None:
    address = demo.endpoints[0].address
    await demo.order(f"the operator runs: dnslbctl clear {address}", "clear", address)


async def power_cut(demo: Demo) -> None:
    demo.kill("power outage: three of the four endpoints fail at once", *demo.endpoints[1:])


async def approve(demo: Demo) -> None:
    changes = await (await demo.members.leader()).ask("/changes")
    if ids := [change["id"] for change in changes if change["state"] == "held"]:
        title = f"the operator runs: dnslbctl approve {' '.join(ids)}"
        await demo.order(title, "approve", *ids)


async def power_back(demo: Demo) -> None:
    await demo.start("power is restored", *demo.endpoints[1:])


# ----------------------------------------------------------------------------------------- members


async def kill_leader(demo: Demo) -> None:
    leader, victim = await demo.members.leader(), demo.endpoints[2]
    demo.kill(
        f"the leader, {leader.name}, is killed (kill -9), and {victim.address} crashes", victim
    )
    leader.kill()
    demo.gone = leader
    heir = await demo.members.leader()
    demo.screen.reply(f"{heir.name} is the new leader")


async def mend(demo: Demo) -> None:
    await demo.start("both endpoints are restarted", *demo.endpoints[1:3])


async def start_again(demo: Demo) -> None:
    if (gone := demo.gone) is not None:
        demo.screen.act(f"{gone.name} is restarted")
        gone.start()
        demo.screen.reply(f"{gone.name} is a {await gone.wait_ready()}")
        demo.gone = None


async def freeze_leader(demo: Demo) -> None:
    """Freeze the leader while an endpoint fails, and show that it writes no stale records on
    resuming.
    """
    leader, victim = await demo.members.leader(), demo.endpoints[3]
    demo.kill(f"the leader, {leader.name}, freezes (SIGSTOP), and {victim.address} crashes", victim)
    leader.send_signal(signal.SIGSTOP)
    heir = await demo.members.leader(but=leader)
    demo.screen.reply(f"{heir.name} is the new leader")
    await trio.sleep(6)
    demo.screen.act(f"{leader.name} resumes, unaware that it is no longer the leader")
    before = demo.zone.read_bytes()
    leader.send_signal(signal.SIGCONT)
    await trio.sleep(1)
    wrote = "nothing" if demo.zone.read_bytes() == before else "to the zone, which is a bug"
    demo.screen.reply(f"it is a {await leader.wait_ready()} now, and has written {wrote}")
    await demo.start(f"{victim.address} is restarted", victim)


async def hand_over(demo: Demo) -> None:
    leader = await demo.members.leader()
    demo.screen.act("the operator runs: dnslbctl raft leadership_transfer")
    demo.screen.reply(await demo.members.raft(leader, "leadership_transfer"))


Step = Callable[[Demo], Awaitable[None]]


class Script(NamedTuple):
    """A scenario that the demo repeats."""

    steps: tuple[tuple[float, Step], ...]
    """The steps, each with its offset in seconds from the start of a round."""
    round_s: float
    max_withdraw: str
    advice: str
    """A hint on what to watch for in the console."""


OF_ENDPOINTS = Script(
    (
        (4.0, crash),
        (8.0, recover),
        (15.0, cut_link),
        (20.0, mend_link),
        (23.0, drain),
        (28.0, clear),
        (33.0, power_cut),
        (40.0, approve),
        (45.0, power_back),
    ),
    60.0,
    "50%",
    "Watch the power outage there: most endpoints fail at once, so the change needs approval.",
)
OF_MEMBERS = Script(
    (
        (4.0, crash),
        (8.0, kill_leader),
        (16.0, mend),
        (20.0, start_again),
        (26.0, freeze_leader),
        (42.0, hand_over),
    ),
    50.0,
    "100%",
    "The console switches to another member if the one that it is connected to fails.",
)


async def _join(demo: Demo) -> None:
    """Add the other members once the first address is published.

    New agents have no vote until they report, so adding them earlier would delay the first record.
    """
    await demo.published.wait()
    await demo.members.join()


async def perform(demo: Demo, script: Script) -> None:
    """Run the scenario in a loop. Only its first step may run before all members have joined."""
    began = mono_s()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_join, demo)
        await trio.sleep_until(began + script.steps[0][0])
        await script.steps[0][1](demo)
    steps = script.steps[1:]
    while True:
        for at_s, act in steps:
            await trio.sleep_until(began + at_s)
            await act(demo)
        began = max(began + script.round_s, mono_s())
        steps = script.steps
