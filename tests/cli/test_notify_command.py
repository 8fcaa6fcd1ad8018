"""``dnslb notify test`` sends a test alert, and leaves no incident open at the receiver."""

from __future__ import annotations

import json

import pytest

from dnslb.cli import notify_command
from dnslb.errors import DnslbError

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


def run_notify_test(directory, script):
    config_file = directory / "dnslb.toml"
    config_file.write_text(CONFIG.format(directory=directory))
    (directory / "script").write_text(script)
    return notify_command.run(["test", "--config", str(config_file)])


def test_alert_is_followed_by_its_resolution(tmp_path):
    received = tmp_path / "received"
    assert run_notify_test(tmp_path, f'printf "%s\\n" "$(cat)" >> {received}') == 0
    alert, resolution = map(json.loads, received.read_text().splitlines())
    assert (alert["state"], resolution["state"]) == ("firing", "resolved")
    assert alert["id"] == resolution["id"]


def test_failed_delivery_is_an_error(tmp_path):
    with pytest.raises(DnslbError, match="exited with 3"):
        run_notify_test(tmp_path, "exit 3")
