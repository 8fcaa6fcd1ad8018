"""Recorded simulations, and the outage reports about them."""

from collections.abc import Mapping
from pathlib import Path

from dnslb.api.report import Report
from dnslb.control.history.queries import HistoryQueries, HistoryResult
from dnslb.control.history.report_query import ReportQuery
from dnslb.journal.files import list_journal_files
from dnslb.journal.outages.store import OutageStore
from dnslb.journal.queries import JournalArchive
from dnslb.model.election.cluster import MemberResponses
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import attach_recorder

WWW = "www.example.org"
API = "api.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
SETTINGS = settings(make_balancer(WWW, A, B), make_balancer(API, C))


def start(journal: Path, config=SETTINGS, **options) -> ControllerSim:
    """Start a recorded controller, and let it see all servers up for 70 s."""
    sim = ControllerSim(config, **options)
    for lb in config.loadbalancers:
        sim.publish(lb.name, *(address for address in lb.addresses if ":" not in address))
    attach_recorder(sim, journal).start()
    hold(sim, 70, "up")
    return sim


def hold(sim: ControllerSim, seconds: float, votes: Mapping[str, str] | str) -> None:
    sim.vote_all(votes)
    sim.wait(seconds)


def fail(sim: ControllerSim, seconds: float, *addresses: str) -> None:
    """Fail the addresses for a time, and let them work for 70 s afterwards."""
    hold(sim, seconds, dict.fromkeys(addresses, "down"))
    hold(sim, 70, dict.fromkeys(addresses, "up"))


def expire_closed_files(journal: Path) -> None:
    """Store the outages, and delete all journal files but the newest."""
    OutageStore(journal).store_closed_files()
    for path in list_journal_files(journal)[:-1]:
        path.unlink()


async def query_report(
    sim: ControllerSim, journal: Path, *peer_journals: Path, **selection
) -> HistoryResult[Report]:
    async def query_peers(path, parameters) -> MemberResponses:
        responses = {
            str(peer): await HistoryQueries(JournalArchive(peer)).serve_peer_query(path, parameters)
            for peer in peer_journals
        }
        return MemberResponses(responses, {})

    query = ReportQuery(**{"since_wall": 0.0, "until_wall": round(sim.now.wall, 3), **selection})
    queries = HistoryQueries(JournalArchive(journal), query_peers)
    return await queries.query_report(query, sim.status, sim.now.wall)


async def report_of(sim: ControllerSim, journal: Path, *peers: Path, **selection) -> Report:
    """Return a report, which must be complete."""
    report, warning = await query_report(sim, journal, *peers, **selection)
    assert warning == ""
    return report


def outages_in(report: Report) -> list[tuple[str, str, int, str]]:
    return [(o["name"], o["kind"], round(o["seconds"]), o["cause"]) for o in report["outages"]]


def uptime_of(report: Report, name: str):
    (row,) = (row for row in report["uptime"] if row["name"] == name)
    return row
