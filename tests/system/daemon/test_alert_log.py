"""The log of a running daemon shows an outage from beginning to end."""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from dnslb import __version__
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow


def test_total_outage_is_logged_as_an_error_until_it_resolves(tmp_path: Path) -> None:
    with closing(DaemonHarness(tmp_path)) as instance:

        def all_down_lines() -> list[dict[str, Any]]:
            lines = map(json.loads, instance.log.split("\n")[:-1])
            return [line for line in lines if line.get("fields", {}).get("kind") == "all-down"]

        instance.start("-json-logging")
        instance.wait_octets("1", "2")
        for endpoint in instance.endpoints:
            endpoint.down()
        instance.wait(lambda: len(all_down_lines()) > 0)
        instance.endpoints[0].up()
        instance.wait(lambda: all_down_lines()[-1]["fields"]["state"] == "resolved")
        firing_line, resolved_line = all_down_lines()[0], all_down_lines()[-1]
        first_line = json.loads(instance.log.partition("\n")[0])
    assert (firing_line["level"], firing_line["fields"]["state"]) == ("error", "firing")
    for line in (firing_line, resolved_line):
        assert line["fields"]["lb"] == "www.example.org"
        assert line["fields"]["address"] == "192.0.2.1,192.0.2.2"
    assert first_line["msg"] == f"dnslb {__version__} starting"
    assert first_line["fields"] == {"version": __version__}
