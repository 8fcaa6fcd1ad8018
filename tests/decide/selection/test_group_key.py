"""Every field that an evaluation could read is in the `GroupKey`, or is known not to matter.

A new field fails here until it is classified. A field of the key comes with another value, which
must change the key. Any other comes with the reason why names that differ in it may share a state.
"""

import math
from collections.abc import Callable, Hashable
from copy import deepcopy
from dataclasses import dataclass, fields, is_dataclass, replace
from enum import Enum
from functools import cache

import pytest

from dnslb.decide.guard.total_outages import OutageTracker, _Recovery
from dnslb.decide.health.removed_addresses import RemovedAddressTracker
from dnslb.decide.health.votes import VoteDetails
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.fallback_hold import FallbackTimer
from dnslb.decide.selection.first_publication import FirstPublication
from dnslb.decide.selection.groups import Groups, Shape, Shapes, shape_key
from dnslb.decide.selection.overrides import find_overrides
from dnslb.decide.selection.result import DesiredAddresses
from dnslb.decide.zones.registry import UnservedReason
from dnslb.model.balancers.loadbalancer import AutoCheckSet, EndpointSource, Policy
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.current_time import Now
from dnslb.model.state.stored_failures import StoredFailure, StoredTimer
from dnslb.model.windows import Window
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

NAME = "www.example.org"
A, B, C, OTHER = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.9"
SOME = frozenset({OTHER})
LATER = 5000.0
ENDPOINT = make_endpoint(f"http://{OTHER}:80/")
SOURCE = EndpointSource("servers.example.net", (ENDPOINT,))


class Unkeyed(Enum):
    OWN = "each name keeps its own, and no shared result depends on it"
    RESULT = "an evaluation sets it before reading it"
    PASS = "it is the same for all names of a pass"
    PARTS = "its own fields are classified, or a test below covers it"
    ALONE = "it is read only for a name that is evaluated alone"
    ROUNDED = "it is keyed roughly, or not at all, while the address is healthy"


def unkeyed(reason: Unkeyed, names: str) -> dict[str, object]:
    return dict.fromkeys(names.split(), reason)


@dataclass
class Subject:
    """A name with a failed address A, a recovered address B, and a drained address C."""

    balancer: Balancer
    context: EvaluationContext

    def key(self) -> Hashable:
        balancer, context = self.balancer, self.context
        groups = Groups([], Shapes())
        overrides = find_overrides(context.operator, balancer.lb)
        key = groups.key_of(balancer, overrides, None, context)
        return key, balancer.memory(context.now, context.now.wall), shape_key(balancer.lb)

    @property
    def series(self) -> object:
        return self.balancer.recurrence._series_by_address[A]


@cache
def original() -> Subject:
    lb = make_balancer(NAME, *(f"http://{address}:80/" for address in (A, B, C)))
    sim = ControllerSim(settings(lb, agents=("a1",))).start()
    for votes in ("up", {B: "down"}, {B: "up"}, {A: "down"}):
        sim.vote_all(votes)
        sim.wait(30)
    sim.command("drain", C)
    balancers = sim.controller._balancers
    balancer = balancers.by_name[NAME]
    balancer.lb = replace(lb, visits=AutoCheckSet(servers=lb.endpoints, unseen=frozenset({A})))
    balancer.first = FirstPublication()
    balancer.pending_pages._positions = (0,)
    balancer._fallback_timer = FallbackTimer()
    balancer._replacements._removed_addresses = RemovedAddressTracker()
    return Subject(balancer, balancers.context_of(NAME, sim.now, reads_zones=True))


def copy_of_subject() -> Subject:
    subject = original()
    monitors = subject.context.votes.details.monitors
    unchanged = (subject.balancer.lazy_view, subject.balancer.shape, monitors)
    return deepcopy(subject, {id(value): value for value in unchanged})


OWN, RESULT, PASS, PARTS, ALONE, ROUNDED = Unkeyed
FLAGS = {
    "flaps": 3,
    "has_continued_failure": True,
    "has_passed": False,
    "is_overridden": True,
    "planned_failure": True,
}
CLASSES: dict[str, tuple[Callable[[Subject], object], dict[str, object]]] = {
    "balancer": (
        lambda s: s.balancer,
        {
            "shape": Shape(),
            "dns_issue": UnservedReason("hidden"),
            "maintenance": Window("maintenance", NAME, "", "work", "kim", 0.0, 1.0),
            "published_without_pass": SOME,
            "_first_check_due_mono": LATER,
            "choice": DesiredAddresses((OTHER,)),
            **unkeyed(OWN, "zone lazy_view overrides removed_while_down shared_state"),
            **unkeyed(ALONE, "primaries freeze_cause"),
            **unkeyed(PARTS, "lb health recurrence first pending_pages _replacements _failback"),
            **unkeyed(PARTS, "_outage_recovery _fallback_timer"),
            **unkeyed(RESULT, "is_evaluated outage_inputs has_proven_outage healthy unknown"),
            **unkeyed(RESULT, "excluded awaiting_failback replaced unchecked_ipv6 _old_ips"),
            **unkeyed(RESULT, "has_flap_history next_evaluation_mono"),
        },
    ),
    "health": (
        lambda s: s.balancer.health,
        {
            "indexes": (2, 1, 0),
            "states": bytes(3),
            "_reported_states": bytearray(3),
            **dict.fromkeys(("presumed_working", "failed_with_server", "spared_addresses"), SOME),
            "_resolved": SOME,
            **unkeyed(OWN, "own_indexes excused_indexes since_wall known_mono"),
            **unkeyed(OWN, "_pre_reload_start_times"),
            **unkeyed(PARTS, "lb dampers addresses"),
        },
    ),
    "failed damper": (
        lambda s: s.balancer.dampers[A],
        {
            **FLAGS,
            **dict.fromkeys(("since_mono", "since_wall", "healthy_since_mono"), LATER),
            **dict.fromkeys(("last_healthy_mono", "early_failure_mono", "recovered_mono"), LATER),
            **dict.fromkeys(("first_failure_mono", "flaps_changed_mono", "up_since_mono"), LATER),
            "state": "unknown",
            "settled": None,
            "failures_mono": (),
            "paused_up_s": 1.0,
            "is_needed": True,
        },
    ),
    "healthy damper": (
        lambda s: s.balancer.dampers[B],
        {
            **FLAGS,
            **dict.fromkeys(("since_mono", "healthy_since_mono", "recovered_mono"), LATER),
            **dict.fromkeys(("first_failure_mono", "up_since_mono"), LATER),
            "state": "unknown",
            "settled": None,
            "failures_mono": (),
            **unkeyed(ROUNDED, "since_wall last_healthy_mono early_failure_mono"),
            **unkeyed(ROUNDED, "flaps_changed_mono"),
            **unkeyed(RESULT, "is_needed paused_up_s"),
        },
    ),
    "recurrence": (
        lambda s: s.balancer.recurrence,
        {
            "_withdrawn_address": OTHER,
            "_fails_in_turn": True,
            **unkeyed(PARTS, "_outages _series_by_address"),
        },
    ),
    "series": (
        lambda s: s.series,
        {
            "count": 9,
            "is_recurring": True,
            "failures": [],
            "window_s": PASS,
            "since_wall": ROUNDED,
        },
    ),
    "failure": (
        lambda s: s.series.failures[-1],
        {"began": Now(0.0, 0.0, 0.0), "was_published": False, "ended_mono": LATER, "kind": "other"},
    ),
    "replacements": (
        lambda s: s.balancer._replacements,
        {
            **dict.fromkeys(("_new_ips", "_predecessors", "_successors"), SOME),
            **dict.fromkeys(("_window_end_mono", "_overdue_mono"), LATER),
            "_removed_addresses": None,
            "_updated_mono": RESULT,
        },
    ),
    "removed addresses": (
        lambda s: s.balancer._replacements._removed_addresses,
        {
            "_last_sources": {OTHER: ()},
            "_bad_addrs": {OTHER},
            **unkeyed(RESULT, "failed up_ips due_mono"),
        },
    ),
    "recovery": (lambda s: s.balancer._outage_recovery, {"grace_ips": SOME, "_is_in_grace": True}),
    "failback": (
        lambda s: s.balancer._failback,
        dict.fromkeys(
            ("_bad_ips", "_published_addrs", "_selected_addrs", "_unwritten_failbacks"), SOME
        ),
    ),
    "fallback timer": (
        lambda s: s.balancer._fallback_timer,
        {
            "_hold": "checking",
            "_due_mono": LATER,
            "_silent_since_mono": {ENDPOINT.monitor: 1.0},
            "_doubts_refusals": True,
        },
    ),
    "pending pages": (
        lambda s: s.balancer.pending_pages,
        {
            "_positions": (1,),
            "_since_mono": LATER,
            "_overdue_mono": LATER,
            "is_on_schedule": True,
            **unkeyed(RESULT, "_returning presumed_up"),
            **unkeyed(RESULT, "has_only_presumed_failures lacks_website_results"),
        },
    ),
    "first publication": (lambda s: s.balancer.first, {"_is_read": True, "_wait_until_mono": 1.0}),
    "context": (
        lambda s: s.context,
        {
            **dict.fromkeys(("dns_addrs", "owned_ips", "empty_sources", "never_passed"), (OTHER,)),
            **dict.fromkeys(("last_seen_down", "unchecked_ipv6", "recently_removed"), (OTHER,)),
            "unchecked_since_clear": (OTHER,),
            "failures": {},
            "is_new_name": True,
            "stored_recovery": StoredTimer(0.0, 0.0),
            "fallback_indexes": (7,),
            "due_mono": LATER,
            "superseded_primaries": ALONE,
            **unkeyed(PARTS, "votes operator outages"),
            **unkeyed(PASS, "reads_zones now started_mono first_response_mono_by_host"),
        },
    ),
    "tally": (
        lambda s: s.context.votes,
        {
            **dict.fromkeys(("states", "ups", "downs"), bytes(3)),
            "details": PARTS,
            "agent_count": PASS,
            "without_presumptions": OWN,
        },
    ),
    "report": (
        lambda s: s.context.votes.details.ballots[0][1],
        {
            "votes": bytes(3),
            "reasons": {0: Reason("timeout")},
            "monitors": MonitorList(),
            **unkeyed(PASS, "agent arrived_mono arrived_wall complete age_s sent_wall stored via"),
            "is_cut_off": PASS,
            **unkeyed(OWN, "cert_expiries origins https_redirects pass_ages_s error_counts"),
        },
    ),
    "clock": (
        lambda s: s.context.failures[A],
        {
            **dict.fromkeys(("since_mono", "since_wall", "confirmed_mono", "expires_mono"), LATER),
            **dict.fromkeys(("counted_s", "counting_mono", "counting_wall"), LATER),
            "is_copy": True,
            "interruptions": frozenset({"stall"}),
            "origin": StoredFailure(0.0, 0.0, 0.0),
            "failed_checks": OWN,
        },
    ),
    "outages": (
        lambda s: s.context.outages,
        {
            **unkeyed(PARTS, "_failures_by_lb _recoveries_by_lb"),
            **unkeyed(PASS, "_oldest_mono version"),
            "_failback_addrs_by_lb": ALONE,
        },
    ),
    "withdrawals": (
        lambda s: s.context.outages.failures_of(NAME),
        {"addresses": {A: LATER}, "outage_mono": LATER},
    ),
    "operator": (
        lambda s: s.context.operator,
        {
            "overrides": {},
            "windows": {"id": Window("maintenance", NAME, "", "work", "kim", 0.0, math.inf)},
            **unkeyed(OWN, "pauses rejections deletions history hidden_overrides"),
            "approvals": ALONE,
            "drained_hosts": PASS,
        },
    ),
    "override": (
        lambda s: find_overrides(s.context.operator, s.balancer.lb)[2],
        {
            "kind": "force-down",
            "endpoint": "site:fra",
            "is_for_later_name": True,
            "match": "returned",
            **unkeyed(OWN, "lb reason by created_wall expires_wall check"),
            **unkeyed(OWN, "yields_to_force_up is_over_drain"),
        },
    ),
    "load balancer": (
        lambda s: s.balancer.lb,
        {
            "endpoints": (ENDPOINT,),
            "policy": Policy(min_published=2),
            "sources": (SOURCE,),
            "missing": (SOURCE,),
            "late_sources": ((SOURCE.place, 0),),
            "cordoned": ((A, "node1"),),
            "removed": (make_endpoint(f"http://{A}:80/"),),
            "role": "primary",
            "host_names": (("web1.example.net.", A),),
            "server_names": ((A, "web1"),),
            "visits": PARTS,
            "fault": ALONE,
            **unkeyed(OWN, "name found table declared_by namespace has_own_interval labels"),
            **unkeyed(OWN, "alerts standby_pool inherited"),
        },
    ),
    "auto checks": (
        lambda s: s.balancer.lb.auto_checks,
        {
            "checks": (ENDPOINT,),
            "unseen": SOME,
            "failed_addresses": (A,),
            **unkeyed(OWN, "servers asked options_path"),
        },
    ),
    "endpoint": (
        lambda s: s.balancer.lb.endpoints[0],
        {"address": OTHER, "priority": 1, "site": "fra", "monitor": PARTS},
    ),
    "monitor": (
        lambda s: s.balancer.lb.endpoints[0].monitor,
        {
            **dict.fromkeys(("port", "interval_s", "timeout_s", "rise", "fall"), 9),
            **dict.fromkeys(("send", "expect_text"), "PING"),
            "protocol": "https",
            "host": OTHER,
            "path": "",
            "kind": "website",
            "role": "primary",
            "proxy_protocol": "v1",
            **unkeyed(OWN, "host_header expect hold http dead_codes service password cname user"),
            **unkeyed(OWN, "greeting_s has_own_expect has_default_host unverified usual_statuses"),
            **unkeyed(OWN, "generation bypasses_caches other_host"),
        },
    ),
}


def field_names(value: object) -> set[str]:
    if is_dataclass(value):
        return {field.name for field in fields(value)}
    return set(getattr(value, "__slots__", None) or vars(value))


@pytest.mark.parametrize("kind", CLASSES)
def test_every_field_is_classified(kind: str) -> None:
    find, classification = CLASSES[kind]
    assert field_names(find(original())) == classification.keys()


@pytest.mark.parametrize("kind", CLASSES)
def test_each_keyed_field_changes_the_key(kind: str) -> None:
    find, classification = CLASSES[kind]
    key = copy_of_subject().key()
    assert key == copy_of_subject().key()
    for name, value in classification.items():
        if not isinstance(value, Unkeyed):
            subject = copy_of_subject()
            vars(subject.context.operator).pop("maintenance_by_name", None)
            object.__setattr__(find(subject), name, value)
            assert subject.key() != key, name


@pytest.mark.parametrize("name", sorted(field_names(_Recovery())))
def test_recovery_from_a_total_outage_is_in_the_key(name: str) -> None:
    outages = OutageTracker()
    outages.begin_total_outage(NAME, 1.0)
    memory = outages.memory(NAME)
    setattr(outages._recoveries_by_lb[NAME], name, LATER)
    assert outages.memory(NAME) != memory


@pytest.mark.parametrize("name", sorted({*VoteDetails._fields} - {"monitors"}))
def test_details_of_the_votes_are_in_the_key(name: str) -> None:
    subject = copy_of_subject()
    key, votes = subject.key(), subject.context.votes
    ((_, report),) = votes.details.ballots
    other_values = {"ballots": ((bytes(3), report),), "electorates": {0: frozenset({"a2"})}}
    details = votes.details._replace(**{name: other_values[name]})
    subject.context.votes = replace(votes, details=details)
    assert subject.key() != key


def test_leaving_a_group_copies_every_mutable_part() -> None:
    balancer = copy_of_subject().balancer
    parts = [
        find
        for kind, (find, _) in CLASSES.items()
        if kind in ("failed damper", "recurrence", "series", "replacements", "removed addresses")
        or kind in ("recovery", "failback", "fallback timer", "pending pages", "first publication")
    ]
    parts += [lambda s: s.series.failures, lambda s: s.balancer.health._reported_states]
    subject = Subject(balancer, original().context)
    shared = [find(subject) for find in parts]
    key = subject.key()
    balancer.shared_state = object()
    balancer.leave()
    assert not any(find(subject) is part for find, part in zip(parts, shared, strict=True))
    assert subject.key() == key
