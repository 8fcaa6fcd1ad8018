"""The console's uptime page and outage report."""

import pytest

from dnslb.control.handlers import ControlHandlers
from dnslb.control.history.queries import HistoryResult
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.report_samples import UP, down, history_of
from tests.dnslbctl.shared_servers import outage, serving
from tests.dnslbctl.uptime_samples import health_records
from tests.doubles.operations import NOW_WALL

pytestmark = pytest.mark.slow


class SampleHistory:
    """A history in which one server is down for a tenth of any period."""

    async def query_health(self, since_wall, now_wall):
        return HistoryResult(health_records(since_wall, now_wall + 1))


def test_u_cycles_through_a_week_a_day_and_an_hour(tmp_path, monkeypatch):
    monkeypatch.setattr(ControlHandlers, "_history", SampleHistory())

    async def scenario(driver):
        await driver.press("u")
        await driver.wait_text("--since 7d", "16h48m", "u changes the period")
        for since, downtime in (("24h", "2h24m"), ("1h", "6m00s"), ("7d", "16h48m")):
            await driver.press("u")
            await driver.wait_text(f"--since {since}", downtime)

    with serving(outage(2), tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)


def test_o_shows_the_outages_of_a_week_a_month_and_a_year(tmp_path, monkeypatch):
    since_wall = NOW_WALL - 10 * 86400
    steps = [(0, UP, "shop.example"), (60, down("[b]HTTP 503"), "shop.example")]
    history = history_of(since_wall, NOW_WALL, [*steps, (780, UP, "shop.example")])
    monkeypatch.setattr(ControlHandlers, "_history", history)

    async def scenario(driver):
        await driver.press("o")
        await driver.wait_text("report --since 7d", "No outages", "o changes the period")
        for since in ("30d", "365d"):
            await driver.press("o")
            await driver.wait_text(f"report --since {since}", "12m00s", "[b]HTTP 503")

    with serving(outage(2), tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
