"""The daemon against the AutoDNS double: normal operation, error bursts and a rejected password.

Each test starts from the state of a clean shutdown, because otherwise the first write waits ten
seconds for a predecessor's (`safety.md` 2.4).
"""

from __future__ import annotations

import gzip
import signal
import time
import urllib.request
from base64 import b64encode
from collections.abc import Callable, Iterator
from copy import copy
from pathlib import Path
from typing import Any

import pytest

from tests.doubles.autodns.server import HTML, LIMIT, PASSWORD, SESSION, USER, Fault
from tests.patience import PATIENCE_S
from tests.system.harness import Stage
from tests.system.provider_setups import AutoDnsGround

WWW = "www.example.org"
NEW_PASSWORD = "ein neues / geheimes"
RATE = 2.5


class Scene:
    """A daemon, its endpoints, and AutoDNS."""

    def __init__(self, directory: Path) -> None:
        self.autodns = AutoDnsGround()
        self.api = self.autodns.api
        self.password_file = directory / "password"
        self.password_file.touch(0o600)
        self.password_file.write_text(PASSWORD)
        toml = self.autodns.toml.replace("env:DNSLB_TEST_PASSWORD", f"file:{self.password_file}")
        self.stage = Stage(directory, publisher=toml)

    def close(self) -> None:
        self.stage.close()
        self.autodns.close()

    def leave_cleanly(self) -> None:
        self.stage.start()
        while self.stage.stop() != 0:  # It was ended: this machine is too busy to end it in time.
            self.stage.start()
        self.api.seen.clear()

    def wait_values(self, *octets: str) -> None:
        wanted = {f"192.0.2.{octet}" for octet in octets}
        self.stage.wait(lambda: self.autodns.values(WWW) == wanted)

    def wait_applied(self) -> None:
        """Wait until no change is pending."""
        self.stage.wait(lambda: self.stage.json("status")["pending_changes"] == 0)

    def methods_of(self, act: Callable[[], object]) -> list[str]:
        """The calls that came while ``act`` happened."""
        before = len(self.api.seen)
        act()
        return self.api.methods[before:]

    def rows(self) -> dict[str, dict[str, Any]]:
        return {row["kind"]: row for row in self.stage.json("status")["attention"]}

    def check_pace(self) -> None:
        """Check that the calls never exceed AutoDNS's limit, nor our own rate for long."""
        at = sorted(seen.at for seen in self.api.seen)
        for first, last in zip(at, at[LIMIT:], strict=False):
            assert last - first > 1.0
        assert len(at) <= RATE * (at[-1] - at[0]) + 2
        assert self.api.limited == 0


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    made = Scene(tmp_path)
    yield made
    made.close()


def test_failover_takes_one_patch_and_three_calls(scene: Scene) -> None:
    foreign = scene.autodns.foreign()
    scene.leave_cleanly()
    scene.stage.start()
    scene.wait_values("1", "2")
    scene.wait_applied()
    status = scene.stage.json("status")
    assert (status["provider"], status["fenced"]) == ("autodns", False)
    assert "autodns without fencing" in scene.stage.ctl("status").stdout

    def die() -> None:
        scene.stage.endpoints[0].down()
        scene.wait_values("2")
        scene.wait_applied()

    assert scene.methods_of(die) == ["GET", "PATCH", "GET"]
    (patch,) = [seen for seen in scene.api.seen if seen.method == "PATCH"][-1:]
    (removed,) = patch.body["resourceRecordsRem"]
    assert (removed["value"], patch.body["resourceRecordsAdd"]) == ("192.0.2.1", [])
    changes = scene.stage.json("changes?all=1")
    plans = [change["plan_id"] for change in changes if change["state"] == "applied"]
    assert patch.headers["x-domainrobot-ctid"] in plans
    assert scene.stage.stop() == 0
    assert scene.autodns.foreign() == foreign
    scene.check_pace()


def test_address_shared_by_zones_is_withdrawn_in_one_bulk_call(scene: Scene) -> None:
    zones = ["example.org", "example.com", "example.net"]
    config = scene.stage.config
    top, lb = config.read_text().split('[lb."www.example.org"]')
    lbs = "".join(f'[lb."www.{zone}"]{lb}' for zone in zones)
    config.write_text(f"autodns-bulk = true\n{top}{lbs}")
    for zone in zones[1:]:
        scene.api.zones.add(zone, [])

    def wait_everywhere(*values: str) -> None:
        def found(zone: str) -> set[str]:
            return {r["value"] for r in scene.api.zones.records(zone) if r["type"] == "A"}

        wanted = {f"192.0.2.{value}" for value in values}
        scene.stage.wait(lambda: all(found(z) - {"198.51.100.25"} == wanted for z in zones))
        scene.wait_applied()

    scene.leave_cleanly()
    scene.stage.start()
    wait_everywhere("1", "2")
    before = len(scene.api.seen)
    scene.stage.endpoints[0].down()
    wait_everywhere("2")
    bulk = [seen for seen in scene.api.seen[before:] if seen.method == "PATCH"]
    assert [seen.path for seen in bulk] == ["/bulk/zone"]
    assert {one["origin"] for one in bulk[0].body["objects"]} == set(zones)
    assert scene.stage.stop() == 0
    scene.check_pace()


LATE = Fault(delay_s=1.5, lands=True)
NONSENSE = [Fault(status=200, body=HTML), Fault(status=200, body=b"{}"), Fault(status=204)]
ENOUGH = Fault(status=429, headers={"Retry-After": "1"})
TROUBLE = Fault(status=502, body=HTML)
LOST = Fault(method="PATCH", reset=True, lands=True)
SHORT = [[ENOUGH, Fault(reset=True), NONSENSE[0], Fault(hangs_up=True)], [LOST], [TROUBLE]]
LONG = [
    [ENOUGH] * 3,
    [TROUBLE] * 3,
    [Fault(reset=True), Fault(reset=True, lands=True), Fault(reset=True)],
    [LATE, Fault(hangs_up=True), Fault(drip_s=0.002, lands=True)],
    NONSENSE,
    [LOST, LATE],
]


@pytest.mark.parametrize("storms", [SHORT, pytest.param(LONG, marks=pytest.mark.long)])
def test_zone_converges_despite_repeated_api_faults(
    scene: Scene, storms: list[list[Fault]]
) -> None:
    foreign = scene.autodns.foreign()
    scene.leave_cleanly()
    scene.stage.start()
    scene.wait_values("1", "2")
    endpoint = scene.stage.endpoints[0]
    for number, faults in enumerate(storms):
        scene.api.faults.extend(map(copy, faults))
        endpoint.up() if number % 2 else endpoint.down()
        scene.stage.wait(lambda: not scene.api.faults)
        if TROUBLE in faults:
            scene.stage.wait(lambda: "AutoDNS server error" in str(scene.rows()))
        scene.wait_values(*("12" if number % 2 else "2"))
        scene.wait_applied()
    assert scene.stage.stop() == 0
    assert scene.autodns.foreign() == foreign
    at = [seen.at for seen in scene.api.seen]
    assert len(at) <= RATE * (at[-1] - at[0]) + 2
    assert scene.api.limited == 0


def test_restarts_in_a_loop_stay_within_the_budget(scene: Scene) -> None:
    scene.leave_cleanly()
    for _ in range(4):
        before = len(scene.api.seen)
        scene.stage.start()
        scene.stage.wait(lambda: len(scene.api.seen) > before)  # noqa: B023 - it is called here
        scene.stage.stop(signal.SIGKILL)
    scene.check_pace()


def test_rejected_password_suspends_calls_until_reload_and_is_never_shown(
    scene: Scene,
) -> None:
    stage, api = scene.stage, scene.api
    scene.leave_cleanly()
    stage.start("-dump-http", "-debug")
    scene.wait_values("1", "2")
    api.password = NEW_PASSWORD
    stage.endpoints[0].down()
    stage.wait(lambda: "credentials-rejected" in scene.rows())
    row = scene.rows()["credentials-rejected"]
    assert row["severity"] == "critical"
    assert "SIGHUP" in row["next"]
    assert stage.ctl("status", "--check").returncode == 1
    calls = len(api.seen)
    stage.ctl("sync")
    time.sleep(1.5)
    assert len(api.seen) == calls
    scene.password_file.write_text(f"{NEW_PASSWORD}\n")
    assert stage.process is not None
    stage.process.send_signal(signal.SIGHUP)
    scene.wait_values("2")
    stage.wait(lambda: "credentials-rejected" not in scene.rows())
    port = stage.json("status")["port"]
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE_S) as answer:
        metrics = answer.read().decode()
    told = [stage.ctl(*verb).stdout for verb in (["--json", "status"], ["status"], ["events"])]
    assert stage.stop() == 0
    files = [path for path in (stage.directory / "state").rglob("*") if path.is_file()]
    packed = [gzip.decompress(path.read_bytes()).decode() for path in files if path.suffix == ".gz"]
    state = [*packed, *(path.read_text(errors="replace") for path in files if path.suffix != ".gz")]
    shown = "\n".join([stage.log, metrics, *told, *state])
    assert "PATCH http://127.0.0.1" in stage.log
    assert "authorization: ***" in stage.log
    for word in (PASSWORD, NEW_PASSWORD):
        basic = b64encode(f"{USER}:{word}".encode()).decode()
        for secret in (word, basic, word.replace('"', '\\"'), SESSION):
            assert secret not in shown
    scene.check_pace()
