"""Performs a scenario's steps on an installation, and has the oracle judge the results.

Besides the oracles' rules, there are these:

- ``crash``: no instance exits or logs an internal error.
- ``command``: no request fails without a documented cause.
"""

import json
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

import trio

from tests.generated.alert_oracle import Alert, AlertOracle
from tests.generated.capacity_oracle import CapacityOracle
from tests.generated.disturbances import Disturbances
from tests.generated.drain_steps import CONFIG_SOURCES, DrainSteps
from tests.generated.ground_truth import GroundTruth, ProviderCopy, ProviderFaults
from tests.generated.member_steps import MemberSteps
from tests.generated.name_steps import NameSteps
from tests.generated.oracle import Oracle, Violation, format_values
from tests.generated.page_oracle import PageOracle
from tests.generated.promise_oracle import PromiseOracle
from tests.generated.recurrence_oracle import RecurrenceOracle
from tests.generated.scenario import FOREIGN_ADDRESS, HOSTED_PROVIDERS, Provider, Step
from tests.generated.server_steps import ServerSteps

SETTLE_TIMEOUT_S = 400
RESOLUTION_TIMEOUT_S = 1200
"""Longer than any wait for a resolution, once all faults have ended."""
ALERT_CHECK_INTERVAL_S = 5
type OnWrite = Callable[[str, Provider, set[str], set[str]], None]
"""Receives a name that dnslb has changed, its provider, and its old and new values."""


class RecordOracle(Protocol):
    """An oracle for the records. Both methods may raise `Violation`."""

    def on_write(self, copy: ProviderCopy, before: set[str], after: set[str]) -> None: ...

    def judge(self) -> None:
        """Look at the current records; this is called every second, and after each step."""


class Installation(Protocol):
    """dnslb's members and everything around them, which follows the `GroundTruth`."""

    members: list[str]
    nursery: trio.Nursery
    patience_s: float
    """How much longer than documented everything may take, because the machine may be busy."""
    on_write: OnWrite

    def served(self, fqdn: str, provider: Provider) -> tuple[set[str], set[str]]: ...

    def ttls(self, fqdn: str, provider: Provider) -> set[int]: ...

    def edit(self, fqdn: str, provider: Provider, values: set[str]) -> None:
        """Replace a name's records as another tool would; only the step ``edit`` needs this."""

    async def apply_truth(self) -> None:
        """Make the files, servers and faults match the ground truth."""

    async def start(self, member: str) -> None: ...

    async def stop(self, member: str, how: str) -> None: ...

    async def pause(self, member: str, duration_s: float) -> None:
        """Stop a member's process for a while. Only `Disturbances` needs this and the next two."""

    def step_clock(self, member: str, seconds: float) -> None: ...

    def set_disk(self, *, is_full: bool) -> None: ...

    async def request(self, member: str, path: str, body: object = None) -> tuple[int, Any]:
        """Send a request to a member's control API, and return the status and the JSON body."""


async def request_control_api(stream: trio.abc.Stream, path: str, body: object) -> tuple[int, Any]:
    """Make one request to the control API: a POST, or a GET if ``body`` is None."""
    content = b"" if body is None else json.dumps(body).encode()
    head = (
        f"{'GET' if body is None else 'POST'} /v1/{path} HTTP/1.0\r\nHost: dnslb\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(content)}\r\n\r\n"
    )
    await stream.send_all(head.encode() + content)
    response = b"".join([chunk async for chunk in stream])
    if not response:
        raise ConnectionError("the connection was closed without a response")
    return int(response.split(None, 2)[1]), json.loads(response.partition(b"\r\n\r\n")[2])


class ScenarioRunner:
    def __init__(
        self, truth: GroundTruth, installation: Installation, log: Callable[[str], None]
    ) -> None:
        self.truth = truth
        self.installation = installation
        self.log = log
        self.oracle = Oracle(truth, installation.served, installation.patience_s)
        self.alert_oracle = AlertOracle(self.oracle)
        self.paging_oracle = PageOracle(self.oracle, self.alert_oracle)
        self.promise_oracle = PromiseOracle(truth, installation.served, installation.patience_s)
        self.recurrence_oracle = RecurrenceOracle(self.oracle)
        self.capacity_oracle = CapacityOracle(self.oracle)
        self.server_steps = ServerSteps(self)
        self.drain_steps = DrainSteps(self)
        self.name_steps = NameSteps(self)
        self.record_oracles: list[RecordOracle] = [
            self.name_steps.oracle,
            self.oracle,
            self.drain_steps.oracle,
        ]
        self.running_members: list[str] = []
        """The last one gets the commands. With a Lease that is the leader, since none forwards."""
        self.member_steps = MemberSteps(self)
        self.disturbances = Disturbances(self)
        self._next_alert_check_at = 0.0
        self._critical_alerts: list[Alert] = []
        self._violation: Violation | None = None
        installation.on_write = self._on_write

    def _on_write(
        self, fqdn: str, provider: Provider, old_values: set[str], new_values: set[str]
    ) -> None:
        copy = self.truth.copies_by_key.get((fqdn, provider))
        record_label = copy.key if copy else fqdn
        change_text = f"{record_label} {format_values(old_values)} -> {format_values(new_values)}"
        self.log(f"DNS: {change_text}")
        # The caller is a double, in one of dnslb's tasks, which must not see the exception.
        try:
            if (fqdn, provider) in self.name_steps.oracle.released_names:
                self.name_steps.oracle.on_released_write(fqdn, provider, old_values, new_values)
                return
            if copy is None:
                provider_suffix = f" at {provider.name}" if provider.name else ""
                raise Violation(
                    "foreign", f"{change_text}, which is not a load balancer{provider_suffix}"
                )
            for oracle in self.record_oracles:
                oracle.on_write(copy, old_values, new_values)
        except Violation as violation:
            self._violation = self._violation or violation

    async def run(self) -> None:
        """Perform the steps, end all faults, and require a full recovery. Raises `Violation`."""
        await self.installation.apply_truth()
        for step in self.truth.scenario.steps:
            await self._perform_step(step)
        self.disturbances.end()
        await self._perform_step(Step("overload", wait=0))
        await self._perform_step(Step("start", wait=0))
        for action in ("repair", "receiver", "agents_recover", "roll_out", "repair_declarations"):
            await self._perform_step(Step(action, wait=0))
        for server in list(self.truth.servers):
            await self._perform_step(Step("recover", server, wait=0))
        await self._perform_step(Step("clear_all"))
        for _ in range(3):
            await self._perform_step(Step("approve"))
        await self._wait_for_recovery()
        while self.name_steps.oracle.awaits_deletion():
            await self._perform_step(Step("approve", wait=ALERT_CHECK_INTERVAL_S))
        self.name_steps.oracle.verify_checks()
        paging_oracle = self.paging_oracle
        awaits_resolution = self.truth.scenario.awaits_resolution or paging_oracle.has_duplicate
        deadline = self.truth.now() + RESOLUTION_TIMEOUT_S
        while (awaits_resolution and paging_oracle.is_resolving) or not paging_oracle.is_settled:
            if self.truth.now() > deadline:
                raise Violation("false-alarm", "a page is still open long after the recovery")
            await self._perform_step(Step("wait", wait=ALERT_CHECK_INTERVAL_S))

    async def _wait_for_recovery(self) -> None:
        deadline = self.truth.now() + SETTLE_TIMEOUT_S
        while True:
            self._next_alert_check_at = 0
            await self._check_oracles()
            try:
                if self._critical_alerts:
                    raise Violation(
                        "false-alarm", f"{self._critical_alerts[0]['sentence']} (still firing)"
                    )
                for key, copy in self.truth.copies_by_key.items():
                    self.oracle.check_ttl(copy, self.installation.ttls(*key))
            except Violation:
                if self.truth.now() > deadline:
                    raise
                if self._critical_alerts and all(
                    map(self.alert_oracle.awaits_zone_read, self._critical_alerts)
                ):
                    await self.command("sync")
                await self._perform_step(Step("approve", wait=3))
            else:
                return

    async def _perform_step(self, step: Step) -> None:
        await self.disturbances.before_step(step)
        self.log(f"STEP {step}")
        await self._handler_of(step.action)(step)
        self.truth.update_agent_views()
        await self.installation.apply_truth()
        self.check_records()
        deadline = self.truth.now() + (SETTLE_TIMEOUT_S if step.wait is None else step.wait)
        while deadline - self.truth.now() > 0.001:
            if step.wait is None and self._is_settled and step.action == "approve":
                return
            await self.disturbances.strike_if_due()
            now = self.truth.now()
            await trio.sleep_until(min(deadline, now + 1, self.disturbances.next_at))
            if self.server_steps.apply_load():
                await self.installation.apply_truth()
            await self._check_oracles()
            if step.wait is None and self._is_settled:
                return

    def _handler_of(self, action: str) -> Callable[[Step], Awaitable[None]]:
        handlers = (self.name_steps, self.drain_steps, self.member_steps, self.server_steps)
        for steps in (*handlers, self.disturbances):
            if hasattr(steps, action):
                return getattr(steps, action)
        return getattr(self, f"_{action}")

    @property
    def _is_settled(self) -> bool:
        return (
            self.oracle.is_settled
            and self.alert_oracle.is_settled
            and self.paging_oracle.is_settled
            and self.recurrence_oracle.is_settled
        )

    def check_records(self) -> None:
        for oracle in self.record_oracles:
            oracle.judge()
        self.promise_oracle.judge(is_running=bool(self.running_members))
        self.recurrence_oracle.judge()
        self.capacity_oracle.judge()
        self.alert_oracle.update()
        self.paging_oracle.update(running_count=len(self.running_members))

    async def _check_oracles(self) -> None:
        if self._violation is not None:
            raise self._violation
        await self.name_steps.remove_due_copies()
        self.check_records()
        now = self.truth.now()
        may_be_violated = self.oracle.late_violations or self.alert_oracle.overdue_problems
        is_due = now >= self._next_alert_check_at or self.member_steps.is_leader_changing
        if not (
            self.running_members
            and (is_due or may_be_violated or self.paging_oracle.has_unchecked_events)
        ):
            return
        self._next_alert_check_at = now + ALERT_CHECK_INTERVAL_S
        leadership = self.oracle.handed_over_at, self.oracle.is_leader_outdated
        statuses = await self.member_steps.fetch_statuses()
        if leadership != (self.oracle.handed_over_at, self.oracle.is_leader_outdated):
            self.check_records()
        if self.oracle.late_violations:
            for _, copy, withdrawn_values in await self._fetch_held_changes():
                self.oracle.on_held(copy, withdrawn_values)
            self.check_records()
        if self.oracle.late_violations:
            raise self.oracle.late_violations[0]
        alerts = [alert for status in statuses for alert in status["attention"]]
        # These kinds outlast the recovery by ten minutes, to which their oracles hold them.
        self._critical_alerts = [
            alert
            for alert in alerts
            if alert["severity"] == "critical" and alert["kind"] not in ("crash-loop", "unstable")
        ]
        self.alert_oracle.check_alerts(alerts)
        self.recurrence_oracle.check_alerts(alerts)
        self.paging_oracle.check_notifications(statuses)
        self.drain_steps.oracle.check_alerts(alerts)

    async def wait_until_ready(self) -> bool:
        """Wait as an operator would before a command; return False if dnslb is not running."""
        while self.oracle.is_running and self.truth.now() < self.oracle.expectations.ready_from + 2:
            await self.tick()
        if self.truth.scenario.lease_s:
            await self.member_steps.find_leader()
        return self.oracle.is_running

    async def tick(self) -> None:
        """Let a second pass, and judge it."""
        await trio.sleep(1)
        await self._check_oracles()

    async def settle(self) -> None:
        await self._perform_step(Step("wait"))

    async def command(
        self, kind: str, *subjects: str, allowed_errors: tuple[str, ...] = (), **options: object
    ) -> bool:
        """Return whether a command succeeded. A refusal must contain one of ``allowed_errors``."""
        body = {"kind": kind, "subjects": subjects, "reason": "generated", **options}
        # These scenarios have one operator. Those in `machines` have overlapping jobs.
        body["keep_others"] = False
        # It takes effect at once, but may return only when DNS has changed.
        self.paging_oracle.update(running_count=len(self.running_members))
        status, reply = await self.installation.request(self.running_members[-1], "commands", body)
        self.log(f"{kind} {' '.join(subjects)} {options or ''}: {status} {reply}")
        if status != 200 and not (
            status == 409 and any(text in str(reply) for text in allowed_errors)
        ):
            raise Violation("command", f"{kind} {' '.join(subjects)} returned {status}: {reply}")
        return status == 200

    async def reload(self) -> None:
        await self.installation.apply_truth()
        for member in (name for name in self.running_members if name != self.truth.outdated_member):
            status, reply = await self.installation.request(member, "reload", {})
            if status != 200:
                raise Violation("command", f"the reload returned {status}: {reply}")

    # ---------------------------------------------------------------- servers and configuration

    async def _wait(self, step: Step) -> None:
        """Do nothing but wait."""

    async def _receiver(self, step: Step) -> None:
        """Give the webhook receiver the fault ``step.how``, or end its fault."""
        self.truth.receiver_fault = step.how

    async def _fail(self, step: Step) -> None:
        self.truth.set_server_state(step.server, step.how)

    async def _recover(self, step: Step) -> None:
        self.truth.servers[step.server].error_percent = 0
        self.truth.set_server_state(step.server, "up")

    async def _grow(self, step: Step) -> None:
        known_fqdns = {*self.truth.balancers_by_name, *self.name_steps.undeclared_lbs_by_name}
        new_names = [name for name in self.truth.scenario.names if name.fqdn not in known_fqdns]
        await self.drain_steps.before_listing_changes(
            *(s for name in new_names for s in (*name.servers, *name.standby))
        )
        for name in new_names:
            self.truth.add_name(name)
            if name.is_discovered:
                self.name_steps.note_declared(name.fqdn)
            else:
                self._note_file_change(name.fqdn)
        if not new_names or not all(name.is_discovered for name in new_names):
            await self.reload()

    def _note_file_change(self, fqdn: str) -> None:
        if self.truth.outdated_member:
            self.truth.outdated_names.add(fqdn)

    async def _replace(self, step: Step) -> None:
        """Remove ``step.server`` (if not 0) from a name, and add ``step.how``, if given."""
        if (balancer := self.truth.balancers_by_name.get(step.target)) is None:
            return
        is_configured = balancer.name.source in CONFIG_SOURCES
        if is_configured and self.truth.scenario.lease_s and self.truth.outdated_member:
            return  # With a Lease, each leader publishes the endpoints of its own file (rule 3.5).
        old_entry, new_server = balancer.entries_by_server.get(step.server), int(step.how or 0)
        await self.drain_steps.before_listing_changes(step.server, new_server)
        should_add = (
            new_server
            and new_server not in balancer.entries_by_server
            and len(balancer.entries_by_server) < 100
        )
        other_entries = [
            entry
            for entry in balancer.listed_entries
            if entry is not old_entry and not entry.priority
        ]
        if (
            old_entry is not None
            and old_entry.is_listed
            and (should_add or len(other_entries) >= balancer.name.min_published)
        ):
            self.truth.set_listed(balancer, old_entry.server, None)
        if should_add:
            self.truth.set_listed(balancer, new_server, 0)
        if is_configured:
            self._note_file_change(step.target)
            await self.reload()

    # ----------------------------------------------------------------------------------- agents

    async def _agent_fault(self, step: Step) -> None:
        """Stop a standalone agent, or cut any agent off from one server or from all of them."""
        if step.target not in self.truth.scenario.agent_ids:
            return
        if step.how == "blind":
            self.truth.unreachable_pairs.add((step.target, step.server))
        elif step.how == "offline":
            self.truth.offline_agents.add(step.target)
        elif step.target not in self.installation.members:
            self.truth.stopped_agents.add(step.target)

    async def _agents_recover(self, step: Step) -> None:
        truth = self.truth
        truth.unreachable_pairs, truth.offline_agents = set(), set()
        if stopped_agents := truth.stopped_agents.difference(self.installation.members):
            truth.stopped_agents -= stopped_agents
            self.oracle.expectations.on_agents_reconnect()

    # ----------------------------------------------------------------------------- held changes

    async def _approve(self, step: Step) -> None:
        if not self.running_members:
            return
        if self.truth.scenario.lease_s:
            await self.wait_until_ready()
        held_changes = await self._fetch_held_changes()
        change_ids = list(dict.fromkeys(change_id for change_id, _, _ in held_changes))
        # A deletion follows its approval at once.
        self.name_steps.oracle.on_approving({copy for _, copy, _ in held_changes})
        for offset in range(0, len(change_ids), 100):
            batch = change_ids[offset : offset + 100]
            if await self.command("approve", *batch, allowed_errors=("no held change has the id",)):
                for change_id, copy, withdrawn_values in held_changes:
                    if change_id in batch:
                        self.oracle.on_approved(copy, withdrawn_values)
            elif {change_id for change_id, _, _ in await self._fetch_held_changes()}.issuperset(
                batch
            ):
                raise Violation("command", f"approve was refused, although {batch} are held")

    async def _fetch_held_changes(self) -> list[tuple[str, ProviderCopy, set[str]]]:
        """Return the ID, the name and the withdrawn addresses of each held change."""
        _, changes = await self.installation.request(self.running_members[-1], "changes")
        copies_by_key = {copy.key: copy for copy in self.truth.all_copies}
        return [
            (change["id"], copies_by_key[change["name"]], {*change["before"]} - {*change["after"]})
            for change in changes
            if change["state"] == "held"
        ]

    # ---------------------------------------------------------------------------- the providers

    def provider_of(self, step: Step) -> Provider:
        providers = self.truth.scenario.providers
        return providers[step.provider % len(providers)]

    def _provider_faults_of(self, step: Step) -> ProviderFaults:
        return self.truth.faults_by_provider[self.provider_of(step)]

    async def _break(self, step: Step) -> None:
        outage = "reload" if self.provider_of(step).kind == "file" else step.how
        # A server that is down or hangs does so for all of its zones.
        zone = "" if outage in ("down", "hang") else step.target
        self._provider_faults_of(step).outage, self._provider_faults_of(step).outage_zone = (
            outage,
            zone,
        )
        self.member_steps.may_hand_over = True

    async def _glitch(self, step: Step) -> None:
        if self.provider_of(step).kind != "file":
            self._provider_faults_of(step).next_write_fault = step.how

    async def _refuse(self, step: Step) -> None:
        """Have the provider refuse an address or a name. A script can do either."""
        provider_kind = self.provider_of(step).kind
        if provider_kind == "bind" or (provider_kind == "exec" and step.how == "name"):
            self._provider_faults_of(step).refused_names.add(step.target)
        elif provider_kind in (*HOSTED_PROVIDERS, "exec"):
            self._provider_faults_of(step).refused_values.add(
                self.truth.scenario.address(step.server)
            )

    async def _freeze(self, step: Step) -> None:
        self._provider_faults_of(step).frozen_zone = step.target

    async def _repair(self, step: Step) -> None:
        self.check_records()
        self.truth.faults_by_provider.clear()

    async def _edit(self, step: Step) -> None:
        """Edit a managed record: add a server's address or a foreign one, or remove one or all."""
        copy = self.truth.copies_by_key.get((step.target, self.provider_of(step)))
        entry = copy and copy.balancer.entries_by_server.get(step.server)
        if (
            entry is None
            or not self.running_members
            or self.oracle.history(copy).ownership != "managed"
        ):
            return
        old_values = self.oracle.served_values(copy)[0]
        new_values = {
            "restore": old_values | {entry.value},
            "foreign": old_values | {FOREIGN_ADDRESS},
            "remove": old_values - {entry.value},
            "delete": set(),
        }[step.how]
        if copy.name.source == "cname" and len(new_values) > 1:
            new_values = {entry.value}
        self.log(f"EDIT: {copy.key} {format_values(old_values)} -> {format_values(new_values)}")
        self.installation.edit(step.target, copy.provider, new_values)
        self.oracle.on_edit(copy, old_values, new_values)

    async def _sync(self, step: Step) -> None:
        if await self.wait_until_ready() and await self.command("sync"):
            self.oracle.on_sync()
