"""``dnslb check provider`` and its canary, against a real BIND and the AutoDNS double."""

import json
import os
import re
import signal
from pathlib import Path
from typing import Any

import pytest
import trio

from dnslb.cli.check import provider, provider_canary as canary
from dnslb.cli.check.provider_canary import CanaryTest
from dnslb.cli.main import run
from dnslb.errors import OutcomeUnknown, ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import PartlyWritten, RRset
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system import harness
from tests.system.provider_setups import ZONE, AutoDnsSetup, BindSetup, ProviderSetup
from tests.system.servers.named import UPDATE_POLICY, StartNamed

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_rate_limit")]
type Capture = pytest.CaptureFixture[str]
WWW, CANARY_NAME = f"www.{ZONE}", f"canary.{ZONE}"
OWN_MARKER = marker.format_marker(FencingToken("tests", 1_700_000_000, 0, "n1"))
OTHER_MARKER = marker.format_marker(FencingToken("them", 1_700_000_000, 3, "n0"))


class ProviderCheckRunner:
    """Runs the command with the configuration of a provider setup."""

    def __init__(
        self, dns_setup: ProviderSetup, directory: Path, capsys: Capture, *names: str
    ) -> None:
        self.dns_setup = dns_setup
        self._config_path = directory / "dnslb.toml"
        self._capsys = capsys
        verify_servers = "off"
        if isinstance(dns_setup, BindSetup):
            verify_servers = f"127.0.0.1:{dns_setup.named.port}"
        lb_lines = "\n".join(f'"{name}" = ["tcp://192.0.2.9:80"]' for name in names or (WWW,))
        self._config_path.touch(0o600)
        self._config_path.write_text(
            f'election = "singleton"\n{dns_setup.toml}verify-servers = "{verify_servers}"\n'
            f"verify-timeout = 1\n[lb]\n{lb_lines}\n"
        )
        self.stderr = ""

    def text(self, *argv: str) -> tuple[int, str]:
        self._capsys.readouterr()
        exit_code = run(["check", "provider", "-cfg", str(self._config_path), *argv])
        stdout, self.stderr = self._capsys.readouterr()
        return exit_code, stdout

    def run_json(self, *argv: str) -> tuple[int, Any]:
        exit_code, stdout = self.text("--json", *argv)
        return exit_code, json.loads(stdout)

    def errors(self, *argv: str) -> list[str]:
        exit_code, report = self.run_json(*argv)
        errors = (f for f in report["findings"] if f["level"] == "error")
        messages = [f"{f['subject']}: {f['sentence']}" for f in errors]
        assert (exit_code, report["ok"]) == ((1, False) if messages else (0, True))
        return messages


@pytest.fixture
def check_runner(dns_setup: ProviderSetup, tmp_path: Path, capsys: Capture) -> ProviderCheckRunner:
    return ProviderCheckRunner(dns_setup, tmp_path, capsys)


def test_healthy_provider_passes_and_is_not_modified(check_runner: ProviderCheckRunner) -> None:
    dns_setup = check_runner.dns_setup
    dns_setup.set_values(WWW, "192.0.2.1", "192.0.2.2")
    dns_setup.set_marker(OWN_MARKER)
    zone_version = dns_setup.version()
    exit_code, stdout = check_runner.text()
    assert exit_code == 0, stdout + check_runner.stderr
    assert re.search(rf"ok +{WWW}: has A 192.0.2.1, 192.0.2.2 \(TTL 60\) in zone {ZONE}", stdout)
    assert re.search(
        rf"ok +{ZONE}: the ownership marker is ours \(epoch 1700000000, term 0\)", stdout
    )
    assert re.search(r"clock skew is within 2 s", stdout)
    is_bind = isinstance(dns_setup, BindSetup)
    assert ("the server allows the key 'dnslb-key' to update" in stdout) == is_bind
    assert "add --canary NAME" in stdout
    assert ("unfenced" in stdout) != is_bind
    assert dns_setup.version() == zone_version


def test_all_problems_are_reported_at_once(
    dns_setup: ProviderSetup, tmp_path: Path, capsys: Capture
) -> None:
    runner = ProviderCheckRunner(
        dns_setup, tmp_path, capsys, f"ftp.{ZONE}", "www.example.com", "a.example.net"
    )
    dns_setup.set_marker(OTHER_MARKER)
    zone_version = dns_setup.version()
    errors = runner.errors()
    assert len(errors) == 3
    assert any(
        "www.example.com and a.example.net: the provider has no zone that contains these" in error
        for error in errors
    )
    assert f"ftp.{ZONE}: is a CNAME to mail.{ZONE}, so" in errors[1]
    assert "belongs to owner id 'them'" in errors[2]
    assert f"'dnslb adopt {ZONE} --config FILE'" in errors[2]
    assert dns_setup.version() == zone_version


def test_wrong_credentials_and_unreachable_server_are_errors(
    check_runner: ProviderCheckRunner, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    if isinstance(check_runner.dns_setup, AutoDnsSetup):
        monkeypatch.setenv("DNSLB_TEST_PASSWORD", "falsch")
        (error,) = check_runner.errors()
        assert "rejected the credentials" in error
        assert "falsch" not in error
        (error,) = check_runner.errors("-autodns-url=http://127.0.0.1:9")
        assert "AutoDNS cannot be reached" in error
    else:
        (error,) = check_runner.errors("-bind-server=127.0.0.1:9")
        assert "cannot be reached by TCP (connection refused)" in error


def test_a_policy_that_would_refuse_is_seen_without_writing(
    start_named: StartNamed, tmp_path: Path, capsys: Capture
) -> None:
    policy = UPDATE_POLICY.replace("zonesub A AAAA", "name www.%(zone)s. A AAAA")
    dns_setup = BindSetup(tmp_path, start_named, policy)
    runner = ProviderCheckRunner(dns_setup, tmp_path, capsys, WWW, f"api.{ZONE}")
    zone_version = dns_setup.version()
    (error,) = runner.errors()
    assert error.startswith(f"api.{ZONE}: cannot fail over: ")
    assert f"to update the A records of api.{ZONE}" in error
    assert f'grant "dnslb-key." name api.{ZONE}. A AAAA;' in error
    assert dns_setup.version() == zone_version


def test_policy_without_a_marker_grant_is_an_error(
    start_named: StartNamed, tmp_path: Path, capsys: Capture
) -> None:
    policy = 'update-policy { grant "admin-key." zonesub ANY; grant "dnslb-key." zonesub A AAAA; };'
    runner = ProviderCheckRunner(BindSetup(tmp_path, start_named, policy), tmp_path, capsys)
    (error,) = runner.errors()
    assert f"add 'grant \"dnslb-key.\" name _dnslb.{ZONE}. TXT;'" in error
    assert runner.errors("-bind-ownership=off") == []
    assert re.search(rf"ok +{ZONE}: has no ownership marker yet; .* if it can", runner.text()[1])


def test_summary_counts_warnings_too(
    tmp_path: Path, capsys: Capture, dns_setup: ProviderSetup
) -> None:
    dns_setup.set_marker(OTHER_MARKER)
    runner = ProviderCheckRunner(dns_setup, tmp_path, capsys)
    warning_count = len(re.findall(r"^warning ", runner.text()[1], re.MULTILINE))
    assert re.search(rf"^1 error, {warning_count} warnings?$", runner.stderr, re.MULTILINE)


def test_provider_is_checked_even_without_load_balancers(
    dns_setup: ProviderSetup, tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    runner = ProviderCheckRunner(dns_setup, tmp_path, capsys)
    text = runner._config_path.read_text()
    runner._config_path.write_text(text.partition("[lb]")[0])
    assert runner.errors() == []
    monkeypatch.setenv("DNSLB_TEST_PASSWORD", "falsch")
    bad_flags = ["-bind-server=127.0.0.1:9"] if isinstance(dns_setup, BindSetup) else []
    assert len(runner.errors(*bad_flags)) == 1


def test_clock_skew_gives_a_warning(check_runner: ProviderCheckRunner) -> None:
    if not isinstance(check_runner.dns_setup, AutoDnsSetup):
        return
    check_runner.dns_setup.api.clock_ahead_s = -90.0
    exit_code, stdout = check_runner.text()
    assert exit_code == 0
    assert re.search(
        r"warning +autodns: the provider's clock is (89|90|91) s behind this machine's; "
        r"synchronize both with NTP",
        stdout,
    )


# ---------------------------------------------------------------------------------- the canary


@pytest.mark.parametrize("marker_text", [None, OWN_MARKER])
def test_a_canary_is_written_measured_and_removed(
    check_runner: ProviderCheckRunner, marker_text: str | None
) -> None:
    dns_setup = check_runner.dns_setup
    dns_setup.set_marker(marker_text)
    foreign_records = dns_setup.foreign()
    exit_code, report = check_runner.run_json("--canary", CANARY_NAME)
    assert exit_code == 0, report
    canary_result = report["canary"]
    assert (canary_result["zone"], canary_result["left"]) == (ZONE, None)
    for key in ("write_seconds", "readable_seconds", "withdraw_seconds", "delete_seconds"):
        assert 0 < canary_result[key] < 10
    assert canary_result["ttl_asked"] == canary_result["ttl_stands"] == 1
    if isinstance(dns_setup, BindSetup):
        assert canary_result["fence"] == "holds"
        for step in ("served", "withdrawn", "deleted"):
            (server,) = canary_result[step]
            assert server["seconds"] < 10
    else:
        assert canary_result["fence"] == "compared"
        (fencing_finding,) = (
            finding for finding in report["findings"] if "former leader" in finding["sentence"]
        )
        assert (fencing_finding["level"], fencing_finding["sentence"].partition(":")[0]) == (
            "warning",
            "unfenced",
        )
    assert dns_setup.values(CANARY_NAME) == set()
    assert dns_setup.foreign() == foreign_records
    assert dns_setup.markers() == ([marker_text] if marker_text else [])
    assert report["findings"][-1]["sentence"] == "the canary test left nothing behind"


@pytest.mark.parametrize(
    ("name", "message"),
    [
        (WWW, "is a configured or declared name; choose an unused name"),
        (f"mail.{ZONE}", "already exists"),
        (f"ftp.{ZONE}", "already exists"),
        (ZONE, "is a zone apex"),
        (f"_dnslb.{ZONE}", "is a wildcard or reserved"),
        (f"*.{ZONE}", "is a wildcard or reserved"),
        ("canary.example.com", "the provider has no zone for canary.example.com"),
        ("a..b", "is not a valid DNS name"),
    ],
)
def test_canary_name_that_may_be_in_use_is_refused(
    check_runner: ProviderCheckRunner, name: str, message: str
) -> None:
    zone_version = check_runner.dns_setup.version()
    exit_code, _ = check_runner.text("--canary", name)
    assert exit_code == 1
    assert message in check_runner.stderr
    assert check_runner.dns_setup.version() == zone_version


def test_leftover_of_a_killed_canary_is_reported(check_runner: ProviderCheckRunner) -> None:
    check_runner.dns_setup.set_values(CANARY_NAME, "192.0.2.1")
    exit_code, _ = check_runner.text("--canary", CANARY_NAME)
    assert exit_code == 1
    assert "left over from a killed canary test; remove it manually" in check_runner.stderr
    check_runner.dns_setup.set_values(CANARY_NAME, "192.0.2.9")
    check_runner.text("--canary", CANARY_NAME)
    assert "remove it" not in check_runner.stderr


def test_a_foreign_zone_and_a_dry_run_get_no_canary(check_runner: ProviderCheckRunner) -> None:
    dns_setup = check_runner.dns_setup
    dns_setup.set_marker(OTHER_MARKER)
    zone_version = dns_setup.version()
    errors = check_runner.errors("--canary", CANARY_NAME)
    assert "belongs to owner id 'them' (another installation), so the test record" in errors[-1]
    exit_code, _ = check_runner.text("--canary", CANARY_NAME, "-dry-run")
    assert exit_code == 1
    assert "cannot be combined with --dry-run" in check_runner.stderr
    (error,) = check_runner.errors("--canary", CANARY_NAME, "-dry-run", "-owner-id=them")
    assert error.startswith(f"{CANARY_NAME}: --canary writes a test record")
    assert dns_setup.version() == zone_version


# ------------------------------------------------------------------------- when things go wrong


@pytest.mark.parametrize(
    "step_name",
    [
        "_acquire_fencing_token",
        "_create_canary",
        "_test_publish",
        "_test_withdrawal",
        "_test_fencing",
    ],
)
def test_an_interrupted_canary_is_removed(
    check_runner: ProviderCheckRunner, monkeypatch: pytest.MonkeyPatch, step_name: str
) -> None:
    """After Ctrl-C at any step, nothing is left behind, and the exit code reports a failure."""
    foreign_records = check_runner.dns_setup.foreign()
    original_step = getattr(CanaryTest, step_name)

    async def interrupt_step(canary: CanaryTest, *arguments: object) -> None:
        await original_step(canary, *arguments)
        os.kill(os.getpid(), signal.SIGINT)
        await trio.sleep_forever()

    monkeypatch.setattr(CanaryTest, step_name, interrupt_step)
    errors = check_runner.errors("--canary", CANARY_NAME)
    assert errors == [f"{CANARY_NAME}: the canary test was interrupted before it finished"]
    assert check_runner.dns_setup.values(CANARY_NAME) == set()
    assert check_runner.dns_setup.markers() == []
    assert check_runner.dns_setup.foreign() == foreign_records


@pytest.mark.parametrize(
    ("ttl_min", "error_class", "stored_ttl", "failure_text"),
    [
        (30, ProviderRefusal, 60, "; a TTL of 1 s was refused: at least 30 s"),
        (120, OutcomeUnknown, 300, "; a TTL of 60 s failed: at least 120 s"),
    ],
    ids=["service", "script"],
)
def test_refused_canary_ttl_is_reported_and_a_higher_one_is_tried(
    check_runner: ProviderCheckRunner,
    monkeypatch: pytest.MonkeyPatch,
    ttl_min: int,
    error_class: type[ProviderError],
    stored_ttl: int,
    failure_text: str,
) -> None:
    real_write = CanaryTest._write

    async def refuse_low_ttl(canary: CanaryTest, wanted: RRset | None, token: Any = None) -> float:
        if wanted is not None and wanted.ttl < ttl_min:
            error = error_class(f"at least {ttl_min} s")
            raise error if error_class is ProviderRefusal else PartlyWritten({wanted.key: error})
        return await real_write(canary, wanted, token)

    monkeypatch.setattr(CanaryTest, "_write", refuse_low_ttl)
    exit_code, report = check_runner.run_json("--canary", CANARY_NAME)
    assert exit_code == 0
    assert report["canary"]["ttl_stands"] == stored_ttl
    assert any(f["sentence"].endswith(failure_text) for f in report["findings"])


def test_canary_that_the_policy_refuses_is_reported_once(
    start_named: StartNamed, tmp_path: Path, capsys: Capture
) -> None:
    policy = UPDATE_POLICY.replace("zonesub A AAAA", "name www.%(zone)s. A AAAA")
    runner = ProviderCheckRunner(BindSetup(tmp_path, start_named, policy), tmp_path, capsys)
    exit_code, report = runner.run_json("--canary", CANARY_NAME)
    assert exit_code == 1
    problems = [f for f in report["findings"] if f["level"] != "ok"]
    assert [f["subject"] for f in problems] == [CANARY_NAME]
    assert f"to update {CANARY_NAME} (REFUSED)" in problems[0]["sentence"]
    assert not any("--canary" in finding["sentence"] for finding in report["findings"])
    assert report["canary"]["left"] is None
    assert runner.dns_setup.markers() == []


def test_a_canary_that_takes_too_long_is_removed(
    check_runner: ProviderCheckRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(canary: CanaryTest) -> None:
        await trio.sleep_forever()

    monkeypatch.setattr(CanaryTest, "_test_fencing", hang)
    monkeypatch.setattr(provider, "CHECK_S_MAX", 1.0)
    exit_code, stdout = check_runner.text("--canary", CANARY_NAME)
    assert exit_code == 1
    assert "took longer than 1 s" in check_runner.stderr
    assert "the canary test left nothing behind" in stdout
    assert check_runner.dns_setup.values(CANARY_NAME) == set()
    assert check_runner.dns_setup.markers() == []


def test_failed_canary_cleanup_reports_the_leftover_records(
    check_runner: ProviderCheckRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(canary: CanaryTest) -> float:
        raise ProviderTemporary("the disk is full")

    monkeypatch.setattr(CanaryTest, "_delete_canary", fail)
    monkeypatch.setattr(canary, "CLEANUP_S_MAX", 0.5)
    exit_code, report = check_runner.run_json("--canary", CANARY_NAME)
    assert (exit_code, report["canary"]["left"]) == (1, CANARY_NAME)
    messages = [f["sentence"] for f in report["findings"] if f["level"] == "error"]
    assert messages[0] == "the disk is full"
    assert f"{CANARY_NAME} A 192.0.2.1 may be left in {ZONE}" in messages[1]
    assert "could not be removed (the disk is full)" in messages[1]
    assert messages[1].endswith("remove it manually")
    assert f"'dnslb fence reset {ZONE} --config FILE'" in messages[2]
    assert check_runner.dns_setup.values(CANARY_NAME) == {"192.0.2.1"}


def test_canary_cleanup_keeps_an_address_written_by_another_writer(
    check_runner: ProviderCheckRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def write_externally(canary: CanaryTest) -> None:
        await trio.to_thread.run_sync(
            check_runner.dns_setup.set_values, CANARY_NAME, "198.51.100.9"
        )

    monkeypatch.setattr(CanaryTest, "_test_fencing", write_externally)
    monkeypatch.setattr(canary, "CLEANUP_S_MAX", 0.5)
    errors = check_runner.errors("--canary", CANARY_NAME)
    assert f"another writer changed {CANARY_NAME} A" in errors[0]
    assert check_runner.dns_setup.values(CANARY_NAME) == {"198.51.100.9"}


def test_an_instance_that_takes_the_zone_meanwhile_keeps_it(
    check_runner: ProviderCheckRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def claim_zone(canary: CanaryTest) -> None:
        await trio.to_thread.run_sync(check_runner.dns_setup.set_marker, OWN_MARKER)

    monkeypatch.setattr(CanaryTest, "_test_fencing", claim_zone)
    exit_code, report = check_runner.run_json("--canary", CANARY_NAME)
    assert (exit_code, report["canary"]["left"]) == (1, None)
    assert "a running dnslb has claimed the zone" in report["findings"][-2]["sentence"]
    assert check_runner.dns_setup.markers() == [OWN_MARKER]
    assert check_runner.dns_setup.values(CANARY_NAME) == set()


def test_ineffective_fencing_is_an_error(
    check_runner: ProviderCheckRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The provider behaves as if it compared nothing, and accepts a foreign token as ours."""
    monkeypatch.setattr(FencingToken, "_replace", lambda token, **changes: token)
    exit_code, report = check_runner.run_json("--canary", CANARY_NAME)
    assert (exit_code, report["canary"]["fence"]) == (1, "broken")
    assert check_runner.dns_setup.values(CANARY_NAME) == set()
    assert check_runner.dns_setup.markers() == []


def test_wildcard_answer_after_the_deletion_is_correct(
    start_named: StartNamed, tmp_path: Path, capsys: Capture
) -> None:
    runner = ProviderCheckRunner(BindSetup(tmp_path, start_named), tmp_path, capsys)
    runner.dns_setup.set_values(f"*.{ZONE}", canary.ADDRESS)
    exit_code, report = runner.run_json("--canary", CANARY_NAME)
    assert (exit_code, report["canary"]["deleted"][0]["sentence"]) == (
        0,
        "returns 192.0.2.1 (TTL 60)",
    )


@pytest.mark.parametrize(
    ("extra_change_count", "level", "text"),
    [(0, "warning", "lags behind"), (9, "error", "did not drop the withdrawn address 192.0.2.3")],
)
def test_server_that_keeps_the_withdrawn_address_is_an_error_unless_its_serial_lags(
    start_named: StartNamed,
    tmp_path: Path,
    capsys: Capture,
    extra_change_count: int,
    level: str,
    text: str,
) -> None:
    runner = ProviderCheckRunner(BindSetup(tmp_path, start_named), tmp_path, capsys)
    (tmp_path / "copy").mkdir()
    replica = BindSetup(tmp_path / "copy", start_named)
    replica.set_values(CANARY_NAME, canary.ADDRESS, canary.REMOVED_IP, ttl=1)
    for i in range(extra_change_count):
        replica.set_values(f"other{i}.{ZONE}", "198.51.100.1")
    servers = [f"127.0.0.1:{setup.named.port}" for setup in (runner.dns_setup, replica)]
    _, report = runner.run_json("--canary", CANARY_NAME, f"-verify-servers={','.join(servers)}")
    (finding,) = (
        finding for finding in report["findings"] if finding["level"] in ("warning", "error")
    )
    assert finding["level"] == level
    assert finding["sentence"].startswith(f"{servers[1]} {text}")
    assert f"{servers[1]} may still return the test record" in report["findings"][-1]["sentence"]
    assert runner.dns_setup.values(CANARY_NAME) == set()


def test_canary_works_with_zone_files_and_is_cleaned_up(tmp_path: Path, capsys: Capture) -> None:
    zone = tmp_path / f"{ZONE}.zone"
    zone.write_text(harness.ZONE)
    config = tmp_path / "dnslb.toml"
    config.write_text(
        f'election = "singleton"\nprovider = "file"\nfile-dir = "{tmp_path}"\n'
        'verify-servers = "off"\n'
        f'[lb]\n"{WWW}" = ["tcp://192.0.2.9:80"]\n'
    )
    assert run(["check", "provider", "-cfg", str(config), "--canary", CANARY_NAME]) == 0
    stdout = capsys.readouterr().out
    assert "no ownership marker is used" in stdout
    assert "the canary test left nothing behind" in stdout
    assert CANARY_NAME not in zone.read_text()
    assert "; nobody touches this\n" in zone.read_text()
