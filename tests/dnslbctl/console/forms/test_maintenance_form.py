"""The `M` key starts, schedules, ends and cancels maintenance, at 80 x 24."""

import pytest

from dnslb.api.codec import from_time
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import labelled_names, serving
from tests.doubles.forecasts import forecast_in

pytestmark = pytest.mark.slow

FIRST, SECOND = "n000.example.org", "n001.example.org"
LATER = "2099-01-01T23:00:00Z"


@pytest.fixture
def served(tmp_path):
    with serving(labelled_names(12), tmp_path / "s") as controller:

        async def forecast(commands):
            return forecast_in(controller.sim, commands)

        controller.daemon.fake_ops.forecast = forecast
        yield controller


def test_marked_names_get_one_scheduled_window(served):
    async def scenario(driver):
        await driver.press("2", "M")
        await driver.wait_text("select a name first")
        await driver.press("b", "space", "space", "M")
        await driver.wait_text(f"{FIRST}, {SECOND}", "pages nobody", "enter a reason")
        await driver.write("upgrade")
        await driver.press("tab", "tab")
        await driver.write(LATER)
        await driver.wait_text("the maintenance starts at 2099-01-01 23:00:00Z")
        await submit(driver)
        await driver.wait_text("recorded")

    run_console(served.daemon.path, scenario)
    (command,) = served.commands
    assert (command.kind, command.subjects) == ("maintenance", (FIRST, SECOND))
    assert (command.reason, command.starts_wall, command.for_s) == (
        "upgrade",
        from_time(LATER),
        7200,
    )


@pytest.mark.parametrize(("choice", "starts_wall"), [(1, None), (2, from_time(LATER))])
def test_existing_windows_are_shown_and_can_be_ended(served, choice, starts_wall):
    sim = served.sim
    for start_wall in (sim.now.wall, from_time(LATER)):
        fields = {"starts_wall": start_wall, "expires_wall": start_wall + 9e8}
        assert sim.command("maintenance", FIRST, **fields).ok
    served.daemon.fake_ops.set_status(sim.status)

    async def scenario(driver):
        await driver.press("1")
        await driver.wait_text(f"maintenance {FIRST} until")
        await driver.press("2", "b", "g", "M")
        await driver.wait_text("choose the action")
        await driver.press(*["right"] * choice)
        await driver.wait_text(f"dnslbctl maintenance {FIRST} --end")
        await submit(driver)
        await driver.wait_text("recorded")

    run_console(served.daemon.path, scenario)
    (command,) = served.commands
    assert (command.kind, command.starts_wall) == ("end-maintenance", starts_wall)
