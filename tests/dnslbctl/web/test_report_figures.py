"""The pages and the CSV have the figures of the report, for the history of a real controller."""

import csv
import re

import pytest

from dnslbctl.render.availability import format_percentage
from dnslbctl.render.report import report_csv
from dnslbctl.web.days import availability, extend_history
from dnslbctl.web.html.operator_page import OperatorPage
from dnslbctl.web.html.public_page import PublicPage
from dnslbctl.web.public_names import Selection
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.dnslbctl.web.views import view_of
from tests.journal.outages.reports import API, C, hold, report_of, uptime_of
from tests.journal.recorded import attach_recorder

PAGES = [OperatorPage, lambda: PublicPage(Selection(frozenset({API}), frozendict()))]


def unchecked_name(journal) -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(API, C)))
    sim.publish(API, C)
    attach_recorder(sim, journal).start()
    sim.wait(24)
    return sim


@pytest.mark.parametrize("make_page", PAGES)
async def test_name_that_was_never_checked_is_not_up(tmp_path, make_page):
    sim = unchecked_name(tmp_path / "journal")
    report = await report_of(sim, tmp_path / "journal")
    assert uptime_of(report, API)["available"] is None
    html = make_page().render(view_of(sim, report))
    assert re.findall(r'data-days="(\w+)"', html) == ["n" * 90]
    assert f'"uptime">{format_percentage(None)}<' in html


async def test_brief_unknown_health_counts_alike_in_report_days_and_csv(tmp_path):
    sim = unchecked_name(tmp_path / "journal")
    hold(sim, 40, "up")
    hold(sim, 20, "down")
    hold(sim, 40, "up")
    report = await report_of(sim, tmp_path / "journal")
    totals = uptime_of(report, API)
    assert totals["no_data_seconds"] >= 24
    days = extend_history(None, report).days_of(API)
    assert availability(days) == totals["available"] < 1
    rows = csv.DictReader(report_csv(report, is_local=False).splitlines())
    gaps_s = [float(r["seconds"]) for r in rows if (r["name"], r["kind"]) == (API, "no-data")]
    assert sum(gaps_s) == pytest.approx(totals["no_data_seconds"])
