"""Configurations of a real `named` in which reads succeed, but a failover would fail."""

import json
import shlex
from collections.abc import Collection
from functools import partial
from pathlib import Path

import pytest
import trio

from dnslb.cli.check.provider_readonly import ProviderFinding, ReadOnlyProviderCheck
from dnslb.cli.main import run
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.errors import ProviderRefusal
from dnslb.model.dns.records import Plan, RRsetChange, RRsetKey
from dnslb.net.clock import Clock
from dnslb.providers import features
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.alert_recorder import AlertRecorder
from tests.providers.bind.harness import TOKEN, WWW, ZONE, ShiftedClock, fence_of, open_provider
from tests.system.servers.named import UPDATE_POLICY, Named, NamedZone, StartNamed

NAMES = frozenset({WWW})
WWW_LINE = "www A 192.0.2.1\n"


class FakeZoneListener:
    """Implements `ZoneChangeListener` for one zone."""

    def __init__(self) -> None:
        self._send_channel, self._receive_channel = trio.open_memory_channel[str](100)

    def zones(self) -> Collection[str]:
        return [ZONE]

    polled_zones = zones

    def report_changed(self, zones: Collection[str]) -> None:
        for zone in zones:
            self._send_channel.send_nowait(zone)

    def report_unresponsive(self, why: str | None) -> None:
        assert why is None

    async def wait_for_change(self) -> None:
        with trio.fail_after(WAIT_TIMEOUT_S):
            await self._receive_channel.receive()


@pytest.mark.slow
async def test_denied_type_of_a_standby_is_a_blocker_before_it_exists(
    start_named: StartNamed,
) -> None:
    server = start_named(
        NamedZone(ZONE, WWW_LINE, 'update-policy { grant "dnslb-key." zonesub A TXT; };')
    )
    a_key, aaaa_key = RRsetKey(WWW, "A"), RRsetKey(WWW, "AAAA")
    async with open_provider(server) as provider:
        assert not (await provider.read(ZONE, NAMES, configured=frozenset({a_key}))).blockers
        assert await provider.caveat(ZONE) is None
        reading = await provider.read(ZONE, NAMES, configured=frozenset({a_key, aaaa_key}))
    assert list(reading.blockers) == [aaaa_key]
    assert f"the AAAA records of {WWW}" in reading.blockers[aaaa_key].cause


async def start_named_without_keys(start_named: StartNamed, inline_signing: str) -> Named:
    options = f"{UPDATE_POLICY} dnssec-policy default; inline-signing {inline_signing};"
    server = start_named(NamedZone(ZONE, WWW_LINE, options))
    async with open_provider(server) as provider:
        with trio.fail_after(WAIT_TIMEOUT_S):
            while (caveat := await provider.caveat(ZONE)) is None:  # noqa: ASYNC110
                await trio.sleep(0.02)
    assert caveat.is_warning
    assert "private keys" in caveat.text
    for key_file in server.directory.glob("K*.private"):
        key_file.unlink()
    return server


async def test_servfail_of_a_zone_without_private_keys_names_that_cause(
    start_named: StartNamed,
) -> None:
    server = await start_named_without_keys(start_named, "no")
    async with open_provider(server) as provider:
        with pytest.raises(ProviderRefusal, match=r"SERVFAIL.*'no active private keys'"):
            await fence_of(provider).take(ZONE, TOKEN)
    assert "no active private keys" in server.log


@pytest.mark.slow
async def test_inline_signed_zone_that_does_not_serve_the_marker_is_blocked(
    start_named: StartNamed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dnslb.providers.bind.dnssec_signing_check.POLL_INTERVAL_S", 0.02)
    server, clock, listener = (
        await start_named_without_keys(start_named, "yes"),
        ShiftedClock(),
        FakeZoneListener(),
    )
    async with (
        open_provider(server, fence_token=TOKEN, clock=clock) as provider,
        trio.open_nursery() as nursery,
    ):
        assert not (await provider.read(ZONE, NAMES)).blockers
        nursery.start_soon(provider.watch, listener)
        clock.mono += 60
        while not (blockers_by_key := (await provider.read(ZONE, NAMES)).blockers):
            await listener.wait_for_change()
        nursery.cancel_scope.cancel()
    assert "does not serve them" in blockers_by_key[RRsetKey(WWW, "A")].cause


def load_file_provider_config(server: Named, home: Path, *extra_flags: str) -> Config:
    flags = ["-election", "singleton", "-instance-id", "t1", "-provider", "file", *extra_flags]
    flags += ["-file-dir", str(server.directory), "-verify-servers", f"127.0.0.1:{server.port}"]
    return load_config([*flags, "-lb", f"{WWW}=http://127.0.0.1:9"], {"HOME": str(home)})


async def check_provider(config: Config, clock: Clock) -> list[ProviderFinding]:
    findings: list[ProviderFinding] = []
    await ReadOnlyProviderCheck(
        config, make_provider_bundle(config, clock, may_share_state=True), findings.append
    ).run()
    return [finding for finding in findings if finding.level != "ok"]


@pytest.mark.slow
@pytest.mark.parametrize("reload_command", ["", "true", "rndc"])
async def test_zone_file_is_blocked_unless_named_serves_the_test_record(
    start_named: StartNamed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reload_command: str
) -> None:
    monkeypatch.setattr("dnslb.providers.zonefile.reload_probe.POLL_INTERVAL_S", 0.02)
    server, clock, listener = (
        start_named(NamedZone(ZONE, WWW_LINE, "")),
        ShiftedClock(),
        FakeZoneListener(),
    )
    reload_works = reload_command == "rndc"
    reload_command = (
        shlex.join(server.rndc_command("reload", "{zone}")) if reload_works else reload_command
    )
    config = load_file_provider_config(
        server, tmp_path, *(["-file-reload-command", reload_command] if reload_command else [])
    )
    zone_file = server.directory / f"{ZONE}.db"
    original_text = zone_file.read_text()
    (notice_finding,) = await check_provider(config, clock)
    assert (notice_finding.level, zone_file.read_text()) == (
        "info" if reload_command else "warning",
        original_text,
    )
    expected_text = (
        "zone reloading was not tested" if reload_command else "no file-reload-command is set"
    )
    assert expected_text in notice_finding.sentence

    bundle = make_provider_bundle(config, clock, may_share_state=True)
    provider = bundle.provider
    assert isinstance(bundle.raw_provider, features.Background)
    assert isinstance(bundle.raw_provider, features.Watcher)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(bundle.raw_provider.run, AlertRecorder())
        nursery.start_soon(bundle.raw_provider.watch, listener)
        while not (reading := await provider.read(ZONE, NAMES)).needs_test_write:
            await listener.wait_for_change()
        (rrset,) = reading.rrsets.values()
        change = RRsetChange(rrset.key, rrset, rrset, "a test", "configuration", is_renewal=True)
        await (await provider.prepare(Plan(ZONE, (change,), 1, reading.basis), TOKEN)).send()
        assert zone_file.read_text().startswith(
            original_text.replace("hostmaster 1 ", "hostmaster 2 ")
        )
        with trio.fail_after(WAIT_TIMEOUT_S):
            query_serial = partial(trio.to_thread.run_sync, server.serial, ZONE)
            while reload_works and await query_serial() != 2:  # noqa: ASYNC110
                await trio.sleep(0.02)
        clock.mono = clock.wall = 100
        while not (reload_works or (await provider.read(ZONE, NAMES)).blockers):
            await listener.wait_for_change()
        nursery.cancel_scope.cancel()
    (finding,) = await check_provider(config, clock)
    assert finding.level == ("info" if reload_works else "error")


@pytest.mark.slow
async def test_check_provider_warns_of_a_name_covered_by_a_wildcard(
    start_named: StartNamed, tmp_path: Path
) -> None:
    server = start_named(NamedZone(ZONE, "* A 192.0.2.9\n* MX 10 ns1\n", ""))
    findings = await check_provider(load_file_provider_config(server, tmp_path), Clock())
    (finding,) = [finding for finding in findings if finding.subject == WWW]
    assert finding.level == "warning"
    assert f"answered by the wildcard *.{ZONE}. " in finding.sentence


@pytest.mark.slow
@pytest.mark.parametrize(("extra_records", "is_held"), [("", False), ("* MX 10 ns1\n", True)])
async def test_check_provider_predicts_whether_adopt_existing_covers_a_wildcard(
    start_named: StartNamed, tmp_path: Path, extra_records: str, is_held: bool
) -> None:
    server = start_named(NamedZone(ZONE, f"* A 192.0.2.9\n{extra_records}", ""))
    findings = await check_provider(
        load_file_provider_config(server, tmp_path, "-adopt-existing"), Clock()
    )
    (finding,) = [finding for finding in findings if finding.subject == WWW]
    assert finding.level == ("warning" if is_held else "info")
    assert ("needs approval" in finding.sentence) == is_held


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "error"),
    [
        (
            ["-verify-servers", "127.0.0.1:{port}"],
            "no name server returned the test record within 1 s",
        ),
        (
            ["-verify-servers", "off", "-file-reload-command", "false"],
            "'false' failed (exit code 1)",
        ),
    ],
    ids=["no command", "failing command"],
)
def test_canary_fails_if_the_zone_file_is_not_reloaded(
    start_named: StartNamed, capsys: pytest.CaptureFixture[str], flags: list[str], error: str
) -> None:
    server = start_named(NamedZone(ZONE, WWW_LINE, ""))
    flags = [flag.format(port=server.port) for flag in flags]
    flags += ["-election", "singleton", "-provider", "file", "-file-dir", str(server.directory)]
    flags += ["-verify-timeout", "1", "--canary", f"canary.{ZONE}", "--json"]
    assert run(["check", "provider", *flags]) == 1
    findings = json.loads(capsys.readouterr().out)["findings"]
    assert error in next(finding["sentence"] for finding in findings if finding["level"] == "error")
