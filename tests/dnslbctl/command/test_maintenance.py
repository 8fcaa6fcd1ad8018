"""`dnslbctl maintenance`, and the views of its windows, with the status of a real controller."""

import json

import pytest

from dnslb.api.codec import from_time, to_time
from dnslb.control.command_preview import build_preview
from dnslb.decide.events_and_actions import StateLoaded
from dnslb.model.operator_commands import Command
from dnslb.model.state.stored_state import update_rows
from dnslb.model.windows import Window
from dnslbctl.client import Client, Refused
from dnslbctl.render.headline import headline
from dnslbctl.render.overrides import overrides_page
from dnslbctl.text.output import Terminal
from tests.dnslbctl.shared_servers import labelled_names, serving
from tests.doubles.forecasts import forecast_in

pytestmark = pytest.mark.slow

NAME, OTHER = "n001.example.org", "n002.example.org"
NEW_WINDOW = ("--reason", "upgrade", "--for", "2h")


@pytest.fixture
def served(tmp_path, monkeypatch, cli):
    with serving(labelled_names(4), tmp_path / "s") as controller:
        monkeypatch.setenv("DNSLB_SOCKET", str(controller.daemon.path))
        yield controller


def add_window(served, *subjects: str, lead_s: float = 0) -> None:
    start_wall = served.sim.now.wall + lead_s
    fields = {"starts_wall": start_wall, "expires_wall": start_wall + 7200}
    assert served.sim.command("maintenance", *subjects, reason="upgrade", **fields).ok


def get(served, path: str):
    served.daemon.fake_ops.set_status(served.sim.status)
    return Client(str(served.daemon.path), 10.0).get(path).value


def fail_everything(served) -> None:
    served.sim.vote_all("down")
    served.sim.wait(5)


def test_names_labels_and_times_are_sent_in_one_command(served, cli):
    at = "2099-01-01T23:00:00Z"
    assert cli.ctl("maintenance", NAME, OTHER, *NEW_WINDOW, "--at", at)[0] == 0
    labels = ("--label", "tier=gold", "--label", "customer=c2")
    assert cli.ctl("maintenance", *labels, "--end")[0] == 0
    start, end = served.commands
    assert (start.kind, start.subjects, start.reason) == ("maintenance", (NAME, OTHER), "upgrade")
    assert (start.starts_wall, start.expires_wall) == (from_time(at), from_time(at) + 7200)
    assert (end.kind, end.subjects) == ("end-maintenance", ("label:tier=gold,customer=c2",))


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (NEW_WINDOW, "requires a name or --label"),
        ((NAME, "", "--end"), "requires a name or --label"),
        ((NAME, "--label", "tier=gold", "--end"), "either names or --label"),
        (("--label", "tier", "--end"), "expected KEY=VALUE"),
        ((NAME, "--for", "2h"), "requires --reason and --for"),
        ((NAME, "--reason", "upgrade"), "requires --reason and --for"),
        ((NAME, "--reason", "upgrade", "--for", "forever"), "maintenance must end"),
        ((NAME, "--end", "--for", "2h"), "cannot be combined"),
    ],
)
def test_usage_error_sends_nothing(served, cli, arguments, error):
    exit_code, _, stderr = cli.ctl("maintenance", *arguments)
    assert (exit_code, served.commands) == (2, [])
    assert error in stderr


def test_api_refuses_an_end_with_a_duration(served):
    request = {"kind": "end-maintenance", "subjects": [NAME], "for_seconds": 60}
    with pytest.raises(Refused, match="takes neither for_seconds nor expires_at"):
        Client(str(served.daemon.path), 10.0).post("/commands", request)


@pytest.mark.parametrize("kind", ["drain", "force-up"])
def test_override_of_a_whole_name_points_to_maintenance(served, cli, kind):
    exit_code, _, stderr = cli.ctl(kind, NAME, *NEW_WINDOW)
    assert exit_code == 1
    assert f"run dnslbctl maintenance {NAME} --reason" in stderr


def test_names_why_and_status_show_active_and_future_windows(served, cli):
    add_window(served, NAME)
    add_window(served, OTHER, lead_s=3600)
    start, end = (to_time(served.sim.now.wall + wait_s) for wait_s in (3600, 7200))
    notes = {row["name"]: row["note"] for row in get(served, "/names") if row["maintenance"]}
    assert notes == {
        NAME: f"maintenance until {end[11:16]}Z",
        OTHER: f"maintenance from {start[:16]}Z",
    }
    assert [w["active"] for w in get(served, f"/why/{OTHER}")["maintenance"]] == [False]
    assert 'by kim (reason "upgrade")' in cli.ctl("why", NAME)[1]
    rows = [line for line in cli.ctl("status")[1].splitlines() if line.startswith("maintenance")]
    assert [row.split()[1:3] for row in rows] == [[NAME, "until"], [OTHER, "from"]]


def test_headline_is_maintenance_only_while_nothing_else_is_wrong(served, cli):
    add_window(served, "label:tier=gold", "label:tier=silver")
    fail_everything(served)
    assert headline(get(served, "/status")).label == "MAINTENANCE"
    assert cli.ctl("status", "--check")[0] == 0
    assert "planned downtime" in json.loads(cli.ctl("--json", "status")[1])["impact"]["sentence"]
    assert served.sim.command("end-maintenance", OTHER, reason="").ok
    status = get(served, "/status")
    assert headline(status).label == "ACTION REQUIRED"
    assert status["troubled"][0]["name"] == OTHER


def test_overrides_lists_future_windows_and_folds_their_names(served):
    sim = served.sim
    now_wall = sim.now.wall
    add_window(served, "label:tier=gold", "label:tier=silver", lead_s=600)
    window = Window("drain", "web1", NAME, "disk", "lee", now_wall + 1200, now_wall + 4800)
    sim.state = sim.state.apply(update_rows(windows={window.key: window}))
    sim.feed(StateLoaded(sim.state, 0.0))
    entries = get(served, "/overrides")
    assert [e["kind"] for e in entries] == [*["maintenance"] * 4, "scheduled-drain"]
    terminal = Terminal(width=200, colour=False, unicode=True)
    lines = overrides_page(entries, to_time(now_wall), terminal, should_fold=True)
    maintenance, drain = (" ".join(line.split()) for line in lines[1:3])
    assert f"4 names kim starts {to_time(now_wall + 600)[11:16]}Z for 2h00m" in maintenance
    assert drain.startswith(f"scheduled-drain web1 {NAME} lee starts ")


def test_preview_warns_of_the_alert_that_follows_an_end(served):
    def preview(kind):
        commands = [Command(kind, (NAME,), "kim")]
        effects = build_preview(commands, forecast_in(served.sim, commands))["effects"]
        return [(effect["text"], effect.get("warns", False)) for effect in effects]

    assert preview("end-maintenance") == [(f"{NAME} is not in maintenance", False)]
    assert f"the downtime of {NAME} pages nobody" in preview("maintenance")[0][0]
    assert served.sim.state.windows == {}
    add_window(served, NAME)
    fail_everything(served)
    warning = f"no endpoint of {NAME} is healthy, so an alert follows"
    assert (warning, True) in preview("end-maintenance")
