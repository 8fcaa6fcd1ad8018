"""What the outage report lists and counts."""

from dataclasses import replace

import pytest

from dnslb.api.codec import from_time, to_time
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.history.server_availability import server_availability
from dnslb.decide.events_and_actions import LoopStalled, SettingsChanged
from dnslb.errors import HistoryUnavailable
from dnslb.journal.queries import JournalArchive
from dnslb.model.dns.records import Failure
from dnslb.model.state.stored_state import State
from dnslb.model.windows import Window
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.outages.reports import (
    API,
    WWW,
    A,
    B,
    C,
    expire_closed_files,
    fail,
    hold,
    outages_in,
    report_of,
    start,
    uptime_of,
)
from tests.journal.recorded import attach_recorder, restart_sim, run_random_faults

pytestmark = pytest.mark.slow

REFUSED = "connection refused"
START_WALL = ControllerSim(settings()).now.wall
A6 = "2001:db8::1"


def in_maintenance(name: str, start_s: float, end_s: float) -> State:
    window = Window(
        "maintenance", name, "", "upgrade", "kim", START_WALL + start_s, START_WALL + end_s
    )
    return State(windows={window.key: window})


async def test_outage_has_its_start_duration_and_cause(journal) -> None:
    sim = start(journal)
    fail(sim, 60, C)
    report = await report_of(sim, journal)
    assert report["outages"] == [
        {
            "name": API,
            "since": to_time(START_WALL + 70),
            "ended_at": to_time(START_WALL + 130),
            "seconds": 60,
            "kind": "down",
            "cause": REFUSED,
        }
    ]
    assert [(row["name"], row["available"]) for row in report["uptime"]] == [(API, 0.7), (WWW, 1)]


async def test_clean_failover_is_an_outage_of_the_server_only(journal) -> None:
    sim = start(journal)
    fail(sim, 60, B)
    assert outages_in(await report_of(sim, journal)) == []
    assert outages_in(await report_of(sim, journal, kind="server")) == [(B, "down", 60, REFUSED)]


@pytest.mark.parametrize(("stuck_s", "is_listed"), [(25, False), (45, True)])
async def test_failed_address_that_stays_in_dns_is_partly_down(journal, stuck_s, is_listed) -> None:
    sim = start(journal)
    sim.refuse_writes(Failure("temporary", "no"))
    hold(sim, 20, {B: "down"})
    sim.controller.rotate(sim.now.wall)
    fail(sim, stuck_s - 20, B)
    report = await report_of(sim, journal)
    assert outages_in(report) == [(WWW, "partly-down", stuck_s, f"{B}: {REFUSED}")] * is_listed
    assert uptime_of(report, WWW)["available"] == 1


async def test_outage_is_split_at_the_edges_of_maintenance(journal) -> None:
    sim = start(journal, state=in_maintenance(API, 80, 140))
    fail(sim, 90, C)
    report = await report_of(sim, journal)
    assert outages_in(report) == [
        (API, "down", 10, REFUSED),
        (API, "planned", 60, "upgrade"),
        (API, "down", 20, REFUSED),
    ]
    totals = uptime_of(report, API)
    assert (totals["available"], totals["planned_seconds"]) == (round(140 / 170, 6), 60)
    rows, _ = await HistoryQueries(JournalArchive(journal)).query_availability(0, sim.now.wall, API)
    assert (rows[0]["available"], rows[0]["outages"]) == (totals["available"], totals["outages"])
    assert rows[0]["maintenance_seconds"] == 60


async def test_maintenance_without_downtime_counts_as_up(journal) -> None:
    sim = start(journal, state=in_maintenance(API, 10, 60))
    report = await report_of(sim, journal)
    assert (report["outages"], uptime_of(report, API)["up_seconds"]) == ([], 70)


async def test_drain_is_planned_for_its_server(journal) -> None:
    sim = start(journal)
    sim.command("drain", B, reason="new kernel")
    fail(sim, 20, B)
    sim.command("clear", B)
    sim.wait(10)
    report = await report_of(sim, journal, kind="server")
    assert outages_in(report) == [(B, "planned", 90, "new kernel")]


async def test_stopped_daemon_is_no_data_and_not_uptime(journal) -> None:
    sim = restart_sim(start(journal), journal, "second", 600)
    hold(sim, 30, "up")
    report = await report_of(sim, journal, since_wall=START_WALL - 100)
    assert report["no_data"] == [
        {"since": to_time(START_WALL - 100), "until": to_time(START_WALL)},
        {"since": to_time(START_WALL + 70), "until": to_time(START_WALL + 670)},
    ]
    totals = uptime_of(report, WWW)
    assert (totals["up_seconds"], totals["no_data_seconds"], totals["no_data"]) == (100, 600, [])


@pytest.mark.parametrize("paused_s", [6, 29, 600])
async def test_paused_process_is_no_data(journal, paused_s) -> None:
    sim = start(journal)
    sim.now = sim.now.advanced_by(paused_s)
    sim.feed(LoopStalled(paused_s, sim.now.mono))
    hold(sim, 30, "up")
    report = await report_of(sim, journal, since_wall=START_WALL)
    assert report["no_data"] == [
        {"since": to_time(START_WALL + 70), "until": to_time(START_WALL + 70 + paused_s)}
    ]
    rows, _ = await HistoryQueries(JournalArchive(journal)).query_availability(0, sim.now.wall, WWW)
    assert rows[0]["up_seconds"] == uptime_of(report, WWW)["up_seconds"] <= 100


async def test_unknown_health_is_no_data_for_that_name(journal) -> None:
    sim = start(journal)
    hold(sim, 90, {C: "unknown"})
    hold(sim, 10, "up")
    report = await report_of(sim, journal)
    gap = {"since": to_time(START_WALL + 70), "until": to_time(START_WALL + 160)}
    assert [row["no_data"] for row in report["uptime"]] == [[gap], []]
    assert uptime_of(report, API)["up_seconds"] == 80


async def test_outages_are_cut_to_the_period(journal) -> None:
    sim = start(journal)
    fail(sim, 60, C)
    report = await report_of(sim, journal, since_wall=START_WALL + 80, until_wall=START_WALL + 100)
    (outage,) = report["outages"]
    assert (from_time(outage["since"]) - START_WALL, outage["ended_at"]) == (80, None)
    assert (outage["seconds"], uptime_of(report, API)["available"]) == (20, 0)


async def test_removed_name_keeps_its_history_and_its_outage_ends(journal) -> None:
    sim = start(journal)
    hold(sim, 20, {C: "down"})
    sim.feed(SettingsChanged(settings(make_balancer(WWW, A, B))))
    sim.wait(20)
    report = await report_of(sim, journal, lb=API)
    removed_at = to_time(START_WALL + 90)
    assert [outage["ended_at"] for outage in report["outages"]] == [removed_at]
    assert [(row["name"], row["covers_until"]) for row in report["uptime"]] == [(API, removed_at)]


async def test_labels_select_names_or_their_servers(journal) -> None:
    labelled = replace(make_balancer(API, C), labels=(("customer", "acme"),))
    sim = start(journal, settings(make_balancer(WWW, A, B), labelled))
    for kind, expected in (("name", API), ("server", C)):
        report = await report_of(sim, journal, kind=kind, labels={"customer": "acme"})
        assert [row["name"] for row in report["uptime"]] == [expected]


@pytest.mark.parametrize(
    ("selection", "message"),
    [
        ({"lb": "shop.example.org"}, "unknown load balancer shop.example.org"),
        ({"labels": {"customer": "none"}}, "no name matches customer=none"),
        ({"kind": "server", "server": "192.0.2.99"}, "no data for 192.0.2.99"),
    ],
)
async def test_selection_without_a_match_is_an_error(journal, selection, message) -> None:
    with pytest.raises(HistoryUnavailable, match=message):
        await report_of(start(journal), journal, **selection)


async def test_named_server_is_partly_down_while_one_family_fails(journal) -> None:
    lb = replace(make_balancer(WWW, A, A6, B), server_names=((A, "web1"), (A6, "web1")))
    sim = start(journal, settings(lb))
    fail(sim, 50, A6)
    fail(sim, 40, A, A6)
    assert outages_in(await report_of(sim, journal, kind="server", server=A)) == [
        ("web1", "partly-down", 50, f"{A6}: {REFUSED}"),
        ("web1", "down", 40, REFUSED),
    ]


async def test_name_without_ipv4_is_partly_down(journal) -> None:
    sim = start(journal, settings(make_balancer(WWW, A, A6)))
    fail(sim, 50, A)
    assert outages_in(await report_of(sim, journal)) == [
        (WWW, "partly-down", 50, f"{A}: {REFUSED}")
    ]


async def test_replica_has_no_outage(journal) -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B, enough=1)))
    sim.failure_text = "the Redis server is a replica"
    attach_recorder(sim, journal).start()
    hold(sim, 90, {A: "up", B: "down"})
    for kind in ("name", "server"):
        assert outages_in(await report_of(sim, journal, kind=kind)) == []


@pytest.mark.parametrize("seed", range(3))
async def test_totals_equal_those_of_availability_even_after_the_journal_expires(
    journal, seed
) -> None:
    sim = run_random_faults(start(journal), journal, 25, seed)
    queries = HistoryQueries(JournalArchive(journal))
    rows, _ = await queries.query_availability(0, sim.now.wall)
    records, _ = await queries.query_health(0, sim.now.wall)
    reports = [await report_of(sim, journal, kind=kind) for kind in ("name", "server")]
    for row in (row for row in rows if row["endpoint"] is None):
        totals = uptime_of(reports[0], row["lb"])
        assert totals["outages"] == row["outages"]
        assert totals["available"] == pytest.approx(row["available"], abs=1e-4)
    for row in server_availability(records, sim.now.wall):
        totals = uptime_of(reports[1], row["address"])
        assert totals["available"] == pytest.approx(row["available"], abs=1e-4)
    expire_closed_files(journal)
    assert [await report_of(sim, journal, kind=kind) for kind in ("name", "server")] == reports
