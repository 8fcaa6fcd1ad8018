"""Performs a scenario's steps on an installation, and has the oracle judge the results."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Protocol

import trio

from tests.generated.oracle import Alert, Oracle, Violation
from tests.generated.scenario import HOSTED, Step
from tests.generated.world import Faults, World

SETTLE_S_MAX = 400
ALERTS_EVERY_S = 5


class Installation(Protocol):
    """dnslb's members and everything around them, which follows the `World`."""

    members: list[str]
    patience_s: float
    """How much longer than documented everything may take, because the machine may be busy."""
    on_write: Callable[[str, set[str], set[str]], None]

    def served(self, fqdn: str) -> tuple[set[str], set[str]]: ...

    def ttls(self, fqdn: str) -> set[int]: ...

    async def follow_world(self) -> None:
        """Make the files, servers and faults match the world."""

    async def start(self, member: str) -> None: ...

    async def stop(self, member: str, how: str) -> None: ...

    async def request(self, member: str, path: str, body: object = None) -> tuple[int, Any]:
        """Send a request to a member's control API, and return the status and the JSON body."""


async def exchange(stream: trio.abc.Stream, path: str, body: object) -> tuple[int, Any]:
    """Make one request to the control API: a POST, or a GET if ``body`` is None."""
    content = b"" if body is None else json.dumps(body).encode()
    head = (
        f"{'GET' if body is None else 'POST'} /v1/{path} HTTP/1.0\r\nHost: dnslb\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(content)}\r\n\r\n"
    )
    await stream.send_all(head.encode() + content)
    response = b"".join([data async for data in stream])
    return int(response.split(None, 2)[1]), json.loads(response.partition(b"\r\n\r\n")[2])


class Runner:
    def __init__(
        self, world: World, installation: Installation, log: Callable[[str], None]
    ) -> None:
        self.world = world
        self.installation = installation
        self.log = log
        self.oracle = Oracle(world, installation.served, installation.patience_s)
        self.running: list[str] = []
        self._alerts_due = 0.0
        self._term = 0
        self._may_hand_over = False
        self._watch_closely_until = 0.0
        self._critical: list[Alert] = []
        self._violation: Violation | None = None
        installation.on_write = self._on_write

    def _on_write(self, fqdn: str, before: set[str], after: set[str]) -> None:
        self.log(f"DNS: {fqdn} {sorted(before)} -> {sorted(after)}")
        # The caller is a double, in one of dnslb's tasks, which must not see the exception.
        try:
            self.oracle.on_write(fqdn, before, after)
        except Violation as violation:
            self._violation = self._violation or violation

    async def run(self) -> None:
        """Perform the steps, end all faults, and require a full recovery. Raises `Violation`."""
        await self.installation.follow_world()
        for step in self.world.scenario.steps:
            await self._perform(step)
        await self._perform(Step("start", wait=0))
        await self._perform(Step("repair", wait=0))
        for server in list(self.world.servers):
            await self._perform(Step("recover", server, wait=0))
        await self._perform(Step("clear_all"))
        for _ in range(3):
            await self._perform(Step("approve"))
        await self._wait_for_recovery()

    async def _wait_for_recovery(self) -> None:
        deadline = self.world.now() + SETTLE_S_MAX
        while True:
            self._alerts_due = 0
            await self._judge()
            try:
                if self._critical:
                    raise Violation(
                        "false-alarm", f"{self._critical[0]['sentence']} (still firing)"
                    )
                for fqdn, balancer in self.world.balancers.items():
                    self.oracle.judge_ttl(balancer, self.installation.ttls(fqdn))
            except Violation:
                if self.world.now() > deadline:
                    raise
                if self._critical and all(map(self.oracle.awaits_read, self._critical)):
                    await self._command("sync")
                await self._perform(Step("approve", wait=3))
            else:
                return

    async def _perform(self, step: Step) -> None:
        self.log(f"STEP {step}")
        await getattr(self, f"_{step.action}")(step)
        await self.installation.follow_world()
        self.oracle.judge()
        until = self.world.now() + (SETTLE_S_MAX if step.wait is None else step.wait)
        while (left_s := until - self.world.now()) > 0.001:
            if step.wait is None and self.oracle.is_settled and step.action == "approve":
                return
            await trio.sleep(min(left_s, 1))
            await self._judge()
            if step.wait is None and self.oracle.is_settled:
                return

    async def _judge(self) -> None:
        if self._violation is not None:
            raise self._violation
        now, oracle = self.world.now(), self.oracle
        oracle.judge()
        is_calm = now > oracle.trouble_until
        is_due = now >= self._alerts_due or (is_calm and now < self._watch_closely_until)
        if self.running and (
            oracle.expects_alert or (is_due and (is_calm or not self._alerts_due))
        ):
            self._alerts_due = now + ALERTS_EVERY_S
            statuses = await self._statuses()
            term = max(status["term"] or 0 for status in statuses)
            if term != self._term and self._may_hand_over:
                oracle.handed_over = now
                oracle.judge()
            self._term = term
            alerts = [one for status in statuses for one in status["attention"]]
            self._critical = [one for one in alerts if one["severity"] == "critical"]
            oracle.judge_alerts(alerts)

    async def _statuses(self) -> list[Any]:
        return [(await self.installation.request(one, "status"))[1] for one in self.running]

    async def _leader(self) -> str | None:
        if len(self.installation.members) == 1:
            return next(iter(self.running), None)
        return next(
            (s["instance_id"] for s in await self._statuses() if s["role"] == "leader"), None
        )

    async def _wait_until_ready(self) -> bool:
        """Wait as an operator would before a command; return False if dnslb is not running."""
        while self.oracle.is_running and self.world.now() < self.oracle.ready_from + 2:
            await trio.sleep(1)
            await self._judge()
        return self.oracle.is_running

    async def _command(self, kind: str, *subjects: str) -> bool:
        body = {"kind": kind, "subjects": subjects, "reason": "generated"}
        status, reply = await self.installation.request(self.running[-1], "commands", body)
        self.log(f"{kind} {' '.join(subjects)}: {status} {reply}")
        if status not in (200, 409):
            raise Violation("command", f"{kind} returned {status}: {reply}")
        return status == 200

    async def _reload(self) -> None:
        await self.installation.follow_world()
        for member in self.running:
            status, reply = await self.installation.request(member, "reload", {})
            if status != 200:
                raise Violation("command", f"the reload returned {status}: {reply}")

    # ---------------------------------------------------------------- servers and configuration

    async def _wait(self, step: Step) -> None:
        """Do nothing but wait."""

    async def _fail(self, step: Step) -> None:
        self.world.set_state(step.server, step.how)

    async def _recover(self, step: Step) -> None:
        self.world.set_state(step.server, "up")

    async def _grow(self, step: Step) -> None:
        for name in self.world.scenario.names:
            if name.fqdn not in self.world.balancers:
                self.world.add(name)
        await self._reload()

    async def _replace(self, step: Step) -> None:
        """Remove ``step.server`` (if not 0) from a name, and add ``step.how``, if given."""
        if (balancer := self.world.balancers.get(step.target)) is None:
            return
        old, new = balancer.entries.get(step.server), int(step.how or 0)
        adds = new and new not in balancer.entries and len(balancer.entries) < 100
        others = [one for one in balancer.listed if one is not old and not one.priority]
        if (
            old is not None
            and old.is_listed
            and (adds or len(others) >= balancer.name.min_published)
        ):
            self.world.set_listed(balancer, old.server, None)
        if adds:
            self.world.set_listed(balancer, new, 0)
        if balancer.name.source in ("static", "table", "cname"):
            await self._reload()

    # -------------------------------------------------------------------------------- overrides

    async def _override(self, step: Step) -> None:
        balancer = self.world.balancers.get(step.target)
        entry = balancer and balancer.entries.get(step.server)
        if entry is None or not await self._wait_until_ready():
            return
        if step.how == "cordon":
            entry.is_cordoned, entry.cordon_changed = True, self.world.now()
        elif step.how == "pause":
            balancer.is_paused = await self._command("pause", step.target) or balancer.is_paused
        elif entry.value not in self.world.overrides:
            self.world.set_override(entry.value, step.how)
            if not await self._command(step.how, entry.value):
                self.world.set_override(entry.value, "")

    async def _clear(self, step: Step) -> None:
        balancer = self.world.balancers.get(step.target)
        entry = balancer and balancer.entries.get(step.server)
        if entry is None or not await self._wait_until_ready():
            return
        if entry.is_cordoned:
            entry.is_cordoned, entry.cordon_changed = False, self.world.now()
        if balancer.is_paused:
            balancer.is_paused = not await self._command("resume", step.target)
        if entry.value in self.world.overrides:
            self.world.set_override(entry.value, "")
            await self._command("clear", entry.value)

    async def _clear_all(self, step: Step) -> None:
        for fqdn, balancer in self.world.balancers.items():
            for server, entry in balancer.entries.items():
                if entry.is_cordoned or balancer.is_paused or entry.value in self.world.overrides:
                    await self._clear(Step("clear", server, fqdn))

    async def _approve(self, step: Step) -> None:
        if not self.running:
            return
        _, changes = await self.installation.request(self.running[-1], "changes")
        held = [change for change in changes if change["state"] == "held"]
        ids = list(dict.fromkeys(change["id"] for change in held))
        for first in range(0, len(ids), 100):
            if await self._command("approve", *ids[first : first + 100]):
                for change in (one for one in held if one["id"] in ids[first : first + 100]):
                    self.oracle.on_approved(
                        change["name"], {*change["before"]} - {*change["after"]}
                    )

    # ---------------------------------------------------------------------------------- members

    async def _start(self, step: Step) -> None:
        was_running = bool(self.running)
        for member in self.installation.members:
            if member not in self.running:
                await self.installation.start(member)
                self.running.append(member)
        if not was_running:
            self.oracle.on_start()
        self._watch_closely_until = self.world.now() + 8

    async def _stop(self, step: Step) -> None:
        """Stop one member, or isolate it from the others. A cluster keeps its quorum."""
        is_cluster = len(self.installation.members) > 1
        if is_cluster:
            await self._wait_until_ready()
        leader = await self._leader()
        if leader is None or len(self.running) < len(self.installation.members):
            return
        followers = [member for member in self.running if member != leader]
        member = followers[0] if followers and step.target == "follower" else leader
        self.running.remove(member)
        if not is_cluster:
            self.oracle.on_stop()
        else:
            self.oracle.on_leader_change()
            if step.how != "term":
                self.oracle.on_trouble()
                self.oracle.needs_handover = bool(self.world.faults.cut)
        await self.installation.stop(member, step.how)
        self._watch_closely_until = self.world.now() + 8

    async def _transfer(self, step: Step) -> None:
        is_ready = step.how == "at-once" or await self._wait_until_ready()
        if len(self.running) > 1 and is_ready:
            self.oracle.on_leader_change()
            body = {"command": "leadership_transfer", "arguments": []}
            status, reply = await self.installation.request(self.running[0], "raft", body)
            self.log(f"transfer: {status} {reply}")
            self._watch_closely_until = self.world.now() + 8

    # ----------------------------------------------------------------------------- the provider

    async def _break(self, step: Step) -> None:
        # A server that is down or hangs does so for all of its zones.
        zone = "" if step.how in ("down", "hang") else step.target
        self.world.faults.outage, self.world.faults.outage_zone = step.how, zone
        self._may_hand_over = True

    async def _glitch(self, step: Step) -> None:
        if self.world.scenario.provider != "file":
            self.world.faults.glitch = step.how

    async def _refuse(self, step: Step) -> None:
        if self.world.scenario.provider in HOSTED:
            self.world.faults.refused_values.add(self.world.scenario.address(step.server))
        elif self.world.scenario.provider == "bind":
            self.world.faults.refused_names.add(step.target)

    async def _freeze(self, step: Step) -> None:
        self.world.faults.frozen_zone = step.target

    async def _cut(self, step: Step) -> None:
        """Cut the leader off from the provider."""
        if self.world.scenario.provider == "file" or len(self.running) < 3:
            return
        await self._wait_until_ready()
        if (leader := await self._leader()) is not None:
            self.world.faults.cut, self.world.faults.cut_member = step.how, leader
            self.oracle.needs_handover = self._may_hand_over = True

    async def _repair(self, step: Step) -> None:
        self.oracle.judge()
        self.world.faults = Faults()
