"""The daemon against the AutoDNS double: normal operation, error bursts and a rejected password.

Each test starts from the state of a clean shutdown, because otherwise the first write waits ten
seconds for a predecessor's (`leadership.md` 2.4).
"""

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

from tests.doubles.autodns.server import (
    BAD_GATEWAY_HTML,
    PASSWORD,
    REQUESTS_PER_WINDOW_MAX,
    SESSION_ID,
    USER,
    Fault,
)
from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import AutoDnsSetup

pytestmark = pytest.mark.slow

WWW = "www.example.org"
NEW_PASSWORD = "ein neues / geheimes"
CALLS_PER_S = 2.5


class AutoDnsDeployment:
    """A daemon, its endpoints, and AutoDNS."""

    def __init__(self, directory: Path) -> None:
        self.autodns = AutoDnsSetup()
        self.api = self.autodns.api
        self.password_file = directory / "password"
        self.password_file.touch(0o600)
        self.password_file.write_text(PASSWORD)
        toml = self.autodns.toml.replace("env:DNSLB_TEST_PASSWORD", f"file:{self.password_file}")
        self.instance = DaemonHarness(directory, publisher=toml)

    def close(self) -> None:
        self.instance.close()
        self.autodns.close()

    def start_and_stop_cleanly(self) -> None:
        self.instance.start()
        while (
            self.instance.stop() != 0
        ):  # It was ended: this machine is too busy to end it in time.
            self.instance.start()
        self.api.requests.clear()

    def wait_octets(self, *octets: str) -> None:
        expected_ips = {f"192.0.2.{octet}" for octet in octets}
        self.instance.wait(lambda: self.autodns.values(WWW) == expected_ips)

    def wait_applied(self) -> None:
        """Wait until no change is pending."""
        self.instance.wait(lambda: self.instance.json("status")["pending_changes"] == 0)

    def request_methods_during(self, action: Callable[[], object]) -> list[str]:
        """The calls that came while ``action`` happened."""
        call_count = len(self.api.requests)
        action()
        return self.api.methods[call_count:]

    def alerts_by_kind(self) -> dict[str, dict[str, Any]]:
        return {alert["kind"]: alert for alert in self.instance.json("status")["attention"]}

    def check_rate_limit(self) -> None:
        """Check that the calls never exceed AutoDNS's limit, nor our own rate for long."""
        request_times = sorted(request.received_at for request in self.api.requests)
        for first_at, last_at in zip(
            request_times, request_times[REQUESTS_PER_WINDOW_MAX:], strict=False
        ):
            assert last_at - first_at > 1.0
        assert len(request_times) <= CALLS_PER_S * (request_times[-1] - request_times[0]) + 2
        assert self.api.throttled_count == 0


@pytest.fixture
def deployment(tmp_path: Path) -> Iterator[AutoDnsDeployment]:
    harness = AutoDnsDeployment(tmp_path)
    yield harness
    harness.close()


@pytest.mark.smoke
def test_failover_takes_one_patch_and_three_calls(deployment: AutoDnsDeployment) -> None:
    foreign_records = deployment.autodns.foreign()
    deployment.start_and_stop_cleanly()
    deployment.instance.start()
    deployment.wait_octets("1", "2")
    deployment.wait_applied()
    status = deployment.instance.json("status")
    assert (status["provider"], status["fenced"]) == ("autodns", False)
    assert "autodns without fencing" in deployment.instance.ctl("status").stdout

    def fail_endpoint() -> None:
        deployment.instance.endpoints[0].down()
        deployment.wait_octets("2")
        deployment.wait_applied()

    assert deployment.request_methods_during(fail_endpoint) == ["GET", "PATCH", "GET"]
    (patch_request,) = [
        request for request in deployment.api.requests if request.method == "PATCH"
    ][-1:]
    (removed_record,) = patch_request.body["resourceRecordsRem"]
    assert (removed_record["value"], patch_request.body["resourceRecordsAdd"]) == ("192.0.2.1", [])
    changes = deployment.instance.json("changes?all=1")
    plan_ids = [change["plan_id"] for change in changes if change["state"] == "applied"]
    assert patch_request.headers["x-domainrobot-ctid"] in plan_ids
    assert deployment.instance.stop() == 0
    assert deployment.autodns.foreign() == foreign_records
    deployment.check_rate_limit()


def test_address_shared_by_zones_is_withdrawn_in_one_bulk_call(
    deployment: AutoDnsDeployment,
) -> None:
    zones = ["example.org", "example.com", "example.net"]
    config = deployment.instance.config
    header, lb = config.read_text().split('[lb."www.example.org"]')
    lbs_toml = "".join(f'[lb."www.{zone}"]{lb}' for zone in zones)
    config.write_text(f"autodns-bulk = true\n{header}{lbs_toml}")
    for zone in zones[1:]:
        deployment.api.zones.add(zone, [])

    def wait_octets_in_all_zones(*octets: str) -> None:
        def zone_addresses(zone: str) -> set[str]:
            return {r["value"] for r in deployment.api.zones.records(zone) if r["type"] == "A"}

        expected_ips = {f"192.0.2.{octet}" for octet in octets}
        deployment.instance.wait(
            lambda: all(zone_addresses(z) - {"198.51.100.25"} == expected_ips for z in zones)
        )
        deployment.wait_applied()

    deployment.start_and_stop_cleanly()
    deployment.instance.start()
    wait_octets_in_all_zones("1", "2")
    call_count = len(deployment.api.requests)
    deployment.instance.endpoints[0].down()
    wait_octets_in_all_zones("2")
    patch_requests = [
        request for request in deployment.api.requests[call_count:] if request.method == "PATCH"
    ]
    assert [request.path for request in patch_requests] == ["/bulk/zone"]
    assert {zone_patch["origin"] for zone_patch in patch_requests[0].body["objects"]} == set(zones)
    assert deployment.instance.stop() == 0
    deployment.check_rate_limit()


LATE_RESPONSE = Fault(delay_s=1.5, takes_effect=True)
BAD_RESPONSES = [
    Fault(status=200, body=BAD_GATEWAY_HTML),
    Fault(status=200, body=b"{}"),
    Fault(status=204),
]
THROTTLED_RESPONSE = Fault(status=429, headers={"Retry-After": "1"})
BAD_GATEWAY_RESPONSE = Fault(status=502, body=BAD_GATEWAY_HTML)
LOST_RESPONSE = Fault(method="PATCH", reset=True, takes_effect=True)
SHORT_FAULT_BURSTS = [
    [THROTTLED_RESPONSE, Fault(reset=True), BAD_RESPONSES[0], Fault(hangs_up=True)],
    [LOST_RESPONSE],
    [BAD_GATEWAY_RESPONSE],
]
LONG_FAULT_BURSTS = [
    [THROTTLED_RESPONSE] * 3,
    [BAD_GATEWAY_RESPONSE] * 3,
    [Fault(reset=True), Fault(reset=True, takes_effect=True), Fault(reset=True)],
    [LATE_RESPONSE, Fault(hangs_up=True), Fault(drip_s=0.002, takes_effect=True)],
    BAD_RESPONSES,
    [LOST_RESPONSE, LATE_RESPONSE],
]


@pytest.mark.parametrize(
    "fault_bursts", [SHORT_FAULT_BURSTS, pytest.param(LONG_FAULT_BURSTS, marks=pytest.mark.long)]
)
def test_zone_converges_despite_repeated_api_faults(
    deployment: AutoDnsDeployment, fault_bursts: list[list[Fault]]
) -> None:
    foreign_records = deployment.autodns.foreign()
    deployment.start_and_stop_cleanly()
    deployment.instance.start()
    deployment.wait_octets("1", "2")
    endpoint = deployment.instance.endpoints[0]
    for i, faults in enumerate(fault_bursts):
        deployment.api.faults.extend(map(copy, faults))
        endpoint.up() if i % 2 else endpoint.down()
        deployment.instance.wait(lambda: not deployment.api.faults)
        if BAD_GATEWAY_RESPONSE in faults:
            deployment.instance.wait(
                lambda: "AutoDNS server error" in str(deployment.alerts_by_kind())
            )
        deployment.wait_octets(*("12" if i % 2 else "2"))
        deployment.wait_applied()
    assert deployment.instance.stop() == 0
    assert deployment.autodns.foreign() == foreign_records
    request_times = [request.received_at for request in deployment.api.requests]
    assert len(request_times) <= CALLS_PER_S * (request_times[-1] - request_times[0]) + 2
    assert deployment.api.throttled_count == 0


def test_restarts_in_a_loop_stay_within_the_budget(deployment: AutoDnsDeployment) -> None:
    deployment.start_and_stop_cleanly()
    for _ in range(4):
        call_count = len(deployment.api.requests)
        deployment.instance.start()
        deployment.instance.wait(
            lambda old_count=call_count: len(deployment.api.requests) > old_count
        )
        deployment.instance.stop(signal.SIGKILL)
    deployment.check_rate_limit()


def test_rejected_password_suspends_calls_until_reload_and_is_never_shown(
    deployment: AutoDnsDeployment,
) -> None:
    harness, api = deployment.instance, deployment.api
    deployment.start_and_stop_cleanly()
    harness.start("-dump-http", "-debug")
    deployment.wait_octets("1", "2")
    api.password = NEW_PASSWORD
    harness.endpoints[0].down()
    harness.wait(lambda: "credentials-rejected" in deployment.alerts_by_kind())
    alert = deployment.alerts_by_kind()["credentials-rejected"]
    assert alert["severity"] == "critical"
    assert "SIGHUP" in alert["next"]
    assert harness.ctl("status", "--check").returncode == 1
    request_count = len(api.requests)
    harness.ctl("sync")
    time.sleep(1.5)
    assert len(api.requests) == request_count
    deployment.password_file.write_text(f"{NEW_PASSWORD}\n")
    assert harness.process is not None
    harness.process.send_signal(signal.SIGHUP)
    deployment.wait_octets("2")
    harness.wait(lambda: "credentials-rejected" not in deployment.alerts_by_kind())
    port = harness.json("status")["port"]
    with urllib.request.urlopen(
        f"http://127.0.0.1:{port}/metrics", timeout=WAIT_TIMEOUT_S
    ) as response:
        metrics = response.read().decode()
    outputs = [harness.ctl(*args).stdout for args in (["--json", "status"], ["status"], ["events"])]
    assert harness.stop() == 0
    state_files = [path for path in (harness.directory / "state").rglob("*") if path.is_file()]
    decompressed_texts = [
        gzip.decompress(path.read_bytes()).decode() for path in state_files if path.suffix == ".gz"
    ]
    state_texts = [
        *decompressed_texts,
        *(path.read_text(errors="replace") for path in state_files if path.suffix != ".gz"),
    ]
    all_output = "\n".join([harness.log, metrics, *outputs, *state_texts])
    assert "PATCH http://127.0.0.1" in harness.log
    assert "authorization: ***" in harness.log
    for password in (PASSWORD, NEW_PASSWORD):
        basic_auth = b64encode(f"{USER}:{password}".encode()).decode()
        for secret in (password, basic_auth, password.replace('"', '\\"'), SESSION_ID):
            assert secret not in all_output
    deployment.check_rate_limit()
