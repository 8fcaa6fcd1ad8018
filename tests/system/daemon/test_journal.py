"""A restarted daemon reports the history of its killed predecessor."""

import json
import signal

import pytest

from dnslb.api.codec import from_time, to_time
from dnslb.journal.files import DIRECTORY, list_journal_files, summary_path
from tests.journal.recorded import recorded_and_replayed_lines
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow


@pytest.fixture
def daemon_harness(tmp_path):
    harness = DaemonHarness(tmp_path)
    yield harness
    harness.close()


def test_an_outage_before_a_crash_is_explained_after_it(daemon_harness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.endpoints[1].down()
    daemon_harness.wait_octets("1")
    daemon_harness.wait(lambda: "withdrew 192.0.2.2" in daemon_harness.ctl("events").stdout)

    def recent_changes() -> list[dict]:
        return json.loads(daemon_harness.ctl("--json", "changes", "--since", "1h").stdout)

    daemon_harness.wait(lambda: bool(recent_changes()[1:]))
    # Not the present time: the journal only covers a short while after its last line.
    outage_at = (
        max(from_time(change["applied_at"]) for change in recent_changes() if change["applied_at"])
        + 0.01
    )
    daemon_harness.endpoints[1].up()
    daemon_harness.stop(signal.SIGKILL)
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")

    why_result = daemon_harness.ctl("--json", "why", "www.example.org", "--at", to_time(outage_at))
    assert why_result.returncode == 0, why_result.stderr
    explanation = json.loads(why_result.stdout)
    assert explanation["published"] == ["192.0.2.1"]
    assert [endpoint["votes"]["t1"]["vote"] for endpoint in explanation["endpoints"]] == [
        "up",
        "down",
    ]
    events_output = daemon_harness.ctl("events", "--since", "1h").stdout
    assert events_output.count("DNS updates enabled") == 2
    availability_rows = json.loads(
        daemon_harness.ctl("--json", "availability", "www.example.org").stdout
    )
    assert [row["outages"] for row in availability_rows] == [0, 0, 1]
    assert availability_rows[2]["withdrawal_seconds"] < 60
    daemon_harness.wait(lambda: any(daemon_harness.directory.glob("state/outages/*.jsonl")))
    report = json.loads(daemon_harness.ctl("--json", "report", "--by", "server").stdout)
    outages = [(outage["name"], outage["kind"]) for outage in report["outages"]]
    assert outages == [("192.0.2.2", "down")]

    assert daemon_harness.stop() == 0
    decisions, replayed_decisions = recorded_and_replayed_lines(
        daemon_harness.directory / "state" / DIRECTORY
    )
    assert len(decisions) > 20
    assert replayed_decisions == decisions


def test_daemon_starts_and_fails_over_with_a_damaged_journal(daemon_harness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    assert daemon_harness.stop() == 0
    (path,) = list_journal_files(daemon_harness.directory / "state" / DIRECTORY)
    # Each state line still parses, but no longer matches its checksum.
    data = path.read_bytes().replace(b'"episodes":', b'"episodes":7')
    path.write_bytes(data + b"\x00\xff\n" + data[:30])
    summary_path(path).write_bytes(b"not a summary")

    daemon_harness.start()
    daemon_harness.wait(lambda: "the history has a gap" in daemon_harness.log)
    assert path.name in daemon_harness.log
    daemon_harness.endpoints[1].down()
    daemon_harness.wait_octets("1")
    result = daemon_harness.ctl("availability")
    assert result.returncode == 0
    assert "www.example.org" in result.stdout
    assert "the history has a gap" in result.stderr
    assert path.name in result.stderr
    assert daemon_harness.stop() == 0
