"""Scheduled drains outlast a restart of a real daemon, which reports those that it has delayed."""

import json
import signal
import time
from pathlib import Path

import pytest

from dnslb.api.codec import to_time
from dnslb.decide.state.override_expiry import CLOCK_TRUST_DELAY_S
from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import DaemonHarness

LEAD_S = 30


@pytest.mark.long
def test_downtime_delays_one_drain_and_pages_for_the_one_whose_window_passed(
    tmp_path: Path,
) -> None:
    instance = DaemonHarness(tmp_path, endpoints=3)
    received = tmp_path / "received"
    received.mkdir()
    command = f"sh -c 'cat > {received}/new.$$; mv {received}/new.$$ {received}/$$.json'"
    with instance.config.open("a") as file:
        file.write(f'[notify]\ncommand = "{command}"\n')

    def texts_by_severity() -> dict[str, str]:
        messages = (json.loads(path.read_text()) for path in received.glob("*.json"))
        return {message["severity"]: message["text"] for message in messages}

    try:
        instance.start()
        instance.wait_octets("1", "2", "3")
        start_wall = int(time.time()) + LEAD_S
        at = ("--reason", "kernel", "--at", to_time(start_wall))
        assert (
            "should be safe to stop" in instance.ctl("drain", "192.0.2.1", *at, "--for=1h").stdout
        )
        assert "expires before" in instance.ctl("drain", "192.0.2.2", *at, "--for=1").stdout
        instance.stop(signal.SIGKILL)
        instance.start()
        instance.wait(lambda: "scheduled_drains" in instance.json("status"))

        timeout_s = CLOCK_TRUST_DELAY_S + WAIT_TIMEOUT_S
        instance.wait(lambda: instance.zone_octets() == {"2", "3"}, timeout_s)
        instance.wait(lambda: texts_by_severity().keys() == {"warning", "critical"})
        assert "late" in texts_by_severity()["warning"]
        assert "never started" in texts_by_severity()["critical"]
        (drain,) = instance.json("status")["overrides"]
        assert drain["expires_at"] == to_time(start_wall + 3600)

        assert instance.ctl("clear", "192.0.2.2", *at).returncode == 0
        instance.wait(lambda: "scheduled_drains" not in instance.json("status"))
    finally:
        instance.close()
