"""The history of servers and incidents, as the control API derives it from the journal."""

import pytest

from dnslb.api.codec import to_time
from dnslb.control.history.availability import HealthRecord
from dnslb.control.history.events import event_filter
from dnslb.control.history.incidents import IncidentQueries, collect_incidents
from dnslb.control.history.server_availability import add_server_names, server_availability
from dnslb.errors import HistoryUnavailable
from dnslb.incidents.incident_events import IncidentEventLogger
from dnslb.model.views.status import LogEntry, OpenIncident
from dnslbctl.render.availability import to_csv
from dnslbctl.state.routine_failures import routine_failures
from tests.doubles.operations import ep, make_lb_view, make_status

ADDRESS = "192.0.2.1"
INCIDENT = OpenIncident("abc", "warning", "outage", 100.0, None, f"{ADDRESS} failed. Details")


def record(lb, *transitions, drains=(), address=ADDRESS):
    return HealthRecord(lb, f"tcp://{address}:80", address, transitions, drains, ())


def incident_log(*steps):
    """Return the events for pairs of a time and the incidents that are open then."""
    entries = []
    logger = IncidentEventLogger(
        lambda kind, message, **fields: entries.append(LogEntry(at_wall, kind, message, fields))
    )
    for at_wall, incidents in steps:  # noqa: B007 - the logger reads it
        logger.observe(incidents)
    return entries


def test_server_is_partly_down_while_some_checks_pass():
    records = [
        record("a", (0, "up"), (10, "down"), (50, "up")),
        record("b", (0, "up"), (20, "down"), (50, "up")),
    ]
    (row,) = server_availability(records, 100)
    assert (row["partly_down_seconds"], row["down_seconds"], row["available"]) == (10, 30, 0.7)
    assert row["recent_outages"] == [{"since": to_time(20), "ended_at": to_time(50)}]


@pytest.mark.parametrize(
    ("later", "other_server", "ends"),
    [
        pytest.param([], [], [20], id="removed"),
        pytest.param([], [(20, None), (30, "up")], [20], id="removed-during-a-restart"),
        pytest.param([(50, "up")], [], [20], id="added-again"),
        pytest.param([(50, "down")], [], [None, 20], id="added-again-while-down"),
        pytest.param([(20.1, "down")], [], [None], id="check-replaced"),
        pytest.param([(33, "down")], [(20, None), (30, "up")], [None], id="restart"),
        pytest.param([], [(20, None)], [None], id="journal-ends"),
    ],
)
def test_removal_ends_an_outage_but_a_gap_in_the_journal_does_not(later, other_server, ends):
    records = [
        record("a", (0, "up"), (10, "down"), (20, None), *later),
        record("a", (0, "up"), *other_server, address="192.0.2.2"),
    ]
    (row,) = server_availability(records, 100, [ADDRESS])
    assert [o["ended_at"] for o in row["recent_outages"]] == [end and to_time(end) for end in ends]


def test_csv_has_only_plain_values():
    rows = server_availability([record("a", (0, "up"), (10, "down"))], 100)
    header, line = to_csv(rows).splitlines()
    assert header.startswith("address,names,available,")
    assert line.count(",") == header.count(",")


def test_named_server_has_one_outage_while_both_of_its_addresses_are_down():
    names = dict.fromkeys((ADDRESS, "2001:db8::1"), "web1")
    records = [
        record("a", (0, "up"), (10, "down"), (50, "up")),
        record("a", (0, "up"), (20, "down"), (50, "up"), address="2001:db8::1"),
    ]
    (row,) = server_availability(records, 100, [ADDRESS], names)
    assert (row["partly_down_seconds"], row["down_seconds"]) == (10, 30)


def test_failure_of_a_named_server_is_listed_once_and_so_is_that_of_one_family():
    records = [
        record("a", (0, "up"), (10, "down"), (50, "up"), (80, "down")),
        record("a", (0, "up"), (11, "down"), (52, "up"), address="2001:db8::1"),
    ]
    rows = server_availability(records, 100)
    add_server_names(rows, dict.fromkeys((ADDRESS, "2001:db8::1"), "web1"))
    assert [(f.label, f.since, f.ended_at) for f in routine_failures(rows, [])] == [
        (f"web1 ({ADDRESS})", to_time(80), None),
        ("web1", to_time(10), to_time(52)),
    ]


def test_csv_ends_with_the_server_name_even_if_the_first_row_has_none():
    records = [record("a", (0, "up"), address=address) for address in (ADDRESS, "192.0.2.2")]
    rows = server_availability(records, 100)
    add_server_names(rows, {"192.0.2.2": "web2"})
    last_cells = [line.rpartition(",")[2] for line in to_csv(rows).splitlines()]
    assert last_cells == ["server_name", "", "web2"]


def test_failure_while_drained_is_maintenance():
    records = [record("a", (0, "up"), (20, "down"), (40, "up"), drains=[(10, 50)])]
    (row,) = server_availability(records, 100)
    assert (row["maintenance_seconds"], row["outages"], row["available"]) == (40, 0, 1)
    assert set(row["timeline"]) == {"u", "m"}


def test_outage_lasts_through_a_drain_without_a_recovery():
    (row,) = server_availability([record("a", (0, "up"), (10, "down"), drains=[(20, 50)])], 100)
    assert (row["outages"], row["down_seconds"], row["maintenance_seconds"]) == (1, 60, 30)
    assert row["recent_outages"] == [{"since": to_time(10), "ended_at": None}]


def test_recovery_during_a_drain_separates_two_outages():
    records = [record("a", (10, "down"), (30, "up"), (40, "down"), drains=[(20, 50)])]
    (row,) = server_availability(records, 100)
    assert row["recent_outages"] == [
        {"since": to_time(50), "ended_at": None},
        {"since": to_time(10), "ended_at": to_time(20)},
    ]


def test_outage_lasts_through_unknown_health():
    records = [record("a", (0, "up"), (10, "down"), (20, "unknown"), (30, "down"))]
    (row,) = server_availability(records, 100)
    assert (row["outages"], row["down_seconds"], row["unknown_seconds"]) == (1, 80, 10)
    assert row["recent_outages"] == [{"since": to_time(10), "ended_at": None}]


def test_worst_server_is_first_and_its_short_outage_is_in_the_timeline():
    brief = record("a", (0, "up"), (1000, "down"), (1001, "up"), address="192.0.2.9")
    worst, other = server_availability([record("a", (0, "up")), brief], 7 * 86400)
    assert (worst["address"], worst["timeline"].count("d")) == ("192.0.2.9", 1)
    assert other["recent_outages"] == []


def test_incident_keeps_its_worst_severity_and_its_impact():
    worse = INCIDENT._replace(severity="critical", affects_clients=True)
    entries = incident_log((100, [INCIDENT]), (110, [worse]), (200, []))
    assert [entry.fields["phase"] for entry in entries] == ["opened", "worsened", "resolved"]
    (incident,) = collect_incidents(entries, ()).value
    fields = [incident.record[key] for key in ("state", "severity", "affected_clients", "ended_at")]
    assert fields == ["resolved", "critical", True, to_time(200)]


def test_incident_without_a_recorded_end_is_not_called_resolved():
    entries = incident_log((100, [INCIDENT]))
    assert collect_incidents(entries, ()).value[0].record["state"] == "unknown"
    assert collect_incidents(entries, [INCIDENT]).value[0].record["state"] == "open"


def test_recurring_id_is_listed_once_for_each_occurrence():
    again = INCIDENT._replace(since_wall=900.0)
    entries = incident_log((100, [INCIDENT]), (200, []), (900, [again]), (950, []))
    starts = [incident.since_wall for incident in collect_incidents(entries, ()).value]
    assert starts == [900, 100]


async def test_timeline_has_what_led_to_the_incident_and_the_commands():
    entries = [
        LogEntry(10, "verdict", "long before", {}),
        LogEntry(90, "verdict", "the failure", {}),
        LogEntry(150, "command", "root approved it", {}),
        LogEntry(300, "command", "long after", {}),
        *incident_log((100, [INCIDENT]), (200, [])),
    ]
    queries = IncidentQueries(None, sorted(entries, key=lambda entry: entry.at_wall), ())
    events = (await queries.timeline("abc", None)).value["events"]
    assert [event["kind"] for event in events] == ["verdict", "incident", "command", "incident"]
    with pytest.raises(HistoryUnavailable, match="no incident has the id xyz"):
        await queries.timeline("xyz", None)


def test_failure_is_listed_beside_the_incidents_unless_one_describes_it():
    records = [record("a", (0, "up"), (95, "down"), (190, "up"), (500, "down"), (600, "up"))]
    (incident,) = collect_incidents(incident_log((100, [INCIDENT]), (200, [])), ()).value
    failures = routine_failures(server_availability(records, 1000), [incident.record])
    assert failures == [(ADDRESS, to_time(500), to_time(600), ADDRESS)]


@pytest.mark.parametrize(
    ("subject", "message", "matches"),
    [
        (ADDRESS, "192.0.2.1: down", True),
        (ADDRESS, "192.0.2.10: down", False),
        ("www.example.org", "www.example.org A: withdrew 192.0.2.1", True),
        ("www.example.org", "old.www.example.org A: withdrew 192.0.2.1", False),
    ],
)
def test_events_match_only_the_whole_name_or_address(subject, message, matches):
    status = make_status(make_lb_view("www.example.org", ep(f"tcp://{ADDRESS}:80")))
    assert event_filter(subject, status)(LogEntry(0, "applied", message, {})) == matches


def test_incident_is_an_event_only_of_its_own_names():
    endpoint = ep(f"tcp://{ADDRESS}:80")
    status = make_status(*(make_lb_view(f"{label}.example.org", endpoint) for label in "ab"))
    incident = INCIDENT._replace(names=frozenset({"a.example.org"}))
    entries = incident_log((100, [incident]), (150, [INCIDENT]), (200, []))
    assert [*map(event_filter("a.example.org", status), entries)] == [True, True]
    assert not any(map(event_filter("b.example.org", status), entries))
