"""Every event can be written and read back."""

import random
from dataclasses import fields, is_dataclass
from typing import get_args

import pytest

from dnslb.decide import events_and_actions
from dnslb.journal.codec.input_codec import EventDecoder, EventEncoder
from dnslb.journal.codec.line_format import from_bytes, to_bytes
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import (
    ConfirmedRRset,
    ExpectedRRset,
    Failure,
    Plan,
    ReadOutcome,
    RRset,
    RRsetChange,
    RRsetKey,
    SerialComparison,
    ServerLag,
    VerificationReport,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.operator_commands import Command
from dnslb.model.state.decision_rows import GuardState, OwnedRRset
from dnslb.model.state.stored_state import RecordDecisions, State
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import make_balancer, settings
from tests.reasons import decode_reasons

NOW = Now(1.5, 2.5, 3.25)
NAME, ZONE = "www.example.org", "example.org"
RRSET_KEY = RRsetKey(NAME, "A")
RRSET = RRset(RRSET_KEY, 60, ("192.0.2.1",))
PLAN = Plan(ZONE, (RRsetChange(RRSET_KEY, None, RRSET, "why", "health"),), 3)
TOKEN = FencingToken("us", 1, 2, "nonce")
FAILURE = Failure("temporary", "no answer", 2.5)
SETTINGS = settings(make_balancer(NAME, "192.0.2.1", "192.0.2.2"))
DISCOVERED_TARGETS = {"srv://_http._tcp.example.org": (Target("192.0.2.7", 80),)}
EVENTS = (
    events_and_actions.SettingsChanged(SETTINGS),
    events_and_actions.EndpointsDiscovered(Discovered(endpoints=DISCOVERED_TARGETS)),
    events_and_actions.MemberConfigsCompared("digest"),
    events_and_actions.UncheckedNamesChanged({"192.0.2.1": ("www.example.org",)}),
    events_and_actions.ReportArrived(
        Report("a1", SETTINGS.monitors, bytes((UP, DOWN)), 1.0, 2.0, decode_reasons({1: "no"})),
        is_followed=True,
    ),
    events_and_actions.ReportArrived(
        Report(
            "a2",
            SETTINGS.monitors,
            bytes((UP, UP)),
            1.0,
            2.0,
            {},
            False,
            3.0,
            4.0,
            True,
            "etcd",
            {0: 5.0},
        )
    ),
    events_and_actions.LoopStalled(0.5, 1.25),
    events_and_actions.LeaseChanged(Lease("us", TOKEN, clean_start=True, runs=frozenset({"r1.x"}))),
    events_and_actions.LeaseChanged(None),
    events_and_actions.LeaderChanged(7, 1.5),
    events_and_actions.StateLoaded(State(), 7.5),
    events_and_actions.Committed(4, State()),
    events_and_actions.CommitFailed(5, "the disk is full", uncertain=True),
    events_and_actions.ZoneLookupEnded(NAME, ZONE),
    events_and_actions.ZoneLookupEnded(NAME, None),
    events_and_actions.ZoneLookupEnded(NAME, FAILURE),
    events_and_actions.MarkerClaimEnded(ZONE, TOKEN, FAILURE, ("a", "b")),
    events_and_actions.MarkerRead(ZONE, TOKEN),
    events_and_actions.ZoneRead(ReadOutcome(ZONE, FAILURE)),
    events_and_actions.ZoneRead(
        ReadOutcome(
            ZONE,
            ZoneReading(
                ZONE, frozenset({NAME}), {RRSET_KEY: RRSET}, {"a": "b"}, None, frozenset({"c"})
            ),
        )
    ),
    events_and_actions.ZoneRead(
        ReadOutcome(
            ZONE,
            ZoneReading(ZONE, frozenset({NAME}), {}, blockers={RRSET_KEY: Blocker("why", "fix")}),
        )
    ),
    events_and_actions.ZoneRead(
        ReadOutcome(
            ZONE,
            ZoneReading(
                ZONE,
                frozenset({NAME}),
                {},
                wildcards={NAME: Wildcard("*.a", ("MX",))},
                proxied=frozenset({NAME}),
                is_proxy_paused=True,
                attributes={RRSET_KEY: (("192.0.2.1", "{}"),)},
                calls=3,
            ),
        )
    ),
    events_and_actions.ZonesPossiblyChanged((ZONE,)),
    events_and_actions.RateLimitWaitsChanged((ZONE,), ("example.net",)),
    events_and_actions.WriteEnded(
        WriteOutcome(PLAN, WriteReceipt((RRSET,), None, ("reload failed",)), 0.25)
    ),
    events_and_actions.WriteEnded(
        WriteOutcome(
            PLAN,
            WriteReceipt(proxied=frozenset({NAME}), attributes={RRSET_KEY: (("192.0.2.1", "{}"),)}),
        )
    ),
    events_and_actions.WriteEnded(WriteOutcome(PLAN, FAILURE)),
    events_and_actions.WriteEnded(
        WriteOutcome(
            PLAN, WriteReceipt(), 1.0, ((Failure("unknown", "no", is_isolated=True), (RRSET_KEY,)),)
        )
    ),
    events_and_actions.PublicationChecked(
        VerificationReport(
            ZONE,
            (ConfirmedRRset(ExpectedRRset(RRSET_KEY, RRSET, PLAN.id, 1.0, 2.0), 0.5),),
            (
                ServerLag(
                    "ns1",
                    True,
                    "is silent",
                    (NAME,),
                    1,
                    2.0,
                    False,
                    serials=SerialComparison(1, 2, "ns2"),
                ),
            ),
            served_ips=((RRSET_KEY, ("192.0.2.9",)),),
            silent=True,
            not_serving=("ns3 answers REFUSED",),
        )
    ),
    events_and_actions.ZoneResultBatch(
        (events_and_actions.ZoneLookupEnded(NAME, ZONE), events_and_actions.MarkerRead(ZONE, None))
    ),
    events_and_actions.ZoneResultBatch(
        (events_and_actions.ZoneLookupEnded(NAME, ZONE),), is_followed=True
    ),
    events_and_actions.CommandReceived(9, Command("drain", ("192.0.2.1",), "kim", "disk")),
    events_and_actions.DeadlineReached(),
)


@pytest.mark.parametrize(
    "event", EVENTS, ids=[f"{i}-{type(e).__name__}" for i, e in enumerate(EVENTS)]
)
def test_event_survives_encoding_round_trip(event) -> None:
    assert is_dataclass(event)
    reader = EventDecoder(lambda zone, plan_id: PLAN)
    lines = [from_bytes(to_bytes(line)) for line in EventEncoder().encode_event(event, NOW)]
    *_, last_event = (reader.decode(line) for line in lines)
    assert last_event == event
    assert lines[-1].at == NOW


def test_examples_cover_every_event_type() -> None:
    assert {type(event) for event in EVENTS} == {*get_args(events_and_actions.Event)}


@pytest.mark.parametrize(
    ("encoded_class", "field_names"),
    [
        (
            Report,
            (
                "agent monitors votes arrived_mono arrived_wall reasons complete age_s sent_wall "
                "stored via cert_expiries is_cut_off origins https_redirects pass_ages_s "
                "error_counts"
            ),
        ),
        (
            ZoneReading,
            (
                "zone names rrsets cnames basis hidden includes_marker marker serial_fell "
                "blockers wildcards proxied is_proxy_paused attributes calls needs_test_write "
                "ttl_min replica_cache_s"
            ),
        ),
        (RRset, "key ttl values basis"),
        (WriteReceipt, "rrsets basis notices proxied attributes"),
        (WriteOutcome, "plan result took_s failure_groups"),
        # "queried_servers" is not written: it affects only the wording of a log entry.
        (
            VerificationReport,
            "zone seen lagging unverified unasked served_ips silent not_serving queried_servers",
        ),
    ],
)
def test_codec_covers_every_field_of_manually_encoded_classes(encoded_class, field_names) -> None:
    """`journal/codec/input_codec.py` writes these field by field."""
    assert [field.name for field in fields(encoded_class)] == field_names.split()


def test_changed_state_is_written_as_delta_and_read_back_complete() -> None:
    writer, reader = EventEncoder(), EventDecoder(lambda zone, plan_id: PLAN)
    owned_rrsets_by_key = {
        RRsetKey(f"w{i}.example.org", "A"): OwnedRRset(ZONE, 60, ("192.0.2.1",)) for i in range(50)
    }
    line_lengths = []
    for i in range(3):
        owned_rrsets_by_key = {
            k: o for k, o in owned_rrsets_by_key.items() if k.name != f"w{i}.example.org"
        }
        owned_rrsets_by_key[RRSET_KEY] = OwnedRRset(ZONE, 60 + i, ("192.0.2.2",))
        state = State().apply(RecordDecisions(owned_rrsets_by_key, GuardState()))
        (line,) = writer.encode_event(events_and_actions.StateLoaded(state, 0.0), NOW)
        line_lengths.append(len(to_bytes(line)))
        assert reader.decode(from_bytes(to_bytes(line))) == events_and_actions.StateLoaded(
            state, 0.0
        )
    assert line_lengths[1] < line_lengths[0] / 3


def test_reports_are_read_back_while_agents_switch_between_monitor_lists() -> None:
    writer, reader = EventEncoder(), EventDecoder(lambda zone, plan_id: PLAN)
    lists = [settings(make_balancer(NAME, f"192.0.2.{n}")).monitors for n in (1, 2, 3)]
    rng = random.Random(1)
    for _ in range(200):
        votes = bytes([rng.choice((UP, DOWN))])
        redirects = frozenset(rng.choice(([], [0])))
        report = Report(
            rng.choice("ab"),
            rng.choice(lists),
            votes,
            NOW.mono,
            NOW.wall,
            https_redirects=redirects,
        )
        event = events_and_actions.ReportArrived(report)
        lines = writer.encode_event(event, NOW)
        assert [reader.decode(from_bytes(to_bytes(line))) for line in lines][-1] == event
