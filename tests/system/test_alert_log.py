"""The log of a running daemon shows an outage from beginning to end."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Any

from dnslb import __version__
from tests.system.harness import Stage


def test_total_outage_is_logged_as_an_error_until_it_resolves(tmp_path: Path) -> None:
    with closing(Stage(tmp_path)) as stage:

        def all_down() -> list[dict[str, Any]]:
            lines = map(json.loads, stage.log.split("\n")[:-1])
            return [line for line in lines if line.get("fields", {}).get("kind") == "all-down"]

        stage.start("-json-logging")
        stage.wait_answer("1", "2")
        for endpoint in stage.endpoints:
            endpoint.down()
        stage.wait(lambda: len(all_down()) > 0)
        stage.endpoints[0].up()
        stage.wait(lambda: all_down()[-1]["fields"]["state"] == "resolved")
        fired, resolved = all_down()[0], all_down()[-1]
        first = json.loads(stage.log.partition("\n")[0])
    assert (fired["level"], fired["fields"]["state"]) == ("error", "firing")
    for line in (fired, resolved):
        assert line["fields"]["lb"] == "www.example.org"
        assert line["fields"]["address"] == "192.0.2.1,192.0.2.2"
    assert first["msg"] == f"dnslb {__version__} starting"
    assert first["fields"] == {"version": __version__}
