"""`dnslbctl ack`, and the acknowledgement in `incidents`."""

import json
from dataclasses import replace

import pytest

from dnslb.model.operator_commands import OperatorState
from dnslb.model.views.status import OpenIncident
from dnslb.model.windows import Window
from tests.dnslbctl.daemon import running_daemon
from tests.doubles.operations import NOW_WALL, make_status

INCIDENT = OpenIncident("5f0c", "critical", "outage (www)", NOW_WALL - 95, None, "2 failed")


@pytest.fixture
def operations(tmp_path, monkeypatch, cli):
    with running_daemon(tmp_path / "s", replace(make_status(), incidents=(INCIDENT,))) as daemon:
        monkeypatch.setenv("DNSLB_SOCKET", str(daemon.path))
        yield daemon.fake_ops


def test_open_incident_is_acknowledged(operations, cli):
    assert cli.ctl("ack", "5f0c", "--reason", "restore", "--for", "2h")[0] == 0
    ((command, _),) = operations.commands
    assert (command.kind, command.subjects, command.for_s) == ("ack", ("5f0c",), 7200)


@pytest.mark.parametrize(
    ("arguments", "exit_code", "text"),
    [
        ("5f0 --reason r", 1, "no open incident has the id '5f0'"),
        ("5f0c", 2, "ack requires --reason"),
        ("--reason r", 2, "ack requires the id of an open incident; dnslbctl status lists them"),
        ("5f0c --reason r --for forever", 2, "an acknowledgement always expires"),
    ],
)
def test_invalid_command_is_not_run(operations, cli, arguments, exit_code, text):
    actual_code, _, error = cli.ctl("ack", *arguments.split())
    assert (actual_code, operations.commands) == (exit_code, [])
    assert text in error


@pytest.mark.parametrize(("changed_s", "is_shown"), [(-90, True), (-30, False)])
def test_lists_show_who_has_taken_an_incident_until_it_changes(
    operations, cli, changed_s, is_shown
):
    ack = Window("ack", "5f0c", "", "restore", "kim", NOW_WALL - 60, NOW_WALL + 3600)
    incident = INCIDENT._replace(changed_wall=NOW_WALL + changed_s)
    operator = OperatorState(windows={ack.key: ack})
    operations.set_status(replace(make_status(), incidents=(incident,), operator=operator))
    (record,) = json.loads(cli.ctl("incidents", "--json")[1])
    assert ("ack" in record) == is_shown
    assert ("[acknowledged by kim] 2 failed" in cli.ctl("incidents")[1]) == is_shown
    assert ('(reason "restore")' in cli.ctl("incidents", "5f0c")[1]) == is_shown
    assert ("5f0c" in cli.ctl("overrides")[1]) == is_shown
