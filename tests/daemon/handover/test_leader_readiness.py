"""A member warns about what it would lack as the leader, before it leads."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from dnslb.api.alert_kinds import Kind
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.daemon.handover.leader_readiness import CHECK_INTERVAL_S, LeaderReadinessMonitor
from dnslb.daemon.handover.provider_access import (
    METERED_READ_INTERVAL_S,
    METERED_ROUND_LIMIT,
    PERMISSION_TEST_INTERVAL_S,
    ROUND_LIMIT,
)
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.zone_worker import READ_TIMEOUT_S
from dnslb.errors import CallDeferred, ProviderRefusal
from dnslb.model.election.successor_probe_messages import RefusedWrite
from dnslb.model.views.status import StatusAlert
from dnslb.net.system.systemd_credentials import RESTART_NOTE
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    UPDATE_POLICY,
    NamedZone,
    StartNamed,
    start_named,
)

__all__ = ["start_named"]


class Member:
    """A follower, which also stands in for its provider, its cluster and its alerts."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.warning = ""
        self.next_step = ""
        self.read_error = ""
        self.read_count = 0
        self.zone_reads: list[str] = []
        self.names = ["www.example.org"]
        self.missing_zones: set[str] = set()
        self.denied_zones: set[str] = set()
        self.write_error = ""
        self.write_delay_s = 0.0
        self.permission_tests: list[tuple[str, list[str]]] = []
        self.is_leader = False
        self.permits_by_name = False
        self.has_receiver_by_peer: dict[str, bool | None] = {}
        self.shown_alerts: list[StatusAlert] = []
        self.bundles = {"": ProviderBundle(self, raw_provider=self, is_watched=True)}
        self.config = self._load("")
        context = SimpleNamespace(
            instance_id="m2",
            alerts=self,
            bundles_by_provider=self.bundles,
            settings=lambda: self.config.to_settings(),
            is_leader=lambda: self.is_leader,
        )
        self.monitor = LeaderReadinessMonitor(self.config, context, self, lambda: self.shown_alerts)

    def _load(self, notify_table: str) -> Config:
        path = self.directory / "dnslb.toml"
        lb_table = "[lb]\n" + "".join(f'"{name}" = ["192.0.2.1"]\n' for name in self.names)
        path.write_text(f'election = "singleton"\n{lb_table}{notify_table}')
        return load_config([f"--config={path}"], {})

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.monitor.run)
            await trio.sleep(1)
            assert not self.warning
            yield
            nursery.cancel_scope.cancel()

    async def reload(self, notify_table: str = "") -> None:
        self.config = self._load(notify_table)
        self.monitor.reconfigure(self.config)
        await trio.sleep(1)

    async def find_zone(self, name: str) -> str | None:
        self.read_count += 1
        if self.read_error:
            raise ProviderRefusal(self.read_error)
        zone = name.partition(".")[2]
        return None if zone in self.missing_zones else zone

    async def read(self, zone: str, names: frozenset[str]) -> None:
        self.zone_reads.append(zone)

    async def rehearse(self, zone: str, names: list[str]) -> str:
        self.permission_tests.append((zone, names))
        await trio.sleep(self.write_delay_s)
        if zone in self.denied_zones:
            raise ProviderRefusal(f"no grant in {zone}")
        if self.write_error:
            raise ProviderRefusal(self.write_error)
        return "allowed"

    async def query_receivers(self) -> dict[str, bool | None]:
        return self.has_receiver_by_peer

    def put(self, severity: str, kind: Kind, subject: str, sentence: str, next_step: str) -> None:
        assert (severity, kind, subject) == ("warning", Kind.MEMBER_UNREADY, "m2")
        self.warning = sentence
        self.next_step = next_step

    def clear(self, kind: Kind, subject: str) -> None:
        self.warning = ""


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Member:
    async def run_without_thread(function, **options):
        return function()

    # The clock would jump while a thread runs.
    monkeypatch.setattr(trio.to_thread, "run_sync", run_without_thread)
    return Member(tmp_path)


async def test_missing_notify_script_warns_until_it_is_installed(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        script = member.directory / "notify"
        await member.reload(f'[notify]\ncommand = "{script}"')
        assert (
            f"cannot send notifications: '{script}' cannot be run: no such file" in member.warning
        )
        script.write_text("#!/bin/sh\n")
        script.chmod(0o500)
        await trio.sleep(CHECK_INTERVAL_S)
        assert not member.warning


async def test_missing_receiver_warns_only_if_another_member_has_one(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        member.has_receiver_by_peer = {"m1": True}
        await trio.sleep(CHECK_INTERVAL_S)
        assert "unlike m1, it has no [notify] receiver" in member.warning
        await member.reload('[notify]\nwebhook = "http://127.0.0.1/"')
        assert not member.warning


async def test_rejected_key_warns_from_the_second_read_until_a_reload_fixes_it(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        member.read_error = "the key was rejected"
        await trio.sleep(CHECK_INTERVAL_S)
        assert not member.warning
        await trio.sleep(CHECK_INTERVAL_S)
        assert member.warning.endswith("cannot update DNS: the key was rejected")
        member.read_error = ""
        await member.reload()
        assert not member.warning


@pytest.mark.parametrize(
    ("error", "command"),
    [("no permission", "dnslbctl reload"), (f"bad key; {RESTART_NOTE}", "systemctl restart dnslb")],
)
async def test_next_step_is_a_restart_if_a_reload_would_keep_the_old_secret(
    member: Member, autojump_clock: MockClock, error: str, command: str
) -> None:
    async with member.running():
        member.read_error = error
        await trio.sleep(2 * CHECK_INTERVAL_S)
        assert member.next_step == f"fix this on m2, then run {command} there"


async def test_key_that_may_only_read_warns_until_it_may_write(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        member.write_error = "the key may not update the zone"
        await trio.sleep(2 * CHECK_INTERVAL_S)
        assert member.warning.endswith("cannot update DNS: the key may not update the zone")
        member.write_error = ""
        await trio.sleep(CHECK_INTERVAL_S)
        assert not member.warning


@pytest.mark.slow
async def test_bind_key_without_a_grant_warns_and_changes_nothing(
    member: Member, start_named: StartNamed
) -> None:
    marker_only = 'update-policy { grant "dnslb-key." name _dnslb.%(zone)s. TXT; };'
    server = start_named(NamedZone("example.org", "www A 192.0.2.1\n", marker_only))
    serial = server.serial("example.org")
    provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests")
    member.bundles[""] = ProviderBundle(provider, raw_provider=provider, is_watched=True)
    async with member.running():
        with trio.fail_after(60):
            while not member.warning:
                await member.reload()
    await provider.aclose()
    assert "cannot update DNS: " in member.warning
    assert 'grant "dnslb-key." name www.example.org.' in member.warning
    assert server.serial("example.org") == serial


@pytest.mark.slow
@pytest.mark.parametrize("denied_zone", ["example.com", "example.org"])
async def test_bind_key_that_may_update_only_one_of_two_zones_warns(
    denied_zone: str, member: Member, start_named: StartNamed
) -> None:
    zones = ("example.com", "example.org")
    other_key_only = 'update-policy { grant "other-key." zonesub ANY; };'
    policies = {zone: other_key_only if zone == denied_zone else UPDATE_POLICY for zone in zones}
    server = start_named(*(NamedZone(zone, "www A 192.0.2.1\n", policies[zone]) for zone in zones))
    serials = [server.serial(zone) for zone in zones]
    provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests")
    member.bundles[""] = ProviderBundle(provider, raw_provider=provider, is_watched=True)
    member.names = [f"www.{zone}" for zone in zones]
    async with member.running():
        with trio.fail_after(60):
            while not member.warning:
                await member.reload()
    await provider.aclose()
    assert "cannot update DNS: " in member.warning
    assert [zone for zone in zones if zone in member.warning] == [denied_zone]
    assert [server.serial(zone) for zone in zones] == serials


@pytest.mark.parametrize("is_watched", [True, False])
@pytest.mark.parametrize(("zone_count", "names_per_zone"), [(25, 2), (1, 120)])
async def test_every_name_is_tested_once_in_rounds_of_limited_size(
    is_watched: bool,
    zone_count: int,
    names_per_zone: int,
    member: Member,
    autojump_clock: MockClock,
) -> None:
    limit = ROUND_LIMIT if is_watched else METERED_ROUND_LIMIT
    member.bundles[""] = ProviderBundle(member, raw_provider=member, is_watched=is_watched)
    member.names = [f"n{n}.z{z}.test" for n in range(names_per_zone) for z in range(zone_count)]
    tested: list[tuple[str, str]] = []
    async with member.running():
        await member.reload()
        for _ in range(zone_count + 12):
            assert len(member.permission_tests) <= limit.zones
            assert member.read_count <= limit.names + 1
            tested += [(zone, name) for zone, names in member.permission_tests for name in names]
            member.permission_tests.clear()
            member.read_count = 0
            await trio.sleep(CHECK_INTERVAL_S)
    assert sorted(tested) == sorted((name.partition(".")[2], name) for name in member.names)


@pytest.mark.slow
async def test_warning_about_a_late_zone_lasts_through_reloads_until_it_is_fixed(
    member: Member, autojump_clock: MockClock
) -> None:
    member.names = [f"www.z{number:02}.test" for number in range(3 * ROUND_LIMIT.zones)]
    member.denied_zones = {"z25.test", "z27.test"}
    async with member.running():
        await member.reload()
        await trio.sleep(3 * CHECK_INTERVAL_S)
        for _ in range(4):
            assert member.warning.endswith("no grant in z25.test")
            await member.reload()
        member.denied_zones.remove("z25.test")
        await member.reload()
        assert member.warning.endswith("no grant in z27.test")
        member.names.remove("www.z27.test")
        await member.reload()
        assert not member.warning


async def test_zone_that_the_credentials_do_not_show_warns(
    member: Member, autojump_clock: MockClock
) -> None:
    member.names = ["www.a.test", "www.b.test", "www.c.test"]
    member.missing_zones = {"b.test"}
    async with member.running():
        await member.reload()
        await trio.sleep(CHECK_INTERVAL_S)
        assert member.warning.endswith("the provider has no zone for www.b.test")


async def test_permission_test_that_hangs_warns(member: Member, autojump_clock: MockClock) -> None:
    async with member.running():
        member.write_delay_s = math.inf
        await trio.sleep(2 * (CHECK_INTERVAL_S + READ_TIMEOUT_S))
        assert "no response within" in member.warning


async def test_hosted_service_that_refuses_a_zone_is_tested_rarely(
    member: Member, autojump_clock: MockClock
) -> None:
    member.bundles[""] = ProviderBundle(member, raw_provider=member)
    member.names = ["www.a.test", "www.b.test"]
    member.denied_zones = {"b.test"}
    async with member.running():
        await member.reload()
        await trio.sleep(2 * METERED_READ_INTERVAL_S)
        assert [zone for zone, _ in member.permission_tests] == ["a.test", "b.test", "b.test"]
        assert len(member.zone_reads) == 2
        assert member.warning.endswith("no grant in b.test")


async def test_permission_to_write_is_tested_rarely_and_after_a_reload(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        await trio.sleep(PERMISSION_TEST_INTERVAL_S)
        assert member.permission_tests == [("example.org", ["www.example.org"])]
        await trio.sleep(CHECK_INTERVAL_S)
        assert len(member.permission_tests) == 2
        await member.reload()
        assert len(member.permission_tests) == 3


async def test_outage_that_the_leader_reports_is_no_fault_of_this_member(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        member.read_error = "no response"
        member.shown_alerts = [
            StatusAlert.new("critical", Kind.SERVER_SILENT, "ns1", "is down", "")
        ]
        await trio.sleep(10 * CHECK_INTERVAL_S)
        assert not member.warning


async def test_leader_makes_no_reads_of_its_own(member: Member, autojump_clock: MockClock) -> None:
    async with member.running():
        member.is_leader = True
        await trio.sleep(10 * CHECK_INTERVAL_S)
        assert member.read_count == 0


async def test_leader_tests_each_name_once_if_only_that_shows_its_permission(
    member: Member, autojump_clock: MockClock
) -> None:
    member.is_leader = member.permits_by_name = True
    member.bundles[""] = ProviderBundle(member, raw_provider=member)
    async with member.running():
        await trio.sleep(2 * PERMISSION_TEST_INTERVAL_S)
        assert member.permission_tests == [("example.org", ["www.example.org"])]
        member.names.append("api.example.org")
        member.write_error = "the policy omits api.example.org"
        await member.reload()
        await trio.sleep(METERED_READ_INTERVAL_S + CHECK_INTERVAL_S)
        assert member.warning.endswith("cannot update DNS: the policy omits api.example.org")
        member.write_error = ""
        await member.reload()
        assert not member.warning


async def test_hosted_service_is_read_rarely(member: Member, autojump_clock: MockClock) -> None:
    async with member.running():
        member.bundles[""] = ProviderBundle(member)
        member.read_error = "wrong password"
        await trio.sleep(2 * METERED_READ_INTERVAL_S)
        assert member.read_count == 2
        assert "wrong password" in member.warning


async def test_warning_stays_on_a_new_leader_until_a_test_passes(
    member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        member.write_error = "no grant"
        await trio.sleep(2 * CHECK_INTERVAL_S)
        member.is_leader = True
        await trio.sleep(10 * CHECK_INTERVAL_S)
        assert member.warning.endswith("cannot update DNS: no grant")
        member.write_error = ""
        await trio.sleep(CHECK_INTERVAL_S)
        assert not member.warning
        read_count = member.read_count
        await trio.sleep(2 * PERMISSION_TEST_INTERVAL_S)
        assert member.read_count == read_count


@pytest.mark.parametrize("later_peers", [{"m1": False}, {}], ids=["no receiver", "removed"])
async def test_missing_receiver_still_warns_while_the_other_member_does_not_respond(
    later_peers: dict[str, bool], member: Member, autojump_clock: MockClock
) -> None:
    async with member.running():
        for has_receiver in (True, None):
            member.has_receiver_by_peer = {"m1": has_receiver, "m0": None}
            await trio.sleep(2 * CHECK_INTERVAL_S)
            assert "unlike m1, it has no [notify] receiver" in member.warning
        member.has_receiver_by_peer = {**later_peers, "m0": None}
        await trio.sleep(CHECK_INTERVAL_S)
        assert not member.warning


async def test_call_that_is_left_to_the_leader_is_no_failure(
    member: Member, monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    async def defer(name: str) -> None:
        member.read_count += 1
        raise CallDeferred("the rate limit is nearly used up", 30)

    monkeypatch.setattr(member, "find_zone", defer)
    async with member.running():
        await trio.sleep(900)
        assert member.read_count > 3
        assert not member.warning


@pytest.mark.parametrize("names", [(), ("www.example.org",)], ids=["marker", "name"])
async def test_former_leader_warns_until_it_may_make_its_refused_write(
    autojump_clock: trio.testing.MockClock, member: Member, names: tuple[str, ...]
) -> None:
    async with member.running():
        await trio.sleep(2 * CHECK_INTERVAL_S)
        member.write_error = "read-only key"
        member.monitor.record_refusal(RefusedWrite("example.org", names), member.write_error)
        for pause_s in (1, 10 * CHECK_INTERVAL_S):
            await trio.sleep(pause_s)
            assert member.warning.endswith("cannot update DNS: read-only key")
            assert member.monitor.has_failed_test
        member.write_error = ""
        await trio.sleep(CHECK_INTERVAL_S)
        assert (member.warning, member.monitor.has_failed_test) == ("", False)
