"""The steps in which teams change their declarations, and the sources of names fail."""

import math

from tests.generated.declarations import entries_by_kind, largest_team, source_kind_of
from tests.generated.expectations import SLACK_S, SOURCE_LAG_S
from tests.generated.ground_truth import Balancer, ServerEntry
from tests.generated.name_oracle import RESERVATION_S, NameOracle
from tests.generated.obstacles import Obstacle
from tests.generated.oracle import ZONE_READ_INTERVAL_S
from tests.generated.scenario import FOREIGN_ADDRESS, HTTP_CHECKS, Name, Step
lazy from tests.generated.runner import ScenarioRunner

SOURCE_RETRY_S = 15
"""The longest time between two attempts to read a Kubernetes source."""
COPY_MARGIN_S = 60
"""Enough time for dnslb to see that a copy is gone, also across a restart."""

DELETION_S = 5


class NameSteps:
    """Each public method that takes a `Step` performs the action with its name."""

    def __init__(self, runner: ScenarioRunner) -> None:
        self._runner, self._truth = runner, runner.truth
        self.oracle = NameOracle(runner.oracle)
        self.undeclared_lbs_by_name: dict[str, Balancer] = {}

    def _lbs_in_table(self, domain: str) -> list[Balancer]:
        balancers = self._truth.balancers_by_name.values()
        return [lb for lb in balancers if lb.name.is_discovered and lb.name.domain == domain]

    async def _apply_truth_and_advance(self, seconds: float) -> None:
        await self._runner.installation.apply_truth()
        deadline = self._truth.now() + seconds
        while self._truth.now() < deadline:
            await self._runner.tick()

    async def _wait_for_stored_lb(self, step: Step) -> Balancer | None:
        """Return a step's discovered name, once dnslb has stored all names of its table."""
        balancer = self._truth.balancers_by_name.get(step.target)
        if not (balancer and balancer.name.is_discovered and await self._runner.wait_until_ready()):
            return None
        await self.repair_declarations()
        known_from = self._runner.drain_steps.discovery_deadline
        table_lbs = self._lbs_in_table(balancer.name.domain)
        known_at = max(
            known_from(lb, entry) for lb in table_lbs for entry in lb.entries_by_server.values()
        )
        await self._apply_truth_and_advance(known_at - self._truth.now())
        return balancer

    # ----------------------------------------------------------------- declaring and undeclaring

    def note_declared(self, fqdn: str) -> None:
        """Note that a name's sources begin to list it, which dnslb sees in any order."""
        for entry in self._truth.balancers_by_name[fqdn].listed_entries:
            entry.listing_changed_at = self._truth.now()

    async def undeclare(self, step: Step) -> None:
        """Remove a name from all sources, or all but one name of its table."""
        if (
            not (balancer := await self._wait_for_stored_lb(step))
            or self._truth.overrides_by_target
        ):
            return
        other_lbs = [lb for lb in self._lbs_in_table(balancer.name.domain) if lb is not balancer]
        removed_lbs = [balancer, *(other_lbs[1:] if step.how == "most" else ())]
        # A write that is under way could not be told from one that dnslb must not make.
        await self._runner.settle()
        if any(lb.is_paused for lb in removed_lbs):
            return
        self.oracle.on_undeclaring(
            removed_lbs, remaining_count=len(other_lbs) + 1 - len(removed_lbs)
        )
        for lb in removed_lbs:
            lb.is_declared = False
        await self._apply_truth_and_advance(SOURCE_LAG_S[balancer.name.source] + SLACK_S)
        for lb in removed_lbs:
            self.undeclared_lbs_by_name[lb.name.fqdn] = self._truth.balancers_by_name.pop(
                lb.name.fqdn
            )
        for key in [key for key in self.oracle.released_names if key in self._truth.copies_by_key]:
            self._truth.released_copies_by_key[key] = self._truth.copies_by_key.pop(key)

    async def declare(self, step: Step) -> None:
        """Declare all undeclared names again."""
        if not await self._runner.wait_until_ready() or self._truth.overrides_by_target:
            return
        await self._let_due_deletions_finish()
        await self.repair_declarations()
        for balancer in self.undeclared_lbs_by_name.values():
            balancer.is_declared, balancer.added_at = True, self._truth.now()
        self._truth.balancers_by_name |= self.undeclared_lbs_by_name
        for fqdn in self.undeclared_lbs_by_name:
            self.note_declared(fqdn)
        self.undeclared_lbs_by_name.clear()
        self._truth.copies_by_key |= self._truth.released_copies_by_key
        self._truth.released_copies_by_key.clear()
        self.oracle.released_names.clear()

    async def _let_due_deletions_finish(self) -> None:
        """Wait for one write, because dnslb cannot stop a deletion that it has already sent."""
        oracle = self._runner.oracle
        copies = self._truth.released_copies_by_key.values()
        write_times_s = (oracle.write_times_for(copy, is_urgent=False).write_s for copy in copies)
        for _ in range(DELETION_S + math.ceil(max(write_times_s, default=0))):
            releases = (r for r in self.oracle.released_names.values() if not r.needs_approval)
            if self._truth.is_paused or not any(map(self.oracle.may_be_deleting, releases)):
                return
            await self._runner.tick()

    async def pause_all(self, step: Step) -> None:
        if await self._runner.wait_until_ready():
            await self._runner.command("pause")
            self._truth.is_paused = True

    async def resume_all(self, step: Step) -> None:
        if self._truth.is_paused and await self._runner.wait_until_ready():
            self._truth.is_paused = False
            await self._runner.command("resume")

    async def annotate(self, step: Step) -> None:
        """Change the path of a name's checks to another one that its servers have."""
        balancer = await self._wait_for_stored_lb(step)
        if balancer and balancer.name.check in HTTP_CHECKS:
            self.change_path(balancer)

    def change_path(self, balancer: Balancer) -> None:
        grouped_entries = entries_by_kind(balancer)
        grouped_entries.pop("targets", None)
        if entries := [entry for group in grouped_entries.values() for entry in group]:
            balancer.path = f"/v{self._runner.drain_steps.revise_checks(balancer, entries)}"

    # ------------------------------------------------------------------------------------ moves

    async def relocate(self, step: Step) -> None:
        """Give all names of a team new servers, numbered from ``step.server``."""
        if (balancer := await self._wait_for_stored_lb(step)) is None:
            return
        table_lbs = self._lbs_in_table(balancer.name.domain)
        team_lbs = [lb for lb in table_lbs if lb.name.team == balancer.name.team]
        old_entries = {lb.name: lb.listed_entries for lb in team_lbs}
        await self._unlist(team_lbs, old_entries)
        for lb in team_lbs:
            for index in range(len(lb.name.servers)):
                self._truth.set_listed(lb, step.server + index, 0)

    async def evacuate(self, step: Step) -> None:
        """Leave a name with only its last server, as if its team had deleted an object."""
        if balancer := await self._wait_for_stored_lb(step):
            await self._unlist([balancer], {balancer.name: balancer.listed_entries[:-1]})

    async def _unlist(
        self, balancers: list[Balancer], entries_by_name: dict[Name, list[ServerEntry]]
    ) -> None:
        servers = {entry.server for entries in entries_by_name.values() for entry in entries}
        await self._runner.drain_steps.before_listing_changes(*sorted(servers))
        for balancer in balancers:
            for entry in entries_by_name[balancer.name]:
                self._truth.set_listed(balancer, entry.server, None)

    # -------------------------------------------------------------- what must not change anything

    async def spoil(self, step: Step) -> None:
        """Empty the status of a name's objects, or make them invalid."""
        if balancer := await self._wait_for_stored_lb(step):
            has_path = balancer.name.check in HTTP_CHECKS
            balancer.declaration_error = (
                "wildcard" if step.how == "path" and not has_path else step.how
            )

    async def intrude(self, step: Step) -> None:
        """Declare taken and forbidden names from a rival namespace, or names beyond the limit."""
        if not (balancer := await self._wait_for_stored_lb(step)):
            return
        scenario, name, domain = self._truth.scenario, balancer.name, balancer.name.domain
        is_full = len(self._lbs_in_table(domain)) == len(scenario.names_by_domain[domain])
        if step.how == "excess" and scenario.name_limit and is_full:
            self._truth.forbidden_ingresses_by_domain[domain] = (
                largest_team(scenario.names_by_domain[domain])[0],
                [f"a{n}.{domain}" for n in range(3)],
            )
        else:
            forbidden_hosts = [
                domain,
                f"mail.{name.zone}",
                f"www.x{domain}",
                f"{name.fqdn}.{name.zone}",
            ]
            self._truth.forbidden_ingresses_by_domain[domain] = (
                "rival",
                [*[*self._truth.balancers_by_name][:20], *forbidden_hosts],
            )

    async def copy_names(self, step: Step) -> None:
        """Let each team copy the other's hosts in a table. The copies outlast all repairs."""
        if balancer := await self._wait_for_stored_lb(step):
            names = [lb.name for lb in self._lbs_in_table(balancer.name.domain)[:20]]
            self._truth.copied_names = list(dict.fromkeys((*self._truth.copied_names, *names)))

    async def remove_due_copies(self) -> None:
        """Remove the copy of an undeclared name shortly before the rival could have that name."""
        cutoff = self._truth.now() - RESERVATION_S + COPY_MARGIN_S
        releases = self.oracle.released_names.values()
        due_names = {release.copy.name for release in releases if release.released_at < cutoff}
        if not due_names.isdisjoint(self._truth.copied_names):
            self._truth.copied_names = [n for n in self._truth.copied_names if n not in due_names]
            await self._runner.installation.apply_truth()

    async def seize(self, step: Step) -> None:
        """Point an undeclared name at another service, as the zone's owner might."""
        provider = self._runner.provider_of(step)
        if (release := self.oracle.released_names.get((step.target, provider))) is None:
            return
        # A write that is under way could not be told from one that dnslb must not make.
        await self._apply_truth_and_advance(release.may_change_until - self._truth.now())
        if not self.oracle.may_be_deleting(release):
            if self._runner.alert_oracle.is_stranded(release.copy):
                obstacles = self._runner.oracle.obstacle_tracker
                obstacles.record_obstacle(Obstacle.UNSEEN_EDIT, release.copy, ZONE_READ_INTERVAL_S)
            self._runner.log(f"EDIT: {release.copy.key} -> {FOREIGN_ADDRESS}")
            self._runner.installation.edit(step.target, provider, {FOREIGN_ADDRESS})
            self.oracle.on_seized(release.copy)

    async def break_source(self, step: Step) -> None:
        """Make the source of ``step.server`` unreadable, or all sources of the name."""
        if balancer := await self._wait_for_stored_lb(step):
            for entry in balancer.listed_entries:
                if step.server in (0, entry.server):
                    source_kind = source_kind_of(balancer.name, entry)
                    self._truth.source_faults[balancer.name.domain, source_kind] = step.how

    async def repair_declarations(self, step: Step | None = None) -> None:
        """End the faults above, because they would delay or refuse a change of the endpoints."""
        truth = self._truth
        if step is not None:
            await self.resume_all(step)
        flawed_lbs = [lb for lb in truth.balancers_by_name.values() if lb.declaration_error]
        if flawed_lbs or truth.forbidden_ingresses_by_domain or truth.source_faults:
            has_backed_off = any(source_kind != "targets" for _, source_kind in truth.source_faults)
            for balancer in flawed_lbs:
                balancer.declaration_error = ""
            truth.forbidden_ingresses_by_domain, truth.source_faults = {}, {}
            await self._apply_truth_and_advance(SLACK_S + (SOURCE_RETRY_S if has_backed_off else 1))
