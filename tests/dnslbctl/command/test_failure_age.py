"""`status` and the console give a failed server the age that `servers` shows."""

from dataclasses import replace

import pytest

from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import serving
from tests.doubles.operations import NOW_WALL

A, B = "192.0.2.1", "192.0.2.2"


def one_website_fails(server_names=()):
    """Return a controller that has kept B in a paused name for 5 minutes since it failed there."""
    lbs = [
        make_balancer(f"n{port}.example.org", f"tcp://{A}:{port}", f"tcp://{B}:{port}")
        for port in (80, 81)
    ]
    lbs = [replace(lb, server_names=server_names) for lb in lbs]
    now = ControllerSim(settings()).now
    sim = ControllerSim(settings(*lbs), now=now.advanced_by(NOW_WALL - now.wall - 445)).start()
    sim.vote_all("up")
    sim.wait(70)
    assert sim.command("pause", "n80.example.org").ok
    sim.vote_all({f"tcp://{B}:80": "down"})
    sim.wait(300)
    return sim


def server_fails_later(server_names=()):
    sim = one_website_fails(server_names)
    sim.vote_all({B: "down"})
    sim.wait(75)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("server_names", [(), ((A, "web1"), (B, "web2"))])
def test_status_counts_from_the_failure_of_the_whole_server(tmp_path, cli, server_names):
    with serving(server_fails_later(server_names), tmp_path / "s") as served:
        socket = ("--socket", str(served.daemon.path))
        (row,) = [line for line in cli.ctl("servers", *socket)[1].splitlines() if " down " in line]
        age = cli.ctl("status", *socket)[1].partition("has been down for ")[2].split()[0]
    assert age.startswith("1m")
    assert age in row.split()


def test_server_with_a_working_website_is_not_called_down(tmp_path, cli):
    with serving(one_website_fails(), tmp_path / "s") as served:
        text = cli.ctl("status", "--socket", str(served.daemon.path))[1]
    assert f"{B} has been failing for " in text


@pytest.mark.slow
def test_banner_counts_from_the_failure_of_the_whole_server(tmp_path):
    async def scenario(driver):
        await driver.wait_text(f"{B} has been down for 75s but is")

    with serving(server_fails_later(), tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
