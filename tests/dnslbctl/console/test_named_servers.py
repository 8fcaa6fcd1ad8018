"""The console shows a named server once, and its forms never act on half of it by default."""

import pytest

from dnslb.model.votes.health import PRESUMED_DOWN
from dnslbctl.client import Client
from tests.decide.websites import WEB1, WEB2, WEB3, healthy_websites
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import MACHINES, named_servers, serving

pytestmark = pytest.mark.slow
FIRST_NAME = "n000.example.org"


@pytest.fixture
def served(tmp_path):
    with serving(named_servers(2, *MACHINES["web2"]), tmp_path / "s") as controller:
        yield controller


def test_rows_and_counts_follow_the_machines(served):
    async def scenario(driver):
        await driver.wait_text("3 total, 1 down (web2)", "2/3")
        await driver.press("2")
        await driver.wait_text(", ".join(MACHINES["web2"]))
        served.sim.vote_all({MACHINES["web2"][0]: "up"})
        served.sim.wait(20)
        served.daemon.fake_ops.set_status(served.sim.status)
        await driver.wait_text("partly down", "IPv6 only")
        servers = Client(str(served.daemon.path), 10.0).get("/servers?group=1&sort=name").value
        await driver.wait_until(lambda: driver.console.model.servers.all() == servers)

    run_console(served.daemon.path, scenario)


@pytest.mark.parametrize(
    ("keys", "lb"),
    [(["2"], None), (["b", "b"], FIRST_NAME), (["b", "b", "space", "space"], FIRST_NAME)],
    ids=["server", "endpoint", "marked-endpoints"],
)
def test_drain_is_one_command_with_the_name(served, keys, lb):
    async def scenario(driver):
        await driver.press(*keys, "d")
        await driver.write("disk swap")
        await driver.wait_text("drain web2")
        await submit(driver)
        await driver.wait_text("web2: clients may still use it")

    run_console(served.daemon.path, scenario)
    assert [(c.kind, c.subjects, c.lb) for c in served.commands] == [("drain", ("web2",), lb)]


def test_error_of_a_failed_check_is_visible_in_each_row_at_80_columns(tmp_path):
    sim = healthy_websites(3)
    sim.break_websites([0, 1], WEB1, PRESUMED_DOWN)
    sim.break_websites([2], WEB1)
    sim.break_websites([0], WEB2)
    sim.break_websites([1], WEB3[1:])

    async def scenario(driver):
        await driver.press("2")
        rows = [row for row in driver.rows() if " of 3  " in row]
        assert ["HTTP 502" in row for row in rows] == [True] * 3, driver.text

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
