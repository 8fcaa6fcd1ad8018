"""Incidents on a real cluster in a real terminal: the console shows what is wrong, and one key
leads to the fix.
"""

import re
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.api.codec import from_time
from tests.dnslbctl.console.live_cluster import IPS_BY_NAME, WATCHED_MEMBER, LiveCluster
from tests.dnslbctl.console.tmux import CONSOLE_COMMAND, Tmux
from tests.dnslbctl.console.tmux_viewer import TmuxViewer, theme_environ
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.daemons import Process
from tests.system.raft.harness import RETRYABLE_ERROR_PATTERN
from tests.system.waiting import wait_for

pytestmark = pytest.mark.slow

WWW, SHOP_NAME = "www.example.org", "shop.example.org"


@pytest.fixture(scope="module")
def cluster() -> Iterator[LiveCluster]:
    require_program("tmux")
    require_program("named")
    # The path of a control socket has at most 107 bytes.
    with tempfile.TemporaryDirectory() as directory:
        live_cluster = LiveCluster(Path(directory))
        yield live_cluster
        live_cluster.close()


@pytest.fixture
def live_cluster(cluster: LiveCluster) -> LiveCluster:
    cluster.restore_health()
    return cluster


@pytest.fixture
def viewer(live_cluster: LiveCluster, request: pytest.FixtureRequest) -> Iterator[TmuxViewer]:
    """Open a new console for each test.

    A shared one could still have a dialog open, which its screen does not reliably show while it
    is being resized.
    """
    socket_path = live_cluster.cluster[WATCHED_MEMBER].socket
    tmux = Tmux(
        live_cluster.directory, *CONSOLE_COMMAND, "--socket", str(socket_path), **theme_environ()
    )
    try:
        tmux.wait_text("UNVERIFIED", "voters 3/3")
        yield TmuxViewer(tmux, request.node.name.removeprefix("test_").replace("_", "-"))
    finally:
        tmux.close()


def test_failed_endpoint_is_shown_with_explanation(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    live_cluster.web_servers.close("127.0.2.3")
    viewer.wait_for_text(
        "DEGRADED", "39/40", f"127.0.2.3 in {WWW} failed and was withdrawn", "11 of 12"
    )
    viewer.press_and_wait_for_text("w", f"dnslbctl why {WWW}", "127.0.2.3")


def test_agent_reporting_all_down_is_shown_with_repair_steps(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    live_cluster.web_servers.ignored_marker = b"X-Member: m3\r\n"
    viewer.wait_for_text("ACTION REQUIRED", "m3 reports all endpoints down", "the host of agent m3")
    viewer.press_and_wait_for_text(
        "x",
        "on m3 (localhost): test an endpoint that other agents report as up",
        "> dnslbctl probe",
    )


def test_mass_outage_is_shown_with_held_changes(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    live_cluster.cluster.wait(lambda: live_cluster.recent_withdrawal_count() == 0)
    live_cluster.web_servers.close(
        *(a for addresses in IPS_BY_NAME.values() for a in addresses[: len(addresses) * 2 // 3])
    )
    viewer.wait_for_text(
        "ACTION REQUIRED",
        "15/40",
        "CRITICAL",
        "25 of 40 servers are failing",
        "withdrawals",
    )
    viewer.tmux.wait_text("x Review")
    viewer.press_and_wait_for_text("x", "choose the action")


def test_external_record_edit_is_shown(live_cluster: LiveCluster, viewer: TmuxViewer) -> None:
    live_cluster.replace_records(WWW, "127.0.2.1", "192.0.2.66")
    live_cluster.cluster.wait(lambda: live_cluster.published_ips(WWW) == IPS_BY_NAME[WWW])
    viewer.wait_for_text(f"{WWW} A was changed outside dnslb")
    viewer.press_and_wait_for_text("4", WWW, "-1 +11 addresses")


def test_killed_leader_is_shown_with_repair_steps(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    leader_id = live_cluster.kill_leader()
    viewer.wait_for_text(
        "ACTION REQUIRED", "voters 2/3", "1 down", "is not responding to the leader"
    )
    viewer.press_and_wait_for_text(
        "x", f"on {leader_id} (localhost): start it", "> systemctl start dnslb"
    )
    viewer.tmux.send_keys("Enter")
    viewer.press_and_wait_for_text("3", "✗ unreachable", "failure tolerance 0")


def test_lost_quorum_is_shown_with_repair_steps(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    live_cluster.kill_members("m1", "m3")
    viewer.wait_for_text("NO LEADER", "no quorum", "DNS is not being updated", "as of")
    viewer.tmux.wait_text("m2 cannot find a leader")
    viewer.press_and_wait_for_text("x", *(f"on {m} (localhost): start it" for m in ("m1", "m3")))
    viewer.tmux.send_keys("Enter")
    viewer.press_and_wait_for_text("3", "✗ unreachable", "m1", "m3")


def test_dns_server_outage_is_shown_with_repair_steps(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    live_cluster.named.stop()
    live_cluster.web_servers.close("127.0.4.4")
    viewer.wait_for_text("CRITICAL", "DNS updates are not possible")
    viewer.press_and_wait_for_text("x", ": start BIND", "> systemctl start named")


def try_add_voter(tmux: Tmux, address: str) -> str:
    """Fill in and submit the form, and return the refusal if there is one."""
    tmux.wait_text("Add voter")
    tmux.type_text("m4")
    tmux.send_keys("Tab")
    tmux.type_text(address)
    tmux.wait_text(f"add-voter m4 {address}")
    tmux.send_keys("Tab", "Tab", "Enter")
    screen = tmux.wait_until(lambda screen: "m4 is now a voter" in screen or " ✗ " in screen)
    return "" if "m4 is now a voter" in screen else " ".join(re.split(r"[\s│┃]+", screen))


def test_a_fourth_member_is_added(live_cluster: LiveCluster, viewer: TmuxViewer) -> None:
    live_cluster.cluster.start("m4")
    live_cluster.cluster.wait_ready("m4")
    viewer.press_and_wait_for_text("a", "Add voter", "voters 3 → 4, quorum 2 → 3")
    while (
        refusal := try_add_voter(viewer.tmux, live_cluster.cluster["m4"].address)
    ) and RETRYABLE_ERROR_PATTERN.search(refusal):
        viewer.close_overlay()
        viewer.tmux.send_keys("a")
    viewer.wait_for_text("m4 is now a voter")
    viewer.tmux.send_keys("Enter")
    viewer.press_and_wait_for_text("3", "voters 4/4", "m4")


def test_endpoint_is_found_by_filter(viewer: TmuxViewer) -> None:
    viewer.tmux.send_keys("2", "/")
    viewer.tmux.type_text("127.0.4.7")
    viewer.tmux.send_keys("Enter")
    viewer.wait_for_text("127.0.4.7 ", "filter: 127.0.4.7")


def test_pause_is_shown_as_reason_for_unpublished_change(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    args = ("pause", "--reason", "move of the data centre", "--for", "1h")
    assert live_cluster.cluster.ctl(WATCHED_MEMBER, *args).returncode == 0
    live_cluster.web_servers.close("127.0.2.5")
    viewer.wait_for_text("PAUSED", "move of the data centre", "resume.", "127.0.2.5")
    viewer.press_and_wait_for_text("p", "Resume DNS updates", "-127.0.2.5")


def test_a_server_is_drained_and_the_drain_extended(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    viewer.tmux.send_keys("2", "/")
    viewer.tmux.type_text("127.0.5.2")
    viewer.tmux.send_keys("Enter", "Down")
    viewer.press_and_wait_for_text(
        "d", "Drain", "healthy endpoints drop from 6 to 5", "enter a reason"
    )
    viewer.tmux.type_text("disk swap")
    viewer.tmux.wait_text("'disk swap' --for 2h")
    viewer.tmux.send_keys("Tab", "Tab", "Tab", "Tab", "Enter")
    viewer.wait_for_text("drained", "Close")
    viewer.tmux.send_keys("Enter")
    viewer.wait_for_text("‖ drained", "out")
    viewer.press_and_wait_for_text("d", "Drained", "disk swap", "extend the drain")
    viewer.tmux.send_keys("Right", "Right")
    viewer.tmux.wait_text("'disk swap' --for 2h")
    viewer.tmux.send_keys("Tab")
    viewer.tmux.type_text("4h")
    viewer.tmux.wait_text("'disk swap' --for 4h")
    viewer.tmux.send_keys("Tab", "Tab", "Tab", "Enter")
    viewer.wait_for_text("is drained until", "Close")
    (override,) = live_cluster.cluster.ctl_json(WATCHED_MEMBER, "overrides")
    assert from_time(override["expires_at"]) - time.time() > 3 * 3600


def test_form_keeps_input_when_terminal_is_resized(viewer: TmuxViewer) -> None:
    viewer.press_and_wait_for_text("p", "Pause DNS updates")
    viewer.tmux.type_text("disk swap")
    viewer.resize(60, 15)
    viewer.tmux.wait_text("disk swap")
    viewer.wait_for_text("disk swap", "--for 30m")


def test_remote_console_shows_loss_of_a_member(
    live_cluster: LiveCluster, viewer: TmuxViewer
) -> None:
    argv = (*CONSOLE_COMMAND, "--leader", live_cluster.cluster.multi_address("m1", "m2", "m3"))
    remote_console = Tmux(live_cluster.directory, *argv, **theme_environ())
    try:
        remote_console.wait_text("UNVERIFIED", "voters 3/3")
        live_cluster.kill_members("m1")
        TmuxViewer(remote_console, "a-member-from-elsewhere").wait_for_text("voters 2/3", "1 down")
        remote_console.send_keys("q")
        remote_console.wait_text("left with 0")
    finally:
        remote_console.close()


def test_monochrome_ascii_terminal_shows_failed_endpoint(live_cluster: LiveCluster) -> None:
    """Neither colours nor signs beyond ASCII."""
    live_cluster.web_servers.close("127.0.3.5")
    argv = (*CONSOLE_COMMAND, "--socket", str(live_cluster.cluster[WATCHED_MEMBER].socket))
    ascii_console = Tmux(live_cluster.directory, *argv, TERM="vt100", NO_COLOR="1", DNSLB_ASCII="1")
    try:
        TmuxViewer(ascii_console, "a-poor-terminal").wait_for_text(
            "[DEGRADED]", "39/40", "127.0.3.5", "api.example.org"
        )
        assert ascii_console.screen.isascii()
    finally:
        ascii_console.close()


@pytest.mark.smoke
def test_the_demo_is_watched_in_the_console(tmp_path: Path) -> None:
    require_program("tmux")
    output_path = tmp_path / "told"
    with output_path.open("wb") as output_file:
        demo_process = Process(
            "demo", "--duration", str(2 * WAIT_TIMEOUT_S), stdout=output_file, stderr=output_file
        )
    try:
        wait_for(tuple, lambda: "Press Ctrl-C to stop" in output_path.read_text())
        _, hint_line, command, _, web_command, *_ = output_path.read_text().splitlines()
        assert web_command == f"{command} web"
        assert hint_line == "To watch it in the console, run in another terminal:"
        console = Tmux(tmp_path, *CONSOLE_COMMAND, *command.split()[1:], **theme_environ())
        try:
            # The demo's failures last only seconds, so a slow machine could miss them.
            TmuxViewer(console, "demo").wait_for_text("www.demo.test", "voters 3/3")
        finally:
            console.close()
    finally:
        demo_process.terminate()
        assert demo_process.wait() == 0
