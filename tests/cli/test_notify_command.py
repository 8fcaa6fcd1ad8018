"""``dnslb notify test`` sends a test alert, and leaves no incident open at the receiver."""

import json
from unittest.mock import AsyncMock

import pytest

from dnslb.cli import notify_command
from dnslb.errors import DnslbError
from tests.doubles.messaging_services import URL_BY_SERVICE, running_services

CONFIG = """
election = "singleton"
provider = "file"
owner-id = "example"
file-dir = "{directory}"

[lb]
"www.example.org" = ["192.0.2.1"]

[notify]
command = "sh {directory}/script"
"""


def run_notify_test(directory, script, setting=""):
    config_file = directory / "dnslb.toml"
    config_file.write_text(CONFIG.format(directory=directory) + setting)
    (directory / "script").write_text(script)
    return notify_command.run(["test", "--config", str(config_file)])


def test_alert_is_followed_by_its_resolution(tmp_path):
    received = tmp_path / "received"
    assert run_notify_test(tmp_path, f'printf "%s\\n" "$(cat)" >> {received}') == 0
    alert, resolution = map(json.loads, received.read_text().splitlines())
    assert (alert["state"], resolution["state"]) == ("firing", "resolved")
    assert alert["id"] == resolution["id"]


@pytest.mark.parametrize("has_heartbeat", [False, True])
def test_single_instance_without_heartbeat_gets_a_note(
    tmp_path, monkeypatch, capsys, has_heartbeat
):
    monkeypatch.setattr(notify_command, "_send_heartbeat", AsyncMock(return_value=None))
    setting = 'heartbeat = "http://127.0.0.1:9/ping"' if has_heartbeat else ""
    assert run_notify_test(tmp_path, "cat >/dev/null", setting) == 0
    assert ("nobody is notified" in capsys.readouterr().err) != has_heartbeat


def test_only_warnings_about_the_notify_table_are_printed(tmp_path, capsys):
    setting = 'webhook-headers = { X-Team = "sre" }\n[octodns]\nclass = "unused.Provider"'
    assert run_notify_test(tmp_path, "cat >/dev/null", setting) == 0
    [warning] = [line for line in capsys.readouterr().err.splitlines() if "warning: " in line]
    assert warning.endswith("notify.webhook-headers: has no effect without webhook")


def test_failed_delivery_is_an_error(tmp_path):
    with pytest.raises(DnslbError, match="exited with 3"):
        run_notify_test(tmp_path, "exit 3")


@pytest.mark.slow
def test_each_receivers_result_is_reported(tmp_path, monkeypatch, capsys):
    urls = [URL_BY_SERVICE[service] for service in ("Slack", "Discord", "PagerDuty")]
    config_file = tmp_path / "dnslb.toml"
    text = CONFIG.format(directory=tmp_path).partition("command =")[0]
    config_file.write_text(f"{text}to = {json.dumps(urls)}\n")
    config_file.chmod(0o600)
    with running_services(tmp_path) as services:
        for name, value in services.environ.items():
            monkeypatch.setenv(name, value)
        services.faults["Slack"] = (404, "no_service", {})
        with pytest.raises(DnslbError) as error:
            notify_command.run(["test", "--config", str(config_file)])
    assert (
        str(error.value) == 'notify test: receiver 1 (Slack) returned HTTP 404 (body "no_service")'
    )
    assert capsys.readouterr().out.splitlines() == [
        "receiver 2 (Discord) accepted a test alert and its resolution",
        "receiver 3 (PagerDuty) accepted a test alert and its resolution",
    ]
    assert [text.split(":")[0] for text in services.texts("Discord")] == ["warning", "resolved"]
    assert (len(services.posts["PagerDuty"]), services.open_incidents) == (3, set())


def test_receivers_with_match_are_tested_only_by_label(tmp_path, capsys):
    calls = tmp_path / "calls"
    entries = (
        f'{{ command = "sh {tmp_path}/script {name}", match = {{ customer = "{name}" }} }}'
        for name in ("acme", "globex")
    )
    script = f'cat >/dev/null; echo "${{1:-ops}}" >> {calls}'
    assert run_notify_test(tmp_path, script, f"to = [{', '.join(entries)}]") == 0
    assert "skipped 2 receivers with match" in capsys.readouterr().err
    argv = ["test", "--config", str(tmp_path / "dnslb.toml"), "--label"]
    assert notify_command.run([*argv, "customer=acme"]) == 0
    assert calls.read_text().split() == ["ops", "ops", "acme", "acme"]
    with pytest.raises(DnslbError, match="the matches are customer=acme, customer=globex"):
        notify_command.run([*argv, "customer=nobody"])
    with pytest.raises(DnslbError, match="expected KEY=VALUE"):
        notify_command.run([*argv, "acme"])
