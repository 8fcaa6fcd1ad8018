"""A history that is older than a name's state is not shown as current, and is renewed soon."""

import re
from concurrent.futures import wait
from types import SimpleNamespace

import pytest

from dnslbctl.web.history_fetcher import HistoryFetcher
from dnslbctl.web.html.document import utc_text
from dnslbctl.web.html.operator_page import OperatorPage
from dnslbctl.web.html.public_page import PublicPage
from dnslbctl.web.public_names import Selection
from tests.dnslbctl.web.views import make_report, view_of
from tests.journal.outages.reports import API, WWW, C, hold, report_of, start
from tests.patience import WAIT_TIMEOUT_S

PAGES = [OperatorPage, lambda: PublicPage(Selection(frozenset({API, WWW}), frozendict()))]


def render(page, sim, report):
    view = view_of(sim, report)
    fetcher = HistoryFetcher()
    fetcher.state = view.uptime
    return page.render(view._replace(uptime=fetcher.compare_with(view.model)))


def today_and_uptime(html, name):
    pattern = rf'id="name-{name}".*?data-days="\w+(\w)".*?"uptime">([^<]*)'
    return re.search(pattern, html).groups()


@pytest.mark.parametrize("make_page", PAGES)
async def test_uptime_is_withheld_until_the_history_has_a_change(tmp_path, make_page):
    journal = tmp_path / "journal"
    page = make_page()
    sim = start(journal)
    before = await report_of(sim, journal)
    before_s = sim.now.wall
    hold(sim, 20, {C: "down"})
    html = render(page, sim, before)
    assert today_and_uptime(html, API) == ("d", "updating")
    assert today_and_uptime(html, WWW) == ("u", "100 %")
    assert f"until {utc_text(before_s)}" in html

    during = await report_of(sim, journal)
    html = render(page, sim, during)
    assert "updating" not in today_and_uptime(html, API)
    assert f"ongoing at {during['until'][11:19]}" in html

    hold(sim, 40, {C: "up"})
    html = render(page, sim, during)
    assert today_and_uptime(html, API) == ("d", "updating")
    assert "ongoing at" not in html
    assert "updating" not in today_and_uptime(render(page, sim, await report_of(sim, journal)), API)


def test_lasting_contradiction_costs_four_reports_a_minute(tmp_path):
    sim = start(tmp_path / "journal")
    hold(sim, 20, {C: "down"})
    requests = []

    def get(target):
        requests.append(target)
        return SimpleNamespace(value=make_report([API], sim.now.wall), missing="")

    fetcher = HistoryFetcher()

    def run(seconds):
        requests.clear()
        for _ in range(seconds // 5):
            hold(sim, 5, {C: "down"})
            model = view_of(sim).model
            fetcher.advance(SimpleNamespace(get=get), model)
            if fetcher._pending is not None:
                assert wait([fetcher._pending], WAIT_TIMEOUT_S).done
            fetcher.compare_with(model)
        return len(requests)

    run(120)
    assert run(60) == 4
