"""The console on a real three-member cluster: membership commands, member failures, the choice of
the watched member, and a long session in tmux.
"""

import asyncio
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import dns.rdatatype
import dns.zone
import pytest
from textual.widgets import Button, Input

from dnslbctl import client as control_api
from dnslbctl.client import Client, RemoteClient
from dnslbctl.console.connection import DaemonConnection
from dnslbctl.tls import Credentials
from tests.dnslbctl.console.actions import reset_view, select_endpoint, submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console_async
from tests.dnslbctl.console.tmux import CONSOLE_COMMAND, Tmux
from tests.programs import require_program
from tests.system.harness import ZONE
from tests.system.raft.certificates import make_pki, run_pki
from tests.system.raft.harness import Cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three daemons, of which only m1 is a cluster member so far."""
    zone_dir = tmp_path / "zones"
    zone_dir.mkdir()
    (zone_dir / "example.org.zone").write_text(ZONE)
    provider_toml = f'provider = "file"\nfile-dir = "{zone_dir}"\nfile-shared = true\n'
    new_cluster = Cluster(
        tmp_path,
        provider_toml=provider_toml,
        endpoints=3,
        lb='up-after = 0.2\nmax-withdraw = "30%"',
    )
    yield new_cluster
    new_cluster.close()


def bootstrap_cluster(cluster: Cluster) -> None:
    cluster.start("m1", "-raft-bootstrap")
    cluster.start("m2")
    cluster.start("m3")
    cluster.wait_ready("m1", "m2", "m3")
    cluster.leader()


def published_octets(cluster: Cluster) -> set[str]:
    """Return the last octets of www's addresses in the zone file."""
    path = cluster.directory / "zones" / "example.org.zone"
    zone = dns.zone.from_file(str(path), origin="example.org.", relativize=False)
    rdataset = zone.get_rdataset("www.example.org.", dns.rdatatype.A)
    return {r.to_text().rpartition(".")[2] for r in rdataset} if rdataset else set()


async def run_in_thread(function: Callable[[], object]) -> None:
    await asyncio.get_running_loop().run_in_executor(None, function)


def configuration_index(cluster: Cluster) -> str:
    return str(cluster.ctl_json("m1", "raft", "get_configuration")["index"])


async def wait_for_form_config_index(driver: ConsoleDriver, cluster: Cluster) -> None:
    """Wait until the form has the index of the active configuration."""
    config_index = configuration_index(cluster)
    await driver.wait_until(
        lambda: driver.form.query_one("#previous_index", Input).value == config_index
    )


async def submit_and_expect(driver: ConsoleDriver, *texts: str) -> None:
    await submit(driver)
    await driver.wait_text(*texts, "Close")
    await driver.press("enter")
    assert driver.form_count == 0


async def fill_add_member_form(
    driver: ConsoleDriver, cluster: Cluster, key: str, name: str
) -> None:
    await driver.press(key)
    await driver.write(name)
    await driver.press("tab")
    await driver.write(cluster[name].address)
    await wait_for_form_config_index(driver, cluster)


def member_roles(driver: ConsoleDriver) -> dict[str, tuple[str, str]]:
    return {m["id"]: (m["role"], m["suffrage"]) for m in driver.console.model.members}


def leader_id(driver: ConsoleDriver) -> str | None:
    leader_info = driver.console.model.status["leader"]
    return leader_info["id"] if leader_info else None


LEADER, FOLLOWER, NONVOTER = ("leader", "voter"), ("follower", "voter"), ("follower", "nonvoter")


async def change_members(driver: ConsoleDriver, cluster: Cluster) -> None:
    await driver.wait_text("leader m1 (here)", "voters 1/1")
    await fill_add_member_form(driver, cluster, "a", "m2")
    await driver.wait_text("voters 1 → 2, quorum 1 → 2")
    await submit_and_expect(driver, "m2 is now a voter")
    await fill_add_member_form(driver, cluster, "n", "m3")
    await submit_and_expect(driver, "m3 is now a non-voter")
    await driver.wait_until(
        lambda: member_roles(driver) == {"m1": LEADER, "m2": FOLLOWER, "m3": NONVOTER}
    )
    await driver.press("a")
    assert driver.form.values()["id"] == "m3", "the non-voter that is there is proposed"
    await wait_for_form_config_index(driver, cluster)
    await submit_and_expect(driver, "m3 is now a voter")
    await driver.press("3", "g", "down", "t")
    await driver.wait_text(f"leadership-transfer-to-server m2 {cluster['m2'].address}")
    await submit_and_expect(driver, "m2 is now the leader (term")
    await driver.wait_text("leader m2")
    await driver.wait_until(
        lambda: member_roles(driver) == {"m1": FOLLOWER, "m2": LEADER, "m3": FOLLOWER}
    )
    await driver.press("g", "t", "left", "left", "right", "right")
    await driver.press("escape", "1", "t")
    await driver.wait_text("m2 steps down, and", "becomes the leader")
    await submit_and_expect(driver, "is now the leader (term")
    # A form that opens during the election is blocked, and has its focus on Cancel.
    await driver.wait_until(
        lambda: member_roles(driver)["m2"] == FOLLOWER and leader_id(driver) in ("m1", "m3")
    )
    await driver.press("3", "g", "down", "m")
    await wait_for_form_config_index(driver, cluster)
    await driver.write("y")
    await submit_and_expect(driver, "m2 was demoted to non-voter")
    await driver.press("r")
    await wait_for_form_config_index(driver, cluster)
    await driver.write("y")
    await submit_and_expect(driver, "m2 was removed from the cluster")
    await driver.wait_until(lambda: "m2" not in member_roles(driver))
    await driver.console.commands.action_snapshot()
    await driver.settle()
    await submit_and_expect(driver, "snapshot written")


# Each order of membership is also given to a double, and two of them to a cluster in tmux.
@pytest.mark.long
def test_members_are_added_removed_and_leadership_is_transferred(cluster: Cluster) -> None:
    bootstrap_cluster(cluster)

    async def scenario(driver: ConsoleDriver) -> None:
        await change_members(driver, cluster)

    asyncio.run(
        run_console_async(DaemonConnection([Client(str(cluster["m1"].socket), 10.0)]), scenario)
    )


async def run_commands_at_follower(driver: ConsoleDriver, cluster: Cluster) -> None:
    """View and decide the leader's held change at a follower."""
    await driver.wait_text("leader m1", "voters 3/3")
    assert not driver.console.model.members[0]["self"]
    await driver.wait_until(
        lambda: [m["reached"] for m in driver.console.model.members] == [True] * 3
    )
    cluster.endpoints[0].down()
    cluster.endpoints[1].down()
    await driver.press("1")
    await driver.wait_text("ACTION REQUIRED", "Changes (1 held)", "✗ CRITICAL")
    await driver.press("g", "x", "right")
    await driver.wait_text("Review a held change", "www.example.org A", "dnslbctl approve")
    await driver.press("tab")
    await driver.write("y")
    await submit(driver)
    await driver.wait_text("Close")
    await reset_view(driver)
    lb_summary = driver.console.model.lbs["www.example.org"].head
    await driver.wait_until(
        lambda: lb_summary["published"] == ["192.0.2.3"] or _published_count(driver) == 1
    )
    for endpoint in cluster.endpoints[:2]:
        endpoint.up()
    await driver.wait_text("UNVERIFIED")
    await select_endpoint(driver, "192.0.2.3")
    await driver.press("d")
    await driver.write("disk swap")
    # The reply may show the address still in DNS: a machine that stalled withdraws later.
    await submit_and_expect(driver, "drained")
    await run_in_thread(lambda: cluster.wait(lambda: published_octets(cluster) == {"1", "2"}))
    await driver.press("w")
    await driver.wait_text("Drained by root until", '(reason "disk swap")')
    await driver.press("escape", "c")
    await submit_and_expect(driver)
    await run_in_thread(lambda: cluster.wait(lambda: published_octets(cluster) == {"1", "2", "3"}))
    await reset_view(driver)
    await driver.press("p")
    await driver.write("move")
    await submit(driver)
    await driver.wait_text("Close")
    await driver.press("enter")
    await driver.wait_text("PAUSED: ALL DNS UPDATES by root")
    await driver.press("p")
    await submit(driver)
    await driver.wait_text("Close")
    await driver.press("enter")
    await driver.wait_text("UNVERIFIED")


def _published_count(driver: ConsoleDriver) -> int:
    return len(driver.console.model.lbs["www.example.org"].head["published"] or ())


async def pause_member(driver: ConsoleDriver, cluster: Cluster) -> None:
    """Pause the watched member, so that its socket exists but sends nothing."""
    cluster.send_signal("m2", signal.SIGSTOP)
    try:
        # Not in one piece on the screen where the path of its socket is long.
        await driver.wait_until(lambda: "has not responded" in " ".join(driver.text.split()))
        await driver.wait_text("STALE")
        await driver.press("p")
        await driver.wait_text("commands are disabled: no connection")
        assert driver.form_count == 0
    finally:
        cluster.send_signal("m2", signal.SIGCONT)
    await driver.wait_until(lambda: not driver.console.feed.offline)
    await driver.wait_text("UNVERIFIED", "voters 3/3")


async def stop_members(driver: ConsoleDriver, cluster: Cluster) -> None:
    """Kill the leader and another member; the survivor reports that, and accepts no commands."""
    await run_in_thread(lambda: cluster.stop("m1", signal.SIGKILL))
    await driver.wait_until(lambda: "leader m2" in driver.text or "leader m3" in driver.text)
    await driver.wait_text("voters 2/3", "failure tolerance 0")
    await driver.press("3")
    await driver.wait_text("✗ unreachable")
    await run_in_thread(lambda: cluster.stop("m3", signal.SIGKILL))
    await driver.wait_text("NO LEADER", "DNS is not being updated")
    await driver.wait_text("voters 1/3, no quorum")
    await driver.press("2", "g", "down", "d")
    await driver.write("too late")
    await driver.wait_text("✗ there is no leader", "input")
    assert driver.form.query_one("#do", Button).disabled
    await reset_view(driver)
    cluster.start("m3")
    await driver.wait_text("leader m", "voters 2/3")


@pytest.mark.slow
def test_console_on_follower_runs_commands_and_survives_leader_loss(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_api, "QUIET_S", 10.0)
    cluster.bootstrap()
    cluster.leader()

    async def scenario(driver: ConsoleDriver) -> None:
        await run_commands_at_follower(driver, cluster)
        await pause_member(driver, cluster)
        await stop_members(driver, cluster)

    connection = DaemonConnection([Client(str(cluster["m2"].socket), 10.0)])
    asyncio.run(run_console_async(connection, scenario, size=(100, 30)))


@pytest.mark.long
def test_remote_console_fails_over_to_next_member(tmp_path: Path, cluster: Cluster) -> None:
    cluster.cert_paths_by_member = make_pki(tmp_path / "pki", "m1", "m2", "m3")
    run_pki("issue", "eve", "-role", "operator", "-dir", str(tmp_path / "pki"))
    file_names = ("ca.crt", "eve.crt", "eve.key")
    credentials = Credentials(*(str(tmp_path / "pki" / name) for name in file_names))
    cluster.bootstrap()
    cluster.leader()
    clients = [RemoteClient(s.address, 5.0, credentials) for s in cluster.hosts_by_name.values()]
    connection = DaemonConnection(clients)

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("leader m1 (here)")
        await driver.press("2", "g", "down", "d")
        await driver.write("disk swap")
        await run_in_thread(lambda: cluster.stop("m1", signal.SIGKILL))
        await driver.wait_until(lambda: driver.console.model.status["instance_id"] != "m1")
        await driver.wait_until(lambda: leader_id(driver) in ("m2", "m3"))
        await driver.wait_text("healthy endpoints drop from 3 to 2")
        await submit_and_expect(driver, "drained")
        assert driver.console.model.overrides[0]["by"] == "eve"

    asyncio.run(run_console_async(connection, scenario))


@pytest.fixture
def tmux(tmp_path: Path, cluster: Cluster) -> Iterator[Tmux]:
    require_program("tmux")
    bootstrap_cluster(cluster)
    cluster.raft("m1", "add_voter", "m2", cluster["m2"].address, "0")
    session = Tmux(tmp_path, *CONSOLE_COMMAND, "--socket", str(cluster["m1"].socket))
    yield session
    session.close()


@pytest.mark.long
def test_console_in_tmux_handles_sequence_of_incidents(tmux: Tmux, cluster: Cluster) -> None:
    """It runs in sequence the incidents that test_incidents.py tests separately."""
    tmux.wait_text("UNVERIFIED", "leader m1 (here)", "voters 2/2", "no alerts")
    cluster.wait(lambda: published_octets(cluster) == {"1", "2", "3"})

    tmux.send_keys("a")
    tmux.type_text("m3")
    tmux.send_keys("Tab")
    tmux.type_text(cluster["m3"].address)
    tmux.wait_text("voters 2 → 3, quorum 2 → 2", f"add-voter m3 {cluster['m3'].address}")
    tmux.send_keys("Tab", "Tab", "Enter")
    tmux.wait_text("m3 is now a voter")
    tmux.send_keys("Enter", "3")
    tmux.wait_text("voters 3/3", "3 of 3 voters up; quorum 2, failure tolerance 1")
    tmux.send_keys("G", "t")
    tmux.wait_text("Transfer leadership", "m1 steps down, and m3 becomes the leader")
    tmux.send_keys("Enter", "Enter")
    tmux.wait_text("m3 is now the leader (term")
    tmux.send_keys("Enter", "2")
    tmux.wait_text("leader m3", "www.example.org", "192.0.2.1", "✓ up", "✓ 3/3 up")

    cluster.endpoints[2].down()
    tmux.wait_text("▲ 2/3 up", "✗ down")
    cluster.wait(lambda: published_octets(cluster) == {"1", "2"})
    cluster.endpoints[2].up()
    # While agents disagree on the third endpoint, it stands above the others.
    tmux.wait_until(
        lambda screen: "✓ 3/3 up" in screen and screen.find("192.0.2.1") < screen.find("192.0.2.3")
    )

    tmux.send_keys("g")
    tmux.wait_until(lambda screen: ">   192.0.2.1 " in screen)
    tmux.send_keys("d")
    tmux.wait_text("Drain", "healthy endpoints drop from 3 to 2", "enter a reason")
    tmux.type_text("disk swap")
    tmux.wait_text("--reason 'disk swap' --for 2h")
    tmux.send_keys("Down", "Down", "Down", "Down", "Enter")
    tmux.wait_text("drained", "Close")
    cluster.wait(lambda: published_octets(cluster) == {"2", "3"})
    tmux.send_keys("Enter")
    tmux.wait_text("‖ drained", "out")
    (override,) = cluster.ctl_json("m2", "overrides")
    assert (override["kind"], override["reason"]) == ("drain", "disk swap")

    tmux.resize(200, 60)
    tmux.wait_text("1 Now", "2 Endpoints", "3 Members", "4 Changes", "5 Events", "✓ applied")
    tmux.resize(80, 24)
    tmux.wait_until(lambda screen: "5 Events ─" not in screen)
    check_reconnect(tmux, cluster)
    tmux.send_keys("q")
    assert "left with 0" in tmux.wait_text("left with")


def check_reconnect(tmux: Tmux, cluster: Cluster) -> None:
    """Kill the watched member, and restart it."""
    # A cursor that has not been moved follows the first row, which changes during the restart.
    tmux.send_keys("Down")
    tmux.wait_text(">   192.0.2.2 ")
    tmux.send_keys("Up")
    tmux.wait_text(">   192.0.2.1 ")
    cluster.stop("m1")
    tmux.wait_text("STALE", "NO CONNECTION", "‖ drained")
    tmux.send_keys("d")
    tmux.wait_text("commands are disabled: no connection")
    cluster.start("m1")
    tmux.wait_until(lambda screen: "NO CONNECTION" not in screen and "STALE" not in screen)
    tmux.wait_text("UNVERIFIED")
    tmux.send_keys("d")
    tmux.wait_text("clear the drain", "choose the action")
    tmux.send_keys("Right")
    tmux.wait_text("health checks apply again")
    tmux.send_keys("Enter", "Enter")
    tmux.wait_text("Close")
    cluster.wait(lambda: published_octets(cluster) == {"1", "2", "3"})
    tmux.send_keys("Enter")
    tmux.wait_until(lambda screen: "Close" not in screen)
