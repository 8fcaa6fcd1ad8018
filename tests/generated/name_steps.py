"""The steps in which teams change their declarations, and the sources of names fail."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.generated.declarations import NAMESPACE, entries_by_kind, source_kind_of
from tests.generated.expectations import SLACK_S, SOURCE_LAG_S
from tests.generated.ground_truth import Balancer
from tests.generated.name_oracle import NameOracle
from tests.generated.scenario import HTTP_CHECKS, Step

if TYPE_CHECKING:
    from tests.generated.runner import ScenarioRunner

SOURCE_RETRY_S = 15
"""The longest time between two attempts to read a Kubernetes source."""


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
                NAMESPACE,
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
