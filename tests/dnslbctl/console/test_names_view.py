"""The console's list of names, its search, and the rows that join two checks, at 80 x 24."""

from dataclasses import replace

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import LogEntry
from dnslbctl.client import Client
from dnslbctl.state.server_index import ServerKey
from tests.decide.controller_sim import ControllerSim, settings
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import MACHINES, labelled_names, named_servers, serving
from tests.doubles.operations import NOW_WALL, ep, make_alert, make_lb_view, make_status

pytestmark = pytest.mark.slow

WWW = "www.example.org"


@pytest.fixture
def served(tmp_path):
    with serving(labelled_names(40), tmp_path / "s") as controller:
        yield controller


def test_b_cycles_through_servers_names_and_endpoints(served):
    monitor = served.sim.status.monitors.monitors[0]
    served.daemon.certificate_expiries[monitor] = NOW_WALL + 62.5 * 86_400

    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("40 of 40", "b Names")
        await driver.press("b")
        await driver.wait_text("n012.example.org  ✓ healthy   web1 web2 web3  62d", "b Endpoints")
        assert "labels  customer=[b]Müller[/],tier=gold" in driver.text
        served.sim.command("drain", "web3", lb="n030.example.org")
        served.sim.wait(5)
        served.daemon.fake_ops.set_status(served.sim.status)
        await driver.wait_text("n030.example.org  ✓ healthy   web1 web2       62d    web3: drained")
        rows = Client(str(served.daemon.path), 10.0).get("/names?sort=name").value
        assert driver.console.model.names.all() == rows
        await driver.press("b")
        await driver.wait_text("▾ n030.example.org", "b Servers")
        await driver.press("b")
        await driver.wait_text("39 of 40")

    run_console(served.daemon.path, scenario)


def test_names_are_filtered_by_label_and_marked_with_their_endpoints(served):
    async def scenario(driver):
        await driver.press("b", "slash")
        await driver.write("customer=c17")
        await driver.press("enter", "space")
        assert driver.console.lists.active_rows.keys == ["n017.example.org"]
        await driver.wait_text("6 marked")
        await driver.press("f")
        await driver.wait_text("choose the state")

    run_console(served.daemon.path, scenario)


@pytest.mark.parametrize("keys", [("b",), ("b", "b", "k")], ids=["names", "heading"])
def test_force_on_a_name_preselects_no_state(served, keys):
    async def scenario(driver):
        await driver.press(*keys, "f")
        await driver.wait_text("Force endpoints", "choose the state")

    run_console(served.daemon.path, scenario)


@pytest.mark.parametrize(
    ("query", "description", "key"),
    [
        ("n037", "name, healthy", "n037.example.org"),
        ("müller", "name, healthy", "n000.example.org"),
        ("web2", "server, up", ServerKey("web2")),
        ("2001:db8::3", "server, up", ServerKey("web3")),
    ],
)
def test_palette_goes_to_a_name_or_a_server(served, query, description, key):
    async def scenario(driver):
        await driver.press("colon")
        await driver.write(query)
        await driver.wait_text(description)
        await driver.press("enter")
        await driver.wait_until(lambda: driver.console.lists.active_rows.key == key)

    run_console(served.daemon.path, scenario)


def test_health_event_names_its_website(served):
    entry = LogEntry(NOW_WALL, "verdict", "web1: health check failed", {"lb": "n007.example.org"})
    served.daemon.emit_event_soon(entry)

    async def scenario(driver):
        await driver.press("5")
        await driver.wait_text("n007.example.org: web1: health check failed")

    run_console(served.daemon.path, scenario)


def test_troubleshooting_page_runs_the_probe(tmp_path):
    sim = named_servers(1, *(address for pair in MACHINES.values() for address in pair))

    async def scenario(driver):
        await driver.press("x")
        await driver.wait_text("dnslbctl probe", "x runs it")
        assert served.daemon.checked_monitors == []
        await driver.press("x")
        await driver.wait_text("Probe from", "failed  tcp://192.0.2.1:80")
        assert [monitor.host for monitor in served.daemon.checked_monitors] == ["192.0.2.1"]
        await driver.press("escape", "k")
        assert "x runs it" not in driver.text

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)


def test_troubleshooting_explains_the_name_in_which_the_server_fails(daemon):
    up, down = ep("http://192.0.2.1:80/"), ep("http://192.0.2.1:80/shop", "down")
    alert = make_alert("critical", "outage", "192.0.2.1")
    lbs = make_lb_view("blog.example.org", up), make_lb_view(WWW, down, state="down")
    daemon.fake_ops.set_status(make_status(*lbs, attention=(alert,)))

    async def scenario(driver):
        await driver.press("x")
        await driver.wait_text(f"dnslbctl why {WWW}")

    run_console(daemon.path, scenario)


def test_port_check_and_website_check_share_a_row_until_they_differ(daemon):
    port, website = ep("tcp://192.0.2.1:80"), ep("http://192.0.2.1:80/")
    status = make_status(make_lb_view(WWW, port, website, ep("tcp://192.0.2.2:80")))
    daemon.fake_ops.set_status(status)

    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("2/2 up")
        rows = driver.console.lists.active_rows
        assert rows.keys == [WWW, (WWW, "192.0.2.1"), (WWW, "tcp://192.0.2.2:80")]
        failed = ep("http://192.0.2.1:80/", "down")
        view = make_lb_view(WWW, port, failed, ep("tcp://192.0.2.2:80"))
        daemon.fake_ops.set_status(replace(status, loadbalancers={WWW: view}))
        await driver.wait_until(lambda: len(rows.keys) == 4)
        assert rows.keys[1] == (WWW, "http://192.0.2.1:80/")

    run_console(daemon.path, scenario)


def test_commands_on_a_shared_row_cover_both_checks(tmp_path):
    urls = (f"{scheme}://192.0.2.{n}:80" for n in (1, 2) for scheme in ("tcp", "http"))
    monitors = map(Monitor.from_url, urls)
    lb = LoadBalancer(WWW, tuple(EndpointSpec(monitor, monitor.host) for monitor in monitors))
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(70)

    async def scenario(driver):
        await driver.press("2", "d")
        await driver.write("disk swap")
        await submit(driver)
        await driver.wait_text("recorded")
        (command,) = served.commands
        assert (command.subjects, command.lb) == (("192.0.2.1",), WWW)
        sim.command("drain", *command.subjects, lb=WWW)
        served.daemon.fake_ops.set_status(sim.status)
        await driver.press("escape")
        await driver.wait_text("drained")
        assert len(driver.console.lists.active_rows.keys) == 3
        await driver.press("d")
        await driver.wait_text("extend the drain")

    with serving(sim, tmp_path / "s") as served:
        run_console(served.daemon.path, scenario)
