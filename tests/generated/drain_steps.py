"""The steps that issue and clear overrides, and that change the endpoints under them."""

from itertools import count
from typing import Any

import trio

from tests.generated import config_files, named_servers
from tests.generated.drain_oracle import DRAIN_WAIT_TIMEOUT_S, DrainOracle, DrainWait
from tests.generated.expectations import SOURCE_LAG_S
from tests.generated.ground_truth import Balancer, ServerEntry
from tests.generated.oracle import Violation
from tests.generated.overrides import Override
from tests.generated.scenario import Step
lazy from tests.generated.runner import ScenarioRunner

CONFIG_SOURCES = ("static", "table", "cname")
EDITABLE_SOURCES = (*CONFIG_SOURCES, "file", "targets", "srv")
"""The sources that give each endpoint a check of its own."""


class DrainSteps:
    """Each public method that takes a `Step` performs the action with its name."""

    def __init__(self, runner: ScenarioRunner) -> None:
        self._runner, self._truth = runner, runner.truth
        self.oracle = DrainOracle(runner.oracle, runner.installation.ttls)
        self._revision_counter = count(1)

    def _find_lb_and_entry(self, step: Step) -> tuple[Balancer, ServerEntry] | None:
        balancer = self._truth.balancers_by_name.get(step.target)
        entry = balancer and balancer.entries_by_server.get(step.server)
        return entry and (balancer, entry)

    def _entries_for_server(self, server: int) -> list[tuple[Balancer, ServerEntry]]:
        balancers = self._truth.balancers_by_name.values()
        return [
            (balancer, balancer.entries_by_server[server])
            for balancer in balancers
            if server in balancer.entries_by_server
        ]

    def discovery_deadline(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return when dnslb has certainly discovered an entry, with its current check."""
        if (lag_s := SOURCE_LAG_S.get(balancer.name.source)) is None:
            return entry.listing_changed_at
        ready_from = self._runner.oracle.expectations.ready_from
        changed_at = max(entry.listing_changed_at, entry.check_changed_at)
        return max(changed_at, balancer.added_at, ready_from) + lag_s

    async def _wait_until_discovered(self, server: int) -> None:
        while self._runner.running_members and any(
            self.discovery_deadline(*pair) > self._truth.now()
            for pair in self._entries_for_server(server)
        ):
            await self._runner.tick()

    # ---------------------------------------------------------------------------------- overrides

    async def override(self, step: Step) -> None:
        if (
            not (lb_and_entry := self._find_lb_and_entry(step))
            or not await self._runner.wait_until_ready()
        ):
            return
        balancer, entry = lb_and_entry
        if step.how == "cordon":
            entry.is_cordoned, entry.cordon_changed_at = True, self._truth.now()
        elif step.how == "pause":
            await self._runner.command("pause", step.target)
            balancer.is_paused = True
        elif _override_target(step, entry) not in self._truth.overrides_by_target:
            if step.select or step.how == "force-up":
                # Only the drain of a whole address also covers what dnslb discovers later.
                await self._wait_until_discovered(step.server)
            if entry.is_listed or not (step.select or step.how == "force-up"):
                override = self._build_machine_override(step, entry)
                await self._issue_override(override or self._build_override(step, balancer, entry))

    def _build_machine_override(self, step: Step, entry: ServerEntry) -> Override | None:
        """Return a command by name, if dnslb knows all addresses and none has an override yet."""
        scenario = self._truth.scenario
        if step.select or entry.value != scenario.address(entry.server):
            return None
        name = named_servers.machine_name(scenario, entry.server)
        parts: list[Override] = []
        for server in named_servers.machine_servers(scenario, entry.server):
            address = scenario.address(server)
            pairs = [pair for pair in self._entries_for_server(server) if pair[1].value == address]
            is_known = all(
                e.is_listed and self.discovery_deadline(b, e) <= self._truth.now() for b, e in pairs
            )
            if not (pairs and is_known) or address in self._truth.overrides_by_target:
                return None
            revisions = {b.name.fqdn: e.check_revision for b, e in pairs}
            parts.append(Override(step.how, address, name, "", revisions, machine=parts))
        return next(iter(parts), None)

    def _build_override(self, step: Step, balancer: Balancer, entry: ServerEntry) -> Override:
        subject = target = _override_target(step, entry)
        lb = step.target if step.select.endswith("lb") else ""
        sources = {name.source for name in self._truth.scenario.names}
        if target == entry.value and balancer.name.source == "cname" and sources & {"host", "srv"}:
            # A host name also selects the addresses that other names have discovered through it.
            lb = step.target
        if step.select in ("url", "port") and _has_own_check(balancer):
            subject = config_files.entry_check_url(balancer, entry)
            if step.select == "port" and balancer.name.source == "file" and entry.check_revision:
                subject = subject.partition("://")[2]
            # Other names may have the same check, or detect it. An edited one is unique.
            if balancer.name.source == "cname" or (
                not entry.check_revision and len(self._entries_for_server(entry.server)) > 1
            ):
                lb = step.target
        revision_by_name = {
            owner_lb.name.fqdn: server_entry.check_revision
            for owner_lb, server_entry in self._entries_for_server(entry.server)
            if server_entry.is_listed and server_entry.value == entry.value
            if self.discovery_deadline(owner_lb, server_entry) <= self._truth.now()
            if owner_lb is balancer or (subject == target and not lb)
        }
        return Override(step.how, target, subject, lb, revision_by_name)

    async def _issue_override(self, override: Override) -> None:
        no_match = f"no endpoint in {override.lb} matches" if override.lb else "no endpoint matches"
        allowed_errors = () if override.revisions_by_fqdn else (no_match,)
        if any(map(self.oracle.may_refuse, override.parts)):
            allowed_errors += (
                "would leave",
                "min-published",
                "may return to DNS",
                "no other server",
            )
        must_refuse = any(map(self.oracle.must_refuse, override.parts))
        for part in override.parts:
            self._truth.set_override(part.target, part)
        lb_kwargs = {"lb": override.lb} if override.lb else {}
        if not await self._runner.command(
            override.kind, override.subject, allowed_errors=allowed_errors, **lb_kwargs
        ):
            for part in override.parts:
                self._truth.set_override(part.target, None)
        elif must_refuse:
            raise Violation("command", f"{override.subject} was drained as the last healthy one")
        for part in override.parts:
            part.acknowledged_at = self._truth.now()

    async def clear(self, step: Step) -> None:
        if (
            not (lb_and_entry := self._find_lb_and_entry(step))
            or not await self._runner.wait_until_ready()
        ):
            return
        balancer, entry = lb_and_entry
        if entry.is_cordoned:
            entry.is_cordoned, entry.cordon_changed_at = False, self._truth.now()
        if balancer.is_paused:
            balancer.is_paused = False
            await self._runner.command("resume", step.target)
        if override := self._truth.overrides_by_target.get(_override_target(step, entry)):
            await self._clear_override(override)

    async def _clear_override(self, override: Override) -> None:
        """Clear an override with the words that set it, even if its check is gone."""
        for part in override.parts:
            for other_override in self._truth.overrides_by_target.values():
                other_override.note_clear(part)
            self._truth.set_override(part.target, None)
        lb_kwargs = {"lb": override.lb} if override.lb else {}
        await self._runner.command("clear", override.subject, **lb_kwargs)

    async def clear_all(self, step: Step) -> None:
        for fqdn, balancer in self._truth.balancers_by_name.items():
            for server, entry in balancer.entries_by_server.items():
                if entry.is_cordoned or balancer.is_paused:
                    await self.clear(Step("clear", server, fqdn))
        if not self._truth.overrides_by_target or not await self._runner.wait_until_ready():
            return
        while override := next(iter(self._truth.overrides_by_target.values()), None):
            await self._clear_override(override)
        await self.await_drain(step)
        await self._runner.tick()
        _, overrides = await self._runner.installation.request(
            self._runner.running_members[-1], "overrides"
        )
        if overrides := [
            listed_override
            for listed_override in overrides
            if listed_override["kind"] in ("drain", "force-down", "force-up")
        ]:
            raise Violation("command", f"after every clear, these overrides are left: {overrides}")

    # -------------------------------------------------------------------------------------- waits

    async def drain_wait(self, step: Step) -> None:
        """Repeat a drain with ``--wait``, which runs beside the following steps."""
        lb_and_entry = self._find_lb_and_entry(step)
        override = lb_and_entry and self._truth.overrides_by_target.get(
            _override_target(step, lb_and_entry[1])
        )
        if not override or override.kind != "drain" or not await self._runner.wait_until_ready():
            return
        if override.is_site and not lb_and_entry[1].is_listed:
            return
        body = {"kind": "drain", "subjects": [override.subject], "reason": "generated"}
        body |= {"wait": True, "timeout": DRAIN_WAIT_TIMEOUT_S, "lb": override.lb or None}
        body["keep_others"] = False
        wait = self.oracle.begin_wait(override)
        self._runner.installation.nursery.start_soon(self._run_drain_wait, wait, body)
        await self._runner.tick()

    async def _run_drain_wait(self, wait: DrainWait, body: dict[str, Any]) -> None:
        runner = self._runner
        try:
            status, reply = await runner.installation.request(
                runner.running_members[-1], "commands", body
            )
        except (ConnectionError, trio.BrokenResourceError) as error:
            status, reply = None, repr(error)
        runner.log(f"drain {wait.override.subject} --wait: {status} {reply}")
        try:
            self.oracle.end_wait(wait, status, reply)
        except Violation as violation:
            self.oracle.violation = violation

    async def await_drain(self, step: Step) -> None:
        while self.oracle.waits:
            if self._truth.now() > self.oracle.waits[0].started_at + DRAIN_WAIT_TIMEOUT_S + 10:
                raise Violation("command", "drain --wait did not end at its timeout")
            await self._runner.tick()

    # ---------------------------------------------------------------------------------- endpoints

    async def before_listing_changes(self, *servers: int) -> None:
        """Rule out the cases in which timing decides whether a later name inherits an override."""
        await self._runner.name_steps.repair_declarations()
        for server in servers:
            for record_value in dict.fromkeys(
                entry.value for _, entry in self._entries_for_server(server)
            ):
                if (
                    override := self._truth.overrides_by_target.get(record_value)
                ) and override.covers_all_names:
                    await self._wait_until_discovered(server)
                    if override.has_lapsed and await self._runner.wait_until_ready():
                        await self._clear_override(override)

    def may_rename_sites(self) -> bool:
        """Return whether timing cannot decide which addresses a site's override covers."""
        truth = self._truth
        kinds = {
            override.kind for override in truth.overrides_by_target.values() if override.is_site
        }
        # When a force-up ends with its label is up to discovery, and no part of the guarantee.
        return not kinds or (
            "force-up" not in kinds
            and not truth.outdated_member
            and all(
                self.discovery_deadline(balancer, entry) <= truth.now()
                for balancer in truth.balancers_by_name.values()
                for entry in balancer.listed_entries
            )
        )

    async def edit_check(self, step: Step) -> None:
        """Change the path or the port of a check, in the configuration or in the source."""
        await self._runner.name_steps.repair_declarations()
        if (lb_and_entry := self._find_lb_and_entry(step)) and lb_and_entry[1].is_listed:
            await self.edit_checks(lb_and_entry[0], [lb_and_entry[1]])

    async def edit_checks(self, balancer: Balancer, entries: list[ServerEntry]) -> None:
        if entries and self._try_edit_checks(balancer, entries):
            await self._runner.installation.apply_truth()
            await self._reload_if_configured(balancer)

    def _try_edit_checks(self, balancer: Balancer, entries: list[ServerEntry]) -> bool:
        if not _has_own_check(balancer, EDITABLE_SOURCES) or self._truth.outdated_member:
            return False
        self.revise_checks(balancer, entries)
        return True

    def revise_checks(self, balancer: Balancer, entries: list[ServerEntry]) -> int:
        """Give these entries a new check, and return its revision."""
        revision = next(self._revision_counter)
        now = self._truth.now()
        for entry in entries:
            entry.check_revision = revision
            entry.check_changed_at = now
        known_at = max(now, self.discovery_deadline(balancer, entries[0]))
        self._runner.oracle.expectations.on_new_checks(balancer, now, known_at)
        self._truth.update_overrides()
        return revision

    async def restore(self, step: Step) -> None:
        """List a removed endpoint again, with another check if ``step.how`` is "edited"."""
        if (
            not (lb_and_entry := self._find_lb_and_entry(step))
            or lb_and_entry[1].is_listed
            or self._truth.outdated_member
        ):
            return
        balancer, entry = lb_and_entry
        await self._runner.name_steps.repair_declarations()
        override = self._truth.overrides_by_target.get(entry.value)
        if override is None or step.target in override.revisions_by_fqdn:
            self._truth.set_listed(balancer, entry.server, entry.priority)
            if step.how == "edited":
                self._try_edit_checks(balancer, [entry])
            await self._reload_if_configured(balancer)

    async def fail_others(self, step: Step) -> None:
        balancer = self._truth.balancers_by_name.get(step.target)
        for entry in balancer.listed_entries[:5] if balancer else ():
            if not entry.override_kind:
                self._truth.set_server_state(entry.server, "refused")

    async def _reload_if_configured(self, balancer: Balancer) -> None:
        if balancer.name.source in CONFIG_SOURCES:
            await self._runner.reload()


def _override_target(step: Step, entry: ServerEntry) -> str:
    return f"site:{entry.site}" if step.select.startswith("site") and entry.site else entry.value


def _has_own_check(balancer: Balancer, sources: tuple[str, ...] = EDITABLE_SOURCES[:-1]) -> bool:
    name = balancer.name
    return (
        name.source in sources
        and not balancer.uses_auto_check
        and name.check not in ("exec", "none")
    )
