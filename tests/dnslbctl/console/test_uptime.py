"""The console's uptime page."""

import pytest

from dnslb.control.handlers import ControlHandlers
from dnslb.control.history.queries import HistoryResult
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import outage, serving
from tests.dnslbctl.uptime_samples import health_records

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
