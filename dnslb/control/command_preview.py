"""Previews the effect of operator commands without executing them. No I/O.

A preview is only advisory: the controller validates each command again when it is submitted
(`decide.commands.operator_commands`).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from dnslb.advice.cordons import uncordon_advice
from dnslb.api import messages
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited, plural
from dnslb.compat.address_override_encoding import decode_subject
from dnslb.control.serializers import VoteLookup
from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.balancers.site_names import site_in, site_selector
from dnslb.model.cname import is_cname_target
from dnslb.model.current_time import Now
from dnslb.model.names import name_spellings, parse_qualified_name, plain_name
from dnslb.model.operator_commands import Command, Cordon
from dnslb.model.views.drain_safety import DrainRemainder, classify_drain_remainder
from dnslb.model.views.status import EndpointView, LoadBalancerView, Status

ITEMS_SHOWN_MAX = 5
_format_count = partial(plural, grouped=True)
_join = partial(join_limited, most=ITEMS_SHOWN_MAX, keep_dots=True)
_ADDRESSES_SHOWN_MAX = 6
_HELD_CHANGE_ID_PATTERN = re.compile("[0-9a-f]{8}")
_ENDPOINT_COMMANDS = ("drain", "force-up", "force-down", "clear")
_STATE_PHRASES = {frozenset({"dead"}): "already down", frozenset({"drained"}): "already drained"}


class TargetedEndpoints(NamedTuple):
    """A load balancer and those of its endpoints that the previewed commands target."""

    view: LoadBalancerView
    endpoints: tuple[EndpointView, ...]
    indexes: tuple[int, ...]
    """Positions, in the command list, of the commands that target this load balancer."""
    healthy_ips: frozenset[str]
    """Addresses whose endpoints all count as healthy."""
    remaining_ips: frozenset[str]
    """The healthy addresses that no command targets."""

    @property
    def name(self) -> str:
        return self.view.name

    @property
    def targeted_addresses(self) -> frozenset[str]:
        """The addresses of the targeted endpoints."""
        return frozenset(endpoint_view.endpoint.address for endpoint_view in self.endpoints)

    @property
    def remaining_endpoints(self) -> list[Endpoint]:
        """The endpoints of ``remaining_ips``."""
        return [e.endpoint for e in self.view.endpoints if e.endpoint.address in self.remaining_ips]

    @property
    def remainder_after_drain(self) -> DrainRemainder:
        """Whether draining the targeted endpoints would leave enough addresses, too few or none."""
        lb_view = self.view
        return classify_drain_remainder(
            self.healthy_ips, self.targeted_addresses, lb_view.desired, lb_view.min_published
        )


def find_targets(commands: Sequence[Command], status: Status) -> Iterator[TargetedEndpoints | None]:
    """Yield, for each candidate load balancer, the endpoints that the commands target.

    Yields None for a load balancer without a match, so that the caller can let other tasks run
    after each one. Raises `InvalidValue` for a malformed name or endpoint.
    """
    if commands[0].kind not in _ENDPOINT_COMMANDS:
        return
    selectors = [
        (index, cmd.lb and parse_qualified_name(cmd.lb), normalize_selector(cmd.subjects[0]))
        for index, cmd in enumerate(commands)
    ]
    plain_names = {name and plain_name(name) for _, name, _ in selectors}
    for name, lb_view in status.loadbalancers.items():
        if None in plain_names or plain_name(name) in plain_names:
            spellings = (None, *name_spellings(name, status.provider_of(name)))
            lb_selectors = [(i, text) for i, lb, text in selectors if lb in spellings]
            yield _match_targets(lb_view, lb_selectors)


def _match_targets(
    lb: LoadBalancerView, selectors: Sequence[tuple[int, str]]
) -> TargetedEndpoints | None:
    """Match commands against the endpoints of one load balancer; return None if none matches.

    ``selectors`` holds each command's position in the list and its endpoint selector.
    """
    by_name: dict[str, list[EndpointView]] = {selector: [] for _, selector in selectors}
    for endpoint_view in lb.endpoints:
        for selector in by_name.keys() & {*endpoint_view.endpoint.selectors}:
            by_name[selector].append(endpoint_view)
    indexes = tuple(i for i, selector in selectors if by_name[selector])
    if not indexes:
        return None
    targets = dict.fromkeys(endpoint for _, selector in selectors for endpoint in by_name[selector])
    down_addrs = {e.endpoint.address for e in lb.endpoints if e.counts_as != "living"}
    up_addresses = frozenset(endpoint.endpoint.address for endpoint in lb.endpoints) - down_addrs
    target_ips = {endpoint_view.endpoint.address for endpoint_view in targets}
    return TargetedEndpoints(lb, tuple(targets), indexes, up_addresses, up_addresses - target_ips)


class PreviewBuilder:
    """Builds the preview of a list of commands that are all of one kind.

    ``matches`` holds the results of `find_targets`, and ``changes`` the leader's DNS changes.
    """

    def __init__(
        self,
        commands: Sequence[Command],
        matches: Sequence[TargetedEndpoints],
        status: Status,
        changes: Collection[messages.Change],
        now: Now,
    ) -> None:
        self._commands = commands
        self._matches = sorted(matches, key=lambda match: match.indexes)
        self._status = status
        self._held_by_id = {change["id"]: change for change in changes if change["state"] == "held"}
        self._now = now
        self._preview: messages.Preview = {
            "effects": [],
            "forbids": None,
            "confirm": False,
            "left_out": [],
            "insist": [],
        }

    def build(self) -> messages.Preview:
        """Return the preview as an API message. Raises `InvalidValue` for a malformed subject."""
        command = self._commands[0]
        if command.kind in ("approve", "drop"):
            self._preview_approve_or_drop(command.kind)
        elif command.kind == "release":
            self._preview_release(command)
        elif command.kind == "drain" and site_in(command.subjects[0]):
            self._preview_site_drain()
        elif command.kind == "clear" and (site := site_in(command.subjects[0])):
            self._preview_site_clear(site)
        elif len(self._commands) == 1 and len(self._matches) <= 1:
            self._preview_single(command)
        else:
            self._preview_batch(command.kind)
        return self._preview

    def _add_effect(self, text: str, name: str = "", *, is_warning: bool = False) -> None:
        effect: messages.Effect = {"text": text}
        if name:
            effect["name"] = name
        if is_warning:
            effect["warns"] = True
        self._preview["effects"].append(effect)

    def _warn(self, text: str, name: str = "") -> None:
        self._add_effect(text, name, is_warning=True)

    # ------------------------------------------------------------------------------ one endpoint

    def _preview_single(self, command: Command) -> None:
        if not self._matches:
            if command.kind == "clear" and self._is_overridden(command):
                self._add_effect("health checks apply again")
            elif command.kind == "clear":
                self._preview["forbids"] = "it no longer has an override"
            else:
                lb_suffix = f" of {command.lb}" if command.lb else ""
                self._preview["forbids"] = f"{command.subjects[0]} is not an endpoint{lb_suffix}"
            return
        match = self._matches[0]
        match command.kind:
            case "drain":
                self._preview_drain(match)
            case "force-up":
                self._preview_force_up(match)
            case "force-down":
                self._preview_force_down(match)
            case "clear":
                self._preview_clear(match, command)
            case _:
                pass

    def _preview_drain(self, match: TargetedEndpoints) -> None:
        if not match.healthy_ips & match.targeted_addresses:
            states = frozenset(endpoint.counts_as for endpoint in match.endpoints)
            state_text = _STATE_PHRASES.get(states, "not known to be up")
            if all(e.override and e.override.kind == "force-down" for e in match.endpoints):
                state_text = "already forced down"
            self._add_effect(f"the endpoint is {state_text}, so no capacity is lost")
            if match.remainder_after_drain == "nothing":
                self._preview["forbids"] = "cannot drain the last address in DNS"
        else:
            minimum = match.view.min_published
            self._add_effect(f"{_format_healthy_change(match)} (min-published {minimum})")
            if match.remainder_after_drain == "nothing":
                self._preview["forbids"] = "cannot drain the last healthy endpoint"
            self._warn_below_minimum(match)
        if self._preview["forbids"] is None and any(e.published for e in match.endpoints):
            zone = self._status.zones.get(match.view.zone or "")
            ttl_note = f"clients may use the cached address for {match.view.ttl} s (TTL)"
            if zone is not None and match.view.name in zone.proxied_lbs:
                ttl_note = "the name is proxied, so clients do not wait for a TTL"
            if match.view.rule in ("keep", "all"):
                self._add_effect("it is in DNS as a last resort, which the drain overrides")
            self._add_effect(f"withdrawn from DNS immediately; {ttl_note}")
            self._warn_priority_failover(match)
            self._warn_unapproved_failback(match)

    def _warn_below_minimum(self, match: TargetedEndpoints) -> None:
        if match.remainder_after_drain == "few":
            text = "the remaining healthy endpoints (fewer than min-published) take all the load"
            self._warn(text)
            self._preview["confirm"] = True
            self._preview["insist"] += match.indexes

    def _warn_priority_failover(self, match: TargetedEndpoints) -> None:
        """Warn if the drain would cause a failover to standby endpoints.

        dnslb publishes only the healthy endpoints with the lowest priority number.
        """
        priorities = [endpoint.priority for endpoint in match.remaining_endpoints]
        if priorities and min(priorities) > min(e.endpoint.priority for e in match.endpoints):
            standby_text = _format_count(priorities.count(min(priorities)), "endpoint")
            self._warn(f"priority {min(priorities)} takes over with {standby_text}")

    def _warn_unapproved_failback(self, match: TargetedEndpoints) -> None:
        """Warn if the drain would publish addresses that await manual failback.

        They are the only healthy addresses of the active priority that are not desired. dnslb
        publishes them when no other address is healthy or unknown (`safety.md` 4.3).
        """
        lb = match.view
        tiers = [e.endpoint.priority for e in match.endpoints if e.endpoint.address in lb.desired]
        endpoints_left = match.remaining_endpoints
        if not tiers or not endpoints_left or any(e.counts_as == "unknown" for e in lb.endpoints):
            return
        if any(
            e.address in lb.desired or e.priority > min(tiers) or is_cname_target(e.address)
            for e in endpoints_left
        ):
            return
        best_priority = min(e.priority for e in endpoints_left)
        added_addresses = sorted({e.address for e in endpoints_left if e.priority == best_priority})
        verb = "is" if len(added_addresses) == 1 else "are"
        self._warn(f"{_join(added_addresses)} {verb} published instead, without failback approval")

    def _preview_force_up(self, match: TargetedEndpoints) -> None:
        endpoint_view = match.endpoints[0]
        if is_cname_target(endpoint_view.endpoint.address):
            self._add_effect(
                "it counts as healthy, provided that agents have resolved its host name "
                "before; the CNAME still points to only one target"
            )
        else:
            self._add_effect("it is published regardless of its health checks")
        if endpoint_view.verdict.state != "up":
            votes = self._vote_letters(endpoint_view)
            votes_text = f"{votes.count('d')} of {len(votes)} agents report it down"
            self._warn(f"{votes_text}; clients will be sent to it anyway")
            self._preview["confirm"] = True

    def _preview_force_down(self, match: TargetedEndpoints) -> None:
        if not match.remaining_ips and match.healthy_ips & match.targeted_addresses:
            self._warn(
                "it is the last healthy endpoint; when-all-down will decide what is published"
            )
            self._preview["confirm"] = True
            return
        self._add_effect(f"it is treated as down; {_format_healthy_change(match)}")
        if len(match.remaining_ips) < (minimum := match.view.min_published):
            self._warn(f"min-published is {minimum}, so at least that many addresses stay in DNS")

    def _preview_clear(self, match: TargetedEndpoints, command: Command) -> None:
        endpoint_view = match.endpoints[0]
        if isinstance(endpoint_view.override, Cordon):
            self._preview["forbids"] = uncordon_advice(endpoint_view.override)
            return
        if endpoint_view.override is None and not self._is_overridden(command):
            self._preview["forbids"] = "it no longer has an override"
            return
        self._add_effect("health checks apply again")
        votes, state = self._vote_letters(endpoint_view), endpoint_view.verdict.state
        effect = "no DNS change"
        if state == "up" and not endpoint_view.published:
            is_cname = is_cname_target(endpoint_view.endpoint.address)
            effect = "it can be published again" if is_cname else "it returns to DNS"
        elif state == "down" and endpoint_view.published:
            effect = "it leaves DNS"
        text = f"{votes.count('u')} of {len(votes)} agents report it up, so its state is {state}"
        self._add_effect(f"{text}: {effect}")

    def _is_overridden(self, command: Command) -> bool:
        """Return whether the command's endpoint has an override, even if it is no longer
        configured.
        """
        lb, subject = command.lb or "", command.subjects[0]
        overrides_by_key = self._status.operator.overrides
        if (lb, subject) in overrides_by_key:
            return True
        return (lb, decode_subject(normalize_selector(subject))) in overrides_by_key

    def _vote_letters(self, endpoint_view: EndpointView) -> str:
        return VoteLookup(self._status, self._now).vote_letters(endpoint_view)

    # --------------------------------------------------------------------------- several of them

    def _preview_batch(self, command_kind: str) -> None:
        """Preview commands on several endpoints.

        Those that would be refused are listed as skipped.
        """
        for match in self._matches:
            match command_kind:
                case "drain":
                    self._preview_batch_drain(match)
                case "clear":
                    self._preview_batch_clear(match)
                case _:
                    self._preview_batch_force(match, command_kind)
        matched_indexes = {i for match in self._matches for i in match.indexes}
        stale_indexes = [i for i in range(len(self._commands)) if i not in matched_indexes]
        if stale_indexes:
            endpoints_text = _format_count(len(stale_indexes), "endpoint")
            self._warn(f"skipping {endpoints_text} no longer in the configuration")
        self._preview["left_out"] = sorted({*self._preview["left_out"], *stale_indexes})
        if not matched_indexes:
            self._preview["forbids"] = "none of them is still in the configuration"
        elif len(self._preview["left_out"]) == len(self._commands):
            self._preview["forbids"] = (
                "none of them has an override that can be cleared individually"
                if command_kind == "clear"
                else "none of them can be drained"
            )

    def _preview_batch_drain(self, match: TargetedEndpoints) -> None:
        if match.remainder_after_drain == "nothing":
            self._warn("skipped: no healthy endpoint would remain", match.name)
            self._preview["left_out"] += match.indexes
        else:
            floor = match.view.min_published
            self._add_effect(f"{_format_healthy_change(match)} (min-published {floor})", match.name)
            self._warn_below_minimum(match)
            self._warn_priority_failover(match)
            self._warn_unapproved_failback(match)
        self._add_subject_list(match.indexes)

    def _preview_batch_force(self, match: TargetedEndpoints, command_kind: str) -> None:
        if command_kind == "force-up":
            n_down = sum(endpoint_view.verdict.state != "up" for endpoint_view in match.endpoints)
            endpoints_text = _format_count(len(match.endpoints), "endpoint")
            self._add_effect(f"{endpoints_text} forced into DNS", match.name)
            if n_down:
                down_text = _format_count(n_down, "endpoint")
                self._warn(f"clients will be sent to {down_text} not known to be healthy")
            self._preview["confirm"] |= n_down > 0
        else:
            self._add_effect(_format_healthy_change(match), match.name)
            if match.healthy_ips and not match.remaining_ips:
                self._warn(
                    "no healthy endpoint remains; when-all-down will decide what is published"
                )
                self._preview["confirm"] = True
        self._add_subject_list(match.indexes)

    def _preview_batch_clear(self, match: TargetedEndpoints) -> None:
        """Preview clearing the overrides of several endpoints of one load balancer.

        Endpoints under a site-wide override are skipped, because clearing it would also affect
        endpoints that the operator did not select.
        """
        if cordon_count := sum(isinstance(e.override, Cordon) for e in match.endpoints):
            text = f"{cordon_count} skipped (cordoned in Kubernetes); use kubectl uncordon"
            self._warn(text, match.name)
        entries = [r for r in match.endpoints if r.override and not isinstance(r.override, Cordon)]
        direct = [e for e in entries if e.override and not e.override.site]
        if site_count := len(entries) - len(direct):
            advice = "to clear the whole site, select just one of its endpoints and press c"
            self._warn(f"{site_count} skipped (site-wide override); {advice}", match.name)
        names = [normalize_selector(command.subjects[0]) for command in self._commands]
        cleared_indexes = [
            i for i in match.indexes if any(r.endpoint.matches_selector(names[i]) for r in direct)
        ]
        if direct:
            n_added = sum(e.verdict.state == "up" and not e.published for e in direct)
            text = f"health checks apply again: {n_added} of {len(direct)} endpoints return to DNS"
            self._add_effect(text, match.name)
            self._add_subject_list(cleared_indexes)
        self._preview["left_out"] += [i for i in match.indexes if i not in cleared_indexes]

    def _add_subject_list(self, command_indexes: Collection[int]) -> None:
        """List the subjects of these commands, so the operator sees every affected endpoint."""
        subjects = [self._commands[i].subjects[0] for i in command_indexes]
        self._preview["effects"].append({"text": ", ".join(subjects), "lists": True})

    # ------------------------------------------------------------------------------- whole sites

    def _preview_site_drain(self) -> None:
        endpoints = _format_count(sum(len(match.endpoints) for match in self._matches), "endpoint")
        names = _format_count(len(self._matches), "name")
        self._add_effect(
            f"withdraws {endpoints} from {names}; endpoints added to the site later are drained too"
        )
        if lbs := [
            match.name for match in self._matches if match.healthy_ips and not match.remaining_ips
        ]:
            reason = "there is no healthy endpoint outside this site"
            self._warn(f"the site stays in DNS for {_join(lbs)}: {reason}")
        short_lbs = [
            m.name for m in self._matches if 0 < len(m.remaining_ips) < m.view.min_published
        ]
        if short_lbs:
            self._warn(f"{_join(short_lbs)} would have fewer healthy addresses than min-published")
            self._preview["insist"] = [0]
        self._preview["confirm"] = True

    def _preview_site_clear(self, site: str) -> None:
        if any(o.endpoint == site_selector(site) for o in self._status.operator.overrides.values()):
            self._add_effect("health checks apply again to all of its endpoints")
        else:
            self._preview["forbids"] = "the site no longer has an override"

    # ------------------------------------------------------------------- held changes, old names

    def _preview_approve_or_drop(self, kind: str) -> None:
        """Preview an ``approve`` or ``drop`` command."""
        subjects = [command.subjects[0] for command in self._commands]
        if site_in(subjects[0]) or subjects[0] in self._status.loadbalancers:
            self._preview_failback(kind, subjects[0])
            return
        if not all(map(_HELD_CHANGE_ID_PATTERN.fullmatch, subjects)):
            raise InvalidValue(f"{kind}: expected the id of a held change, a name or a site")
        held_changes = [self._held_by_id[id_] for id_ in subjects if id_ in self._held_by_id]
        stale_indexes = [i for i, id_ in enumerate(subjects) if id_ not in self._held_by_id]
        self._preview["left_out"] = stale_indexes
        if not held_changes:
            reason = "is no longer held, or was replaced by another change"
            self._preview["forbids"] = f"{', '.join(subjects[:3])} {reason}"
        elif kind == "drop":
            records_text = "these records" if len(held_changes) > 1 else "this record"
            self._add_effect(f"DNS stays as it is for {records_text}")
            self._add_effect("dnslb asks for approval again if the proposed change differs")
        else:
            self._preview_approve(held_changes)
            if stale_indexes:
                reason = "no longer held, or replaced by another change"
                self._add_effect(f"{_format_count(len(stale_indexes), 'change')} skipped: {reason}")

    def _preview_failback(self, command_kind: str, subject: str) -> None:
        """Preview approving or rejecting the held failback of a site or a load balancer."""
        held_names = {a.subject for a in self._status.attention if a.kind == Kind.HELD_RETURN}
        if subject not in held_names:
            self._preview["forbids"] = "this site or name has no failback waiting for approval"
        elif command_kind == "approve":
            self._add_effect("the addresses return to DNS immediately")
        else:
            self._add_effect("the addresses stay out of DNS until you approve the failback")

    def _preview_approve(self, held_changes: Sequence[messages.Change]) -> None:
        self._preview["confirm"] = True
        removed_count = sum(len({*c["before"]} - {*c["after"]}) for c in held_changes)
        added_count = sum(len({*c["after"]} - {*c["before"]}) for c in held_changes)
        withdrawn_text = _format_count(removed_count, "address", "addresses")
        self._add_effect(f"applied immediately: {withdrawn_text} withdrawn, {added_count} added")
        emptying_changes = [change for change in held_changes if not change["after"]]
        for change in emptying_changes[:3]:
            addresses_text = ", ".join(change["before"][:_ADDRESSES_SHOWN_MAX])
            record = f"{change['name']} {change['type']}"
            self._warn(f"deletes the record {record} with {addresses_text}")
        if len(emptying_changes) > 3:
            self._warn(f"and deletes {_format_count(len(emptying_changes) - 3, 'more record')}")
        if removed_count:
            self._warn("approving overrides the safety check that held this withdrawal")
        self._add_effect("the approval covers exactly these addresses and expires in ten minutes")
        for change in held_changes if len(held_changes) > 1 else ():
            old_values, new_values = {*change["before"]}, {*change["after"]}
            removals = [f"-{address}" for address in change["before"] if address not in new_values]
            additions = [f"+{address}" for address in change["after"] if address not in old_values]
            self._add_effect(" ".join(removals + additions), f"{change['name']} {change['type']}")

    def _preview_release(self, command: Command) -> None:
        name = command.subjects[0]
        if name not in self._status.released_names:
            reason = f"{name} was already released or is configured again"
            self._preview["forbids"] = f"nothing to release: {reason}"
        elif command.delete:
            self._warn("its records are deleted from DNS: the name stops resolving")
            self._preview["confirm"] = True
        else:
            self._add_effect("dnslb stops managing the name; its records stay in DNS")


def _format_healthy_change(match: TargetedEndpoints) -> str:
    old_count, n_new = len(match.healthy_ips), len(match.remaining_ips)
    change_text = f"stay at {n_new}" if old_count == n_new else f"drop from {old_count} to {n_new}"
    return f"healthy endpoints {change_text}"
