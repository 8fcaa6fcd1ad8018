"""The console schedules, shows and cancels a drain, at 80 x 24."""

import pytest

from dnslb.api.codec import to_time
from dnslbctl.client import Client
from dnslbctl.render.overview import overview
from dnslbctl.text.display_terms import RenderContext
from dnslbctl.text.output import Terminal, text_of
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import named_servers, serving
from tests.doubles.operations import NOW_WALL

pytestmark = pytest.mark.slow


def test_start_field_schedules_the_drain(tmp_path):
    sim = named_servers()
    start_wall = NOW_WALL + 7200

    async def scenario(driver):
        await driver.press("2", "d")
        await driver.write("disk swap")
        await driver.press("tab", "tab")
        await driver.write("x")
        await driver.wait_text("invalid time 'x'")
        await driver.press("backspace")
        await driver.write(to_time(start_wall))
        await driver.wait_text("if it is still safe:", "the drain expires at 04:00:00Z")
        await submit(driver)
        await driver.wait_text("recorded")
        assert "clients may still use it" not in driver.text

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
    (command,) = served.commands
    assert (command.subjects, command.starts_wall, command.for_s) == (("web1",), start_wall, 7200)


def test_scheduled_drain_is_shown_and_cancelled_on_its_servers_row(tmp_path):
    sim = named_servers()
    start_wall = NOW_WALL + 7200
    sim.command("drain", "web1", starts_wall=start_wall, expires_wall=start_wall + 60)

    async def scenario(driver):
        await driver.wait_text("drain of web1 at")
        await driver.press("2")
        await driver.wait_text("drain at 2026-01-01T02:00Z, by kim")
        servers = Client(str(served.daemon.path), 10.0).get("/servers?group=1").value
        assert driver.console.model.servers.all() == servers
        await driver.press("c")
        await driver.wait_text("its scheduled drain", "the drain of web1")
        await submit(driver)
        await driver.wait_text("recorded")

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
    (command,) = served.commands
    assert (command.kind, command.starts_wall, command.reason) == ("clear", start_wall, "test")


def plan_work(sim):
    window = {"starts_wall": NOW_WALL + 7200, "expires_wall": NOW_WALL + 9000}
    reason = "replace the power supply and both disks"
    for server in ("web1", "web3"):
        assert sim.command("drain", server, reason=reason, **window).ok
    assert sim.command("maintenance", "n000.example.org", reason=reason, **window).ok


def test_overview_counts_planned_work_as_overrides(tmp_path):
    sim = named_servers()
    plan_work(sim)

    async def scenario(driver):
        await driver.wait_text("drain of web1 at")
        terminal = Terminal(width=80, colour=False, unicode=True)
        lines = map(text_of, overview(driver.console.model, RenderContext(terminal)))
        assert "overrides   2 scheduled drains, 1 maintenance window" in lines

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)


def test_planned_work_follows_the_next_step_of_the_selected_alert(tmp_path):
    sim = named_servers(6, "192.0.2.2", "2001:db8::2", max_withdraw=0.0)
    plan_work(sim)

    async def scenario(driver):
        await driver.wait_text("dnslbctl approve")
        assert "power supply" not in driver.text.partition("dnslbctl approve")[0]

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)


def test_clear_of_a_server_names_the_drain_under_its_force(tmp_path):
    sim = named_servers()
    assert sim.command("drain", "web1", reason="disk swap", keep_others=True).ok
    assert sim.command("force-up", "web1", reason="outage", keep_others=True).ok
    sim.wait(5)

    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("web3")
        await driver.press("c")
        await driver.wait_text("this ends 2 overrides", 'drain of web1 by kim (reason "disk swap")')

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
