"""Words the forecast of operator commands as the control API's preview. No I/O.

The controller makes the forecast with the rules that it applies to the real commands
(`decide.commands.forecast`). A preview is still advisory, because the state may change meanwhile.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial

from dnslb.api import messages
from dnslb.api.codec import Malformed
from dnslb.api.server_names import (
    NO_SERVER_NAMES,
    server_labels,
)
from dnslb.api.text import is_or_are, join_limited, plural
from dnslb.control.maintenance_preview import describe_alerting
from dnslb.errors import InvalidValue
from dnslb.model.balancers.site_names import site_in
from dnslb.model.grouping import group_pairs
from dnslb.model.names import parse_qualified_name
from dnslb.model.operator_commands import (
    HELD_CHANGE_ID_PATTERN,
    OVERRIDE_PARTICIPLES,
    Command,
    Cordon,
    Override,
)
from dnslb.model.views.command_forecast import CommandForecast, NameOutcome
from dnslb.model.views.ipv4_loss import describe_lost_names, loses_ipv4
from dnslb.model.views.negative_caching import describe_absent_records

ITEMS_SHOWN_MAX = 5
_format_count = partial(plural, grouped=True)
_NO_LEASE_TEXT = "this instance is still starting or on standby"
_OVERRIDE_COMMANDS = ("drain", "force-up", "force-down", "clear")
_REMOVING_COMMANDS = ("drain", "force-down")


def reject_malformed(
    commands: Sequence[Command], forecast: CommandForecast, lb_names: Collection[str]
) -> None:
    """Raise `Malformed` if a command was refused for an invalid ``lb`` or approval subject.

    Clients rely on HTTP 400 for these, and on ``forbids`` for every other refusal.
    """
    is_failback = any(site_in(c.subjects[0]) or c.subjects[0] in lb_names for c in commands)
    for command, outcome in zip(commands, forecast.commands, strict=True):
        if command.kind in _OVERRIDE_COMMANDS and command.lb:
            try:
                parse_qualified_name(command.lb)
            except InvalidValue as error:
                raise Malformed(str(error)) from error
        needs_id = command.kind in ("approve", "drop") and outcome.is_refused and not is_failback
        if needs_id and not HELD_CHANGE_ID_PATTERN.fullmatch(command.subjects[0]):
            raise Malformed(f"{command.kind}: expected the id of a held change, a name or a site")


def build_preview(
    commands: Sequence[Command],
    forecast: CommandForecast,
    server_by_address: Mapping[str, str] = NO_SERVER_NAMES,
) -> messages.Preview:
    """Return the preview of a list of commands that are all of one kind."""
    if not forecast.is_leader and commands[0].kind not in _OVERRIDE_COMMANDS:
        effect: messages.Effect = {"text": f"no preview: {_NO_LEASE_TEXT}", "warns": True}
        return {"effects": [effect], "forbids": None, "confirm": True, "left_out": [], "insist": []}
    preview = _PreviewBuilder(commands, forecast, server_by_address).build()
    if len(forecast.names) > ITEMS_SHOWN_MAX and not any(command.lb for command in commands):
        builder = _PreviewBuilder(commands, forecast, server_by_address, is_summary=True)
        summary = builder.build()["effects"]
        if summary != preview["effects"]:
            preview["summary"] = summary
    return preview


class _PreviewBuilder:
    def __init__(
        self,
        commands: Sequence[Command],
        forecast: CommandForecast,
        server_by_address: Mapping[str, str],
        *,
        is_summary: bool = False,
    ) -> None:
        self._is_summary = is_summary
        self._commands = commands
        self._forecast = forecast
        self._server_by_address = server_by_address
        self._kind = commands[0].kind
        self._addresses = {a for outcome in forecast.commands for a in outcome.addresses}
        self._effects: list[messages.Effect] = []
        self._needs_confirmation = False

    def build(self) -> messages.Preview:
        outcomes = self._forecast.commands
        left_out = [index for index, outcome in enumerate(outcomes) if outcome.is_refused]
        forbids = None
        if len(left_out) < len(outcomes):
            self._describe_accepted()
            # The rest of such a batch may leave a name with a single address.
            self._needs_confirmation |= self._kind == "drain" and bool(left_out)
        elif len(outcomes) == 1:
            forbids = outcomes[0].sentence
        else:
            forbids = "all of these commands would be refused"
        if len(outcomes) > 1:
            for index in left_out:
                self._warn(f"skipped: {outcomes[index].sentence}", self._commands[index].lb or "")
        return {
            "effects": self._effects,
            "forbids": forbids,
            "confirm": self._needs_confirmation,
            "left_out": left_out,
            "insist": [index for index, outcome in enumerate(outcomes) if outcome.risk],
        }

    def _subject(self, addresses: Collection[str]) -> str:
        """Return the servers of the addresses with "is" or "are"."""
        names = self._server_by_address
        labels = server_labels(sorted(addresses), names, with_addresses="if-partial")
        return f"{_join(labels)} {is_or_are(labels)}"

    def _add(self, text: str, name: str = "", *, is_warning: bool = False) -> None:
        effect: messages.Effect = {"text": text}
        if name:
            effect["name"] = name
        if is_warning:
            effect["warns"] = True
        self._effects.append(effect)

    def _warn(self, text: str, name: str = "") -> None:
        self._add(text, name, is_warning=True)

    def _warn_and_confirm(self, text: str, name: str = "") -> None:
        self._warn(text, name)
        self._needs_confirmation = True

    def _most_affected_first(self) -> list[NameOutcome]:
        """Return the names that change, then those with a warning, since a small form scrolls."""

        def rank(outcome: NameOutcome) -> int:
            if outcome.withdrawn or outcome.added:
                return 0
            return 1 if outcome.blocker or any(self._selection_warnings(outcome)) else 2

        return sorted(self._forecast.names, key=rank)

    def _describe_accepted(self) -> None:
        forecast = self._forecast
        accepted = [outcome for outcome in forecast.commands if not outcome.is_refused]
        if any(outcome.is_scheduled for outcome in accepted):
            self._add("DNS stays as it is for now; if nothing else changes, then at the start:")
        is_cancellation = self._kind == "clear" and self._commands[0].starts_wall is not None
        if is_cancellation or not any(outcome.changes_state for outcome in accepted):
            self._add("; ".join(outcome.sentence for outcome in accepted[:ITEMS_SHOWN_MAX]))
        else:
            self._describe_effects(len(accepted))
        notes = dict.fromkeys(n for o in accepted for n in (o.replacement, o.warning) if n)
        for note in list(notes)[:ITEMS_SHOWN_MAX]:
            self._warn(note)
        self._warn_about_last_resorts()
        self._warn_about_deleted_records()
        for risk in dict.fromkeys(outcome.risk for outcome in accepted if outcome.risk):
            self._warn_and_confirm(risk)
        if count := forecast.skipped_name_count:
            total = len(forecast.names) + count
            self._warn_and_confirm(
                f"this preview covers only {len(forecast.names):,} of the {total:,} affected "
                "names; the others may change too"
            )
        if not forecast.is_leader:
            self._warn(f"the result may differ: {_NO_LEASE_TEXT}")

    def _describe_effects(self, accepted_count: int) -> None:
        if self._kind == "drop":
            records = "these records" if accepted_count > 1 else "this record"
            self._add(f"DNS stays as it is for {records}")
            self._add("dnslb asks for approval again if the proposed change differs")
        elif self._kind in ("maintenance", "end-maintenance"):
            self._describe_maintenance()
        elif self._kind == "release":
            self._describe_release()
        elif self._kind == "approve":
            self._describe_approval()
        elif site_in(self._commands[0].subjects[0]) is not None:
            self._describe_site()
        elif self._is_summary:
            self._describe_servers()
        else:
            self._describe_endpoints()

    def _warn_about_last_resorts(self) -> None:
        if outcomes := [outcome for outcome in self._forecast.names if outcome.returning_drained]:
            addresses = {address for outcome in outcomes for address in outcome.returning_drained}
            names = _join([outcome.name for outcome in outcomes])
            self._warn_and_confirm(
                f"{self._subject(addresses)} drained, but added to DNS for {names} as a last resort"
            )

    def _warn_about_deleted_records(self) -> None:
        if names := [o.name for o in self._forecast.names if loses_ipv4(o.before or (), o.desired)]:
            self._warn_and_confirm(describe_lost_names(names))
        if self._kind not in ("drop", "release"):
            changes = ((o.name, o.before or (), o.desired) for o in self._forecast.names)
            for note in describe_absent_records(changes):
                self._warn(note)

    def _describe_clear(self, all_released_text: str) -> None:
        """Add which of the cleared addresses keep another override, and whether any is released."""
        names = self._forecast.names
        pairs_by_override = group_pairs(
            (_state_and_cause(override), (outcome.name, address))
            for outcome in names
            for address, override in outcome.remaining_overrides.items()
        )
        for (state, cause), pairs in pairs_by_override.items():
            for addresses, lbs in _group_by_same_addresses(pairs).items():
                self._warn(f"{self._subject(addresses)} still {state} in {_join(lbs)}{cause}")
        scope = " in the previewed names" if self._forecast.skipped_name_count else ""
        if not pairs_by_override:
            self._add(f"{all_released_text}{scope}")
        elif any(outcome.selected.difference(outcome.remaining_overrides) for outcome in names):
            self._add(f"health checks apply again to the others{scope}")

    # ------------------------------------------------------------------------------------ endpoints

    def _describe_endpoints(self) -> None:
        names = self._forecast.names
        is_batch = len(names) + self._forecast.skipped_name_count > 1 or len(self._commands) > 1
        if self._kind == "clear":
            self._describe_clear("health checks apply again")
        for outcome in self._most_affected_first():
            label = outcome.name if is_batch else ""
            if self._kind != "clear" or is_batch:
                self._add(self._describe_capacity(outcome, is_batch=is_batch), label)
            if is_batch:
                self._list_subjects(outcome.name)
            self._describe_records(outcome, is_brief=is_batch or self._kind != "drain")
            for text, is_risky in self._selection_warnings(outcome):
                self._warn(text)
                self._needs_confirmation |= is_risky

    def _describe_capacity(self, outcome: NameOutcome, *, is_batch: bool) -> str:
        before = outcome.healthy_before
        after = outcome.healthy_after
        change = f"{'drop' if after < before else 'rise'} from {before} to {after}"
        text = f"healthy endpoints {f'stay at {after}' if before == after else change}"
        if self._kind == "drain":
            return f"{text} (min-published {outcome.min_published})"
        if is_batch:
            return text
        if self._kind == "force-down":
            return f"it is treated as down; {text}"
        return f"its health checks are ignored; {text}"

    def _list_subjects(self, name: str) -> None:
        pairs = zip(self._commands, self._forecast.commands, strict=True)
        subjects = [command.subjects[0] for command, outcome in pairs if name in outcome.lbs]
        self._effects.append({"text": ", ".join(subjects), "lists": True})

    def _describe_records(self, outcome: NameOutcome, *, is_brief: bool) -> None:
        """Add what the name's next write changes, and what holds the rest back."""
        timing = "" if outcome.delay else " immediately"
        if outcome.withdrawn:
            cache_note = f"clients may use the cached address for {outcome.ttl} s (TTL)"
            if outcome.ttl is None:
                cache_note = "the name is proxied, so clients do not wait for a TTL"
            text = f"{self._subject(outcome.withdrawn)} withdrawn from DNS{timing}"
            self._add(text if is_brief else f"{text}; {cache_note}")
        if outcome.added:
            self._add(f"{self._subject(outcome.added)} added to DNS{timing}")
        if outcome.delay:
            self._warn(f"the write is delayed: {outcome.delay}")
        has_changes = bool(outcome.withdrawn or outcome.added)
        if outcome.blocker:
            self._warn(f"DNS is not {'fully ' if has_changes else ''}updated: {outcome.blocker}")
        elif not has_changes:
            self._add("no DNS change")

    def _selection_warnings(self, outcome: NameOutcome) -> Iterator[tuple[str, bool]]:
        """Yield each warning about a name, and whether it calls for a confirmation."""
        if outcome.is_failover:
            yield "a standby priority takes over", False
        if self._kind in _REMOVING_COMMANDS and (kept := outcome.selected & outcome.desired):
            yield f"{self._subject(kept)} kept in DNS: {outcome.explanation}", True
        elif outcome.healthy_before and not outcome.healthy_after:
            yield "no healthy endpoint remains", True
        if self._kind == "force-up":
            failing = ((s, a) for a, s in outcome.failing.items() if a in outcome.selected)
            for state, addresses in sorted(group_pairs(failing).items()):
                health = "down" if state == "down" else "not known to be healthy"
                yield f"{self._subject(addresses)} {health}, but will get clients", True

    # ---------------------------------------------------------------------- whole sites and servers

    def _describe_site(self) -> None:
        names = self._forecast.names
        if self._kind == "clear":
            self._describe_clear("health checks apply again to all of its endpoints")
        else:
            self._add("endpoints that are added to the site later are covered too")
            self._needs_confirmation = True
        self._add_totals()
        causes = ((_why_site_stays(o), o.name) for o in names if o.selected & o.desired)
        if self._kind in _REMOVING_COMMANDS:
            for cause, lbs in group_pairs(causes).items():
                self._warn(f"the site stays in DNS for {_join(lbs)}: {cause}")
        self._warn_about_holds()

    def _describe_servers(self) -> None:
        """Sum up a command for servers that many names share, and give each warning once."""
        if self._kind == "clear":
            self._describe_clear("health checks apply again")
        self._add_totals()
        self._warn_about_holds()
        names = self._forecast.names
        warnings = ((w, o.name) for o in names for w in self._selection_warnings(o))
        for (text, is_risky), lbs in group_pairs(warnings).items():
            self._warn(f"{text}, in {lbs[0] if len(lbs) == 1 else _format_count(len(lbs), 'name')}")
            self._needs_confirmation |= is_risky

    def _warn_about_holds(self) -> None:
        names = self._forecast.names
        blocked = group_pairs((o.blocker, o.name) for o in names if o.blocker)
        if len(blocked) > ITEMS_SHOWN_MAX:  # The reason for a hold is different for each name.
            count = sum(map(len, blocked.values()))
            example = next(iter(blocked))
            self._warn(f"DNS is not fully updated for {count:,} names; for example, {example}")
        else:
            for blocker, lbs in blocked.items():
                self._warn(f"DNS is not updated for {_join(lbs)}: {blocker}")
        for delay, lbs in group_pairs((o.delay, o.name) for o in names if o.delay).items():
            self._warn(f"the write is delayed for {_join(lbs)}: {delay}")

    def _add_moves(self, moves: Sequence[Collection[str]], action: str, scope: str) -> None:
        """Add which servers leave or enter how many names; ``moves`` has each name's addresses."""
        if moves:
            subject = self._subject({address for addresses in moves for address in addresses})
            self._add(f"{subject} {action} {_format_count(len(moves), 'name')}{scope}")

    def _add_totals(self) -> None:
        changed = [o for o in self._forecast.names if o.withdrawn or o.added]
        scope = " among those previewed" if self._forecast.skipped_name_count else ""
        if not changed:
            self._add("no DNS change in the previewed names" if scope else "no DNS change")
            return
        if self._server_by_address:
            self._add_moves([o.withdrawn for o in changed if o.withdrawn], "withdrawn from", scope)
            self._add_moves([o.added for o in changed if o.added], "added to", scope)
            return
        withdrawn_count = sum(len(outcome.withdrawn) for outcome in changed)
        added_count = sum(len(outcome.added) for outcome in changed)
        withdrawn_text = _format_count(withdrawn_count, "address", "addresses")
        names_text = _format_count(len(changed), "name")
        self._add(f"{withdrawn_text} withdrawn and {added_count} added, in {names_text}{scope}")

    # ---------------------------------------------------------------------- held changes and names

    def _describe_approval(self) -> None:
        names = self._forecast.names
        self._needs_confirmation = True
        if len(names) == 1 and not self._forecast.skipped_name_count:
            self._describe_records(names[0], is_brief=True)
        else:
            self._add_totals()
            self._warn_about_holds()
        if emptied := [outcome.name for outcome in names if outcome.before and not outcome.after]:
            self._warn(f"all records of {_join(emptied)} are deleted")
        if any(outcome.withdrawn & self._addresses for outcome in names):
            self._warn("approving overrides the safety check that held this withdrawal")
        self._add("the approval covers exactly these addresses and expires in ten minutes")
        if len(names) > 1:
            for outcome in self._most_affected_first():
                removals = [f"-{address}" for address in sorted(outcome.withdrawn)]
                additions = [f"+{address}" for address in sorted(outcome.added)]
                self._add(" ".join(removals + additions) or "no DNS change", outcome.name)

    def _describe_maintenance(self) -> None:
        names = self._forecast.names
        for text, is_warning in describe_alerting(self._commands[0], names):
            self._add(text, is_warning=is_warning)
        if self._commands[0].starts_wall is None:  # What DNS has at a later time is not known.
            self._add_totals()

    def _describe_release(self) -> None:
        deletions = [outcome for outcome in self._forecast.names if outcome.before]
        if not (self._commands[0].delete and deletions):
            self._add("dnslb stops managing the name; its records stay in DNS")
            return
        for outcome in deletions:
            label = outcome.name if len(self._commands) > 1 else ""
            if outcome.blocker:
                self._warn_and_confirm(f"its records are not deleted yet: {outcome.blocker}", label)
            else:
                text = "its records are deleted from DNS: the name stops resolving"
                self._warn_and_confirm(text, label)


def _state_and_cause(override: Override) -> tuple[str, str]:
    """Return an override's participle, and a suffix if it is not the endpoint's own."""
    state = OVERRIDE_PARTICIPLES[override.kind]
    if isinstance(override, Cordon):
        return state, ", because of a node's cordon"
    return state, f", as part of {override.endpoint}" if override.site else ""


def _group_by_same_addresses(pairs: list[tuple[str, str]]) -> dict[frozenset[str], list[str]]:
    """Return the names that have each set of addresses, given pairs of a name and an address."""
    return group_pairs((frozenset(ips), name) for name, ips in group_pairs(pairs).items())


def _why_site_stays(outcome: NameOutcome) -> str:
    if outcome.selected & outcome.desired <= outcome.forced_up:
        return "an endpoint's own force-up takes precedence"
    return "nothing healthy replaces it"


def _join(items: Collection[str]) -> str:
    return join_limited(sorted(items), most=ITEMS_SHOWN_MAX)
