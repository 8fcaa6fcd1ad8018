"""Zone files on a real disk: what is preserved, what is refused, and the state after a failure."""

import errno
import os
import stat
import struct
import sys
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.errors import (
    ConfigError,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.net.clock import Clock
from dnslb.providers.zonefile import (
    disk as disk_module,
    provider as provider_module,
    reload as reload_module,
)
from dnslb.providers.zonefile.provider import ZoneFileProvider
from dnslb.providers.zonefile.serial_store import StaleSerialMonitor
from dnslb.providers.zonefile.writer import FULL_CHECK_BYTES_MAX
from tests.fake_clock import FakeClock
from tests.programs import require_program
from tests.providers.alert_recorder import AlertRecorder

# ruff: noqa: ASYNC240 -- a test may block its own loop for a small file


ZONE = "example.org"
WWW_KEY = RRsetKey("www.example.org", "A")
MANAGED_NAMES = frozenset({WWW_KEY.name})
TOKEN = FencingToken("tests", 1, 0, "nonce")
TEXT = """\
$TTL 300
@ SOA ns1 hostmaster 7 3600 900 1w 300
@ NS ns1
www 60 A 192.0.2.1
mail A 192.0.2.99
"""


@pytest.fixture
def zone_path(tmp_path: Path) -> Path:
    file = tmp_path / "zones" / f"{ZONE}.zone"
    file.parent.mkdir()
    file.write_text(TEXT)
    return file


def make_provider_for(
    zone_path: Path, reload_command: str | None = None, wall_at: float = 0.0
) -> ZoneFileProvider:
    return ZoneFileProvider(zone_path.parent, reload_command, clock=FakeClock(wall_at=wall_at))


@pytest.mark.parametrize(
    "name", ["db.example.org", "example.org.db", "Example.org.zone", "db.EXAMPLE.org"]
)
async def test_zone_file_is_found_under_other_common_file_names(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text(TEXT)
    provider = ZoneFileProvider(tmp_path)
    assert await provider.find_zone(WWW_KEY.name) == ZONE
    await write(provider)
    assert "www 60 A 192.0.2.2" in (tmp_path / name).read_text()
    assert os.listdir(tmp_path) == [name]


async def test_explicitly_configured_zone_file_takes_precedence(
    zone_path: Path, tmp_path: Path
) -> None:
    other_file = tmp_path / "elsewhere"
    other_file.write_text(TEXT)
    provider = ZoneFileProvider(zone_path.parent, paths_by_zone={ZONE: other_file})
    assert await provider.find_zone(WWW_KEY.name) == ZONE
    await write(provider)
    assert "192.0.2.2" in other_file.read_text()
    assert zone_path.read_text() == TEXT


async def test_ambiguous_zone_file_candidates_are_refused(tmp_path: Path) -> None:
    for name in ("db.example.org", "example.org.db", "db.local"):
        (tmp_path / name).write_text(TEXT)
    provider = ZoneFileProvider(tmp_path)
    with pytest.raises(
        ProviderRefusal, match=r"db\.example\.org and example\.org\.db.* file-zones"
    ):
        await provider.find_zone(WWW_KEY.name)
    # On Debian that is the zone localhost.
    assert await provider.find_zone("www.local") is None


def www_rrset(*values: str) -> RRset:
    return RRset(WWW_KEY, 60, tuple(sorted(values)))


def change_plan(old_rrset: RRset, new_rrset: RRset) -> Plan:
    return Plan(ZONE, (RRsetChange(WWW_KEY, old_rrset, new_rrset, "a test", "health"),), 0)


FAILOVER_PLAN = change_plan(www_rrset("192.0.2.1"), www_rrset("192.0.2.2"))


async def write(provider: ZoneFileProvider, plan: Plan = FAILOVER_PLAN) -> tuple[str, ...]:
    prepared_write = await provider.prepare(plan, TOKEN)
    try:
        notices = (await prepared_write.send()).notices
    finally:
        await prepared_write.aclose()
    assert await provider.review(plan) is None
    return notices


def is_only_file_in_directory(zone_path: Path) -> bool:
    return [entry.name for entry in zone_path.parent.iterdir()] == [zone_path.name]


async def test_write_preserves_mode_and_owner_and_leaves_no_temporary_file(zone_path: Path) -> None:
    zone_path.chmod(0o640)
    if os.getuid() == 0:
        os.chown(zone_path, 12345, 54321)
    old_stat = zone_path.stat()
    await write(make_provider_for(zone_path))
    new_stat = zone_path.stat()
    assert zone_path.read_text() == TEXT.replace("192.0.2.1\n", "192.0.2.2\n").replace(" 7 ", " 8 ")
    assert new_stat.st_ino != old_stat.st_ino
    assert stat.S_IMODE(new_stat.st_mode) == 0o640
    assert (new_stat.st_uid, new_stat.st_gid) == (old_stat.st_uid, old_stat.st_gid)
    assert is_only_file_in_directory(zone_path)


async def test_write_through_symlink_preserves_the_link(zone_path: Path, tmp_path: Path) -> None:
    target = tmp_path / "elsewhere"
    zone_path.rename(target)
    zone_path.symlink_to(target)
    await write(make_provider_for(zone_path))
    assert zone_path.is_symlink()
    assert "192.0.2.2" in target.read_text()


async def test_large_file_is_written_as_intended_without_reading_it_whole_again(
    zone_path: Path,
) -> None:
    filler = "".join(f"host{i} A 198.51.100.{i % 256}\n" for i in range(11_000))
    zone_path.write_text(TEXT + filler)
    assert zone_path.stat().st_size > FULL_CHECK_BYTES_MAX
    await write(make_provider_for(zone_path))
    expected_text = TEXT.replace("192.0.2.1\n", "192.0.2.2\n").replace(" 7 ", " 8 ")
    assert zone_path.read_text() == expected_text + filler


async def test_serial_stays_ahead_of_what_was_served_before(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    zone_path.write_text(TEXT.replace(" 7 ", " 2025010203 "))
    await provider.read(ZONE, MANAGED_NAMES)
    zone_path.write_text(TEXT)  # an old copy is put back
    await write(provider)
    assert " 2025010204 " in zone_path.read_text()


async def test_address_in_an_included_file_is_read_and_never_duplicated(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    zone_path.write_text(TEXT.replace("www 60 A 192.0.2.1\n", "$INCLUDE common\n"))
    with pytest.raises(ProviderRefusal, match=r"'common', .* was not found .* an absolute path"):
        await provider.read(ZONE, MANAGED_NAMES)
    included_file = zone_path.parent.parent / "common"  # below the directory of `named`
    included_file.write_text("www 60 A 192.0.2.1\n")
    assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets == {WWW_KEY: www_rrset("192.0.2.1")}
    with pytest.raises(ProviderRefusal, match="comes from the included file common"):
        await write(provider)
    included_file.write_text("mail 60 A 192.0.2.1\n")
    assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets == {}
    (zone_path.parent / "common").write_text("www 60 A 192.0.2.1\n")
    with pytest.raises(ProviderRefusal, match="is ambiguous"):
        await make_provider_for(zone_path).read(ZONE, MANAGED_NAMES)


@pytest.mark.parametrize("file_kind", ["missing", "directory", "link to nothing", "pipe", "loop"])
async def test_unusable_zone_file_is_an_error(zone_path: Path, file_kind: str) -> None:
    zone_path.unlink()
    if file_kind == "directory":
        zone_path.mkdir()
    elif file_kind == "link to nothing":
        zone_path.symlink_to("nowhere")
    elif file_kind == "pipe":
        os.mkfifo(zone_path)
    elif file_kind == "loop":
        zone_path.symlink_to(zone_path.name)
    provider = make_provider_for(zone_path)
    with pytest.raises(ProviderRefusal, match=r"example\.org\.zone"):
        await provider.read(ZONE, MANAGED_NAMES)
    with pytest.raises(ProviderRefusal):
        await provider.prepare(FAILOVER_PLAN, TOKEN)
    if file_kind != "missing":  # a broken link must not send us to the zone above
        with pytest.raises(ProviderRefusal):
            await provider.find_zone(WWW_KEY.name)


async def test_missing_directory_is_an_error_not_a_missing_zone(tmp_path: Path) -> None:
    provider = ZoneFileProvider(tmp_path / "missing")
    with pytest.raises(ProviderRefusal, match=r"directory .*missing does not exist"):
        await provider.find_zone(WWW_KEY.name)


async def test_delegated_name_is_refused(zone_path: Path) -> None:
    zone_path.write_text(TEXT + "sub NS ns.example.net.\n")
    provider = make_provider_for(zone_path)
    with pytest.raises(ProviderRefusal, match=r"below the NS record of sub\.example\.org"):
        await provider.find_zone("www.sub.example.org")
    assert await provider.find_zone(WWW_KEY.name) == ZONE


NAMED_DUMP_TEXT = TEXT.replace(
    "$TTL 300\n", "$ORIGIN .\n$TTL 300\t; 5 minutes\n$ORIGIN example.org.\n"
)


def write_bind_journal(zone_path: Path, serial: int) -> None:
    """Write a journal beside the zone file as `named` does, with changes up to ``serial``."""
    header = struct.pack(">16sIIII", b";BIND LOG V9.2\n", 1, 512, serial, 990)
    Path(f"{zone_path}.jnl").write_bytes(header.ljust(64, b"\0"))


async def test_journal_with_newer_changes_means_that_named_owns_the_file(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    prepared_write = await provider.prepare(FAILOVER_PLAN, TOKEN)
    write_bind_journal(zone_path, 8)
    with pytest.raises(ProviderRefusal, match=r"up to serial 8.* serial 7.* serial above 8"):
        await provider.read(ZONE, MANAGED_NAMES)
    with pytest.raises(ProviderRefusal, match="has a BIND journal"):
        await prepared_write.send()
    await prepared_write.aclose()
    assert zone_path.read_text() == TEXT


@pytest.mark.parametrize(
    "text", [NAMED_DUMP_TEXT, "example.org.\t\t\t\t      60 IN SOA\tns1" + TEXT[27:]]
)
async def test_file_written_by_named_is_refused_if_it_has_a_journal(
    zone_path: Path, text: str
) -> None:
    zone_path.write_text(text)
    await make_provider_for(zone_path).read(
        ZONE, MANAGED_NAMES
    )  # without a journal, an operator put it here
    write_bind_journal(zone_path, 7)
    with pytest.raises(
        ProviderRefusal, match=r"named rewrites this file itself.* provider = .bind"
    ):
        await make_provider_for(zone_path).read(ZONE, MANAGED_NAMES)


async def test_file_with_unparsable_journal_is_refused(zone_path: Path) -> None:
    for header in (b"", b"something else".ljust(64)):
        Path(f"{zone_path}.jnl").write_bytes(header)
        with pytest.raises(ProviderRefusal, match="named rewrites this file itself"):
            await make_provider_for(zone_path).read(ZONE, MANAGED_NAMES)


async def test_static_zone_may_have_a_journal(zone_path: Path) -> None:
    """`named` keeps one with inline-signing and ixfr-from-differences."""
    write_bind_journal(zone_path, 7)
    provider = make_provider_for(zone_path)
    await write(provider)
    write_bind_journal(zone_path, 8)
    zone_path.write_text(TEXT)  # a template with an older serial is put back
    await write(provider)
    assert "192.0.2.2" in zone_path.read_text()
    assert " 9 " in zone_path.read_text()


async def test_older_serial_is_noticed_and_raised(zone_path: Path) -> None:
    """An operator deploys their own version of the file, in which our addresses are correct."""
    provider = make_provider_for(zone_path)
    await write(provider)
    await write(provider, change_plan(www_rrset("192.0.2.2"), www_rrset("192.0.2.1")))
    assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell
    zone_path.write_text(TEXT.replace(" 7 ", " 8 ").replace("192.0.2.99", "192.0.2.98"))
    reading = await provider.read(ZONE, MANAGED_NAMES)
    assert reading.serial_fell
    deployed_text, current_rrset = zone_path.read_text(), reading.rrsets[WWW_KEY]
    renewal = RRsetChange(WWW_KEY, current_rrset, current_rrset, "a test", "drift", is_renewal=True)
    await write(provider, Plan(ZONE, (renewal,), 0))
    assert zone_path.read_text() == deployed_text.replace(" 8 ", " 10 ")
    assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("serial", ["0", "7", "8"])
async def test_content_change_without_serial_increase_is_detected_and_fixed(
    zone_path: Path, tmp_path: Path, serial: str, is_restarted: bool
) -> None:
    """A deployment from git, also while dnslb was stopped. The serial before was 8."""
    state_file = tmp_path / "versions"
    provider = ZoneFileProvider(zone_path.parent, clock=FakeClock(), state_file=state_file)
    await write(provider)
    assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell
    if is_restarted:
        await provider.aclose()
        provider = ZoneFileProvider(zone_path.parent, clock=FakeClock(), state_file=state_file)
        assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell
    deployed_text = (
        zone_path.read_text().replace(" 8 ", f" {serial} ").replace("192.0.2.99", "192.0.2.98")
    )
    zone_path.write_text(deployed_text)
    reading = await provider.read(ZONE, MANAGED_NAMES)
    assert reading.serial_fell
    current_rrset = reading.rrsets[WWW_KEY]
    renewal = RRsetChange(WWW_KEY, current_rrset, current_rrset, "a test", "drift", is_renewal=True)
    await write(provider, Plan(ZONE, (renewal,), 0))
    assert zone_path.read_text() == deployed_text.replace(f" {serial} ", " 9 ")
    assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell


async def test_included_file_change_without_serial_increase_is_detected(zone_path: Path) -> None:
    included_file = zone_path.parent / "more"
    included_file.write_text("mail A 192.0.2.99\n")
    zone_path.write_text(TEXT.replace("mail A 192.0.2.99\n", "$INCLUDE more\n"))
    provider = make_provider_for(zone_path)
    assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell
    included_file.write_text("mail A 192.0.2.98\n")
    assert (await provider.read(ZONE, MANAGED_NAMES)).serial_fell


async def test_corrupt_serial_cache_is_ignored_and_rewritten(
    zone_path: Path, tmp_path: Path
) -> None:
    state_file = tmp_path / "versions"
    for corrupt_text in ("", "[]", '{"example.org": 7}', '{"example.org": [1, 2, 3, 4, 5]}'):
        state_file.write_text(corrupt_text)
        provider = ZoneFileProvider(zone_path.parent, clock=FakeClock(), state_file=state_file)
        assert not (await provider.read(ZONE, MANAGED_NAMES)).serial_fell
        await provider.aclose()
        assert "[7, " in state_file.read_text()


async def test_serial_that_was_not_increased_raises_a_warning(
    autojump_clock: trio.testing.MockClock,
) -> None:
    recorder, stale_serial_by_zone = AlertRecorder(), {ZONE: 7}
    zones = [ZONE, "good.example"]
    monitor = StaleSerialMonitor(
        lambda: zones, stale_serial_by_zone.get, Path("zones").joinpath, Clock()
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run, recorder)
        await trio.sleep(12)
        assert recorder.alerts_by_key == {}
        await trio.sleep(10)
        ((severity, message),) = recorder.alerts_by_key.values()
        assert severity == "warning"
        assert "its SOA serial was not increased above 7" in message
        stale_serial_by_zone.clear()
        await trio.sleep(10)
        assert recorder.alerts_by_key == {}
        nursery.cancel_scope.cancel()


async def test_read_only_or_hard_linked_file_is_refused(
    zone_path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    os.link(zone_path, tmp_path / "twin")
    with pytest.raises(ProviderRefusal, match="2 hard links"):
        await write(make_provider_for(zone_path))
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    for uid, advice in (
        (0, "make it writable"),
        (zone_path.stat().st_uid + 1, "make the dnslb user its owner"),
    ):
        monkeypatch.setattr(os, "geteuid", lambda user=uid: user)
        with pytest.raises(ProviderRefusal, match=f"read-only for the dnslb user; {advice}"):
            await write(make_provider_for(zone_path))
    assert zone_path.read_text() == TEXT


async def test_edit_of_other_records_between_reading_and_writing_is_kept(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    await provider.read(ZONE, MANAGED_NAMES)
    edited_text = TEXT.replace("192.0.2.99", "192.0.2.98")
    zone_path.write_text(edited_text)
    await write(provider)
    assert zone_path.read_text() == edited_text.replace("192.0.2.1\n", "192.0.2.2\n").replace(
        " 7 ", " 8 "
    )


async def test_any_edit_after_the_preparation_is_a_conflict(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    prepared_write = await provider.prepare(FAILOVER_PLAN, TOKEN)
    status = zone_path.stat()
    zone_path.write_text(TEXT.replace("192.0.2.99", "192.0.2.98"))
    os.utime(zone_path, ns=(status.st_atime_ns, status.st_mtime_ns))  # same size, same time
    with pytest.raises(ProviderConflict, match="modified by another process"):
        await prepared_write.send()
    await prepared_write.aclose()
    assert "192.0.2.98" in zone_path.read_text()
    assert is_only_file_in_directory(zone_path)


async def test_recently_modified_file_is_not_read_until_it_is_stable(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FakeClock(wall_at=1_000_000.0 - trio.current_time())
    provider = ZoneFileProvider(zone_path.parent, clock=clock)
    await provider.read(ZONE, MANAGED_NAMES)
    zone_path.write_text("\n".join(TEXT.splitlines()[:3]) + "\n")  # half a file, yet a valid zone
    os.utime(zone_path, (1_000_000.0, 1_000_000.0))
    sleeps_s: list[float] = []

    async def keep_editing(seconds: float) -> None:
        sleeps_s.append(seconds)
        os.utime(zone_path, (clock.now().wall, clock.now().wall))

    async def stop_editing(seconds: float) -> None:
        clock.jump_wall(seconds)

    monkeypatch.setattr(trio, "sleep", keep_editing)
    with pytest.raises(ProviderTemporary, match="modified less than 1 s ago") as exc_info:
        await provider.read(ZONE, MANAGED_NAMES)
    assert (exc_info.value.retry_after_s, sleeps_s) == (1.0, [1.0] * 5)
    with pytest.raises(ProviderTemporary):
        await provider.prepare(FAILOVER_PLAN, TOKEN)
    monkeypatch.setattr(trio, "sleep", stop_editing)
    assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets == {}


def make_failing_stub(error: int, calls: list[str], name: str) -> Callable[..., object]:
    def fail(*arguments: object, **kwargs: object) -> object:
        calls.append(name)
        raise OSError(error, os.strerror(error))

    return fail


@pytest.mark.parametrize("syscall", ["open", "fsync", "fchmod", "rename"])
@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO, errno.EROFS])
async def test_failure_at_any_step_leaves_the_old_file(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch, syscall: str, error: int
) -> None:
    provider = make_provider_for(zone_path)
    await provider.read(ZONE, MANAGED_NAMES)
    calls: list[str] = []
    real_open, fail = os.open, make_failing_stub(error, calls, syscall)

    def open_or_fail(path: Path, flags: int, mode: int = 0o777) -> object:
        return fail() if flags & os.O_CREAT else real_open(path, flags, mode)

    with monkeypatch.context() as patch:
        patch.setattr(os, syscall, open_or_fail if syscall == "open" else fail)
        error_class = ProviderRefusal if error == errno.EROFS else ProviderTemporary
        with pytest.raises(error_class, match=os.strerror(error)):
            await write(provider)
    assert calls == [syscall]
    assert zone_path.read_text() == TEXT
    assert is_only_file_in_directory(zone_path)
    await write(provider)
    assert "192.0.2.2" in zone_path.read_text()


async def test_directory_that_cannot_be_synced_is_an_unknown_outcome(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    provider = make_provider_for(zone_path)
    prepared_write = await provider.prepare(FAILOVER_PLAN, TOKEN)
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", make_failing_stub(errno.EIO, [], "fsync"))
        with pytest.raises(OutcomeUnknown, match="directory could not be synced"):
            await prepared_write.send()
    await prepared_write.aclose()
    assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets == {WWW_KEY: www_rrset("192.0.2.2")}


async def test_every_error_of_reading_is_a_provider_error(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for error in (errno.EACCES, errno.EIO, errno.EMFILE, errno.ESTALE):
        with monkeypatch.context() as patch:
            patch.setattr(os, "read", make_failing_stub(error, [], "read"))
            with pytest.raises(ProviderError, match=os.strerror(error)):
                await make_provider_for(zone_path).read(ZONE, MANAGED_NAMES)


async def test_stale_temporary_files_are_removed(zone_path: Path) -> None:
    stale_file, recent_file = (
        zone_path.with_name(f".{zone_path.name}.dnslb-{name}") for name in ("old", "young")
    )
    for temp_file in (stale_file, recent_file):
        temp_file.touch()
    os.utime(stale_file, (1, 1))
    await write(make_provider_for(zone_path))
    assert not stale_file.exists()
    assert recent_file.exists()


def python_command(script: str) -> str:
    return f"{sys.executable} -c '{script}' {{zone}} {{file}}"


async def test_reload_command_runs_after_the_write(zone_path: Path, tmp_path: Path) -> None:
    output_file = tmp_path / "said"
    script = f'import sys; open("{output_file}", "w").write(sys.argv[1] + open(sys.argv[2]).read())'
    assert await write(make_provider_for(zone_path, python_command(script))) == ()
    assert output_file.read_text() == ZONE + zone_path.read_text()
    assert "192.0.2.2" in zone_path.read_text()


def resize_plan(name: str, new_count: int, old_count: int = 0) -> Plan:
    """``name`` from ``old_count`` to ``new_count`` addresses."""
    key = RRsetKey(f"{name}.{ZONE}", "A")
    old_rrset, new_rrset = (
        RRset(key, 60, tuple(sorted(f"198.51.100.{i}" for i in range(address_count))))
        if address_count
        else None
        for address_count in (old_count, new_count)
    )
    return Plan(ZONE, (RRsetChange(key, old_rrset, new_rrset, "a test", "health", "a test"),), 0)


async def test_name_that_makes_servers_refuse_the_zone_is_not_written(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    with pytest.raises(
        ProviderRefusal, match=r"my_app\.example\.org contains an underscore.*by hand"
    ):
        await write(provider, resize_plan("my_app", 1))
    assert zone_path.read_text() == TEXT
    zone_path.write_text(TEXT + "their_app 60 IN A 192.0.2.9\n")  # so their server loads such names
    await write(provider, resize_plan("my_app", 1))
    assert "my_app" in zone_path.read_text()


async def test_more_records_than_servers_load_are_not_written(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    await write(provider, resize_plan("many", 100))
    with pytest.raises(
        ProviderRefusal, match=r"would have 101 records.* more than 100 in one RRset"
    ):
        await write(provider, resize_plan("many", 101, old_count=100))
    many_records = "".join(f"lots 60 A 198.51.100.{i}\n" for i in range(150))
    zone_path.write_text(TEXT + many_records)  # so their server loads that many
    await write(provider, resize_plan("lots", 120, old_count=150))
    assert zone_path.read_text().count("lots") == 120


@pytest.mark.slow
async def test_previously_loaded_records_can_be_restored_despite_server_limits(
    zone_path: Path,
) -> None:
    """The file itself records this, so it survives time, restarts and a change of writer."""
    many_records = "".join(f"many 60 A 198.51.100.{i}\n" for i in range(101))
    zone_path.write_text(f"{TEXT}my_app 60 A 198.51.100.0\n{many_records}")
    await write(make_provider_for(zone_path), resize_plan("my_app", 0, old_count=1))
    await write(make_provider_for(zone_path), resize_plan("many", 100, old_count=101))
    withdrawn_text = zone_path.read_text()
    assert "my_app" not in withdrawn_text
    for _ in range(2):
        await write(make_provider_for(zone_path), resize_plan("my_app", 1))
        await write(make_provider_for(zone_path), resize_plan("many", 101, old_count=100))
        await write(make_provider_for(zone_path), resize_plan("my_app", 0, old_count=1))
        await write(make_provider_for(zone_path), resize_plan("many", 100, old_count=101))
    assert len(zone_path.read_text().splitlines()) == len(withdrawn_text.splitlines())


@pytest.mark.slow
async def test_previously_loaded_record_can_be_restored_after_file_redeployment(
    zone_path: Path, tmp_path: Path
) -> None:
    """A deployment while the name is out of DNS brings neither the record nor the comment."""
    state_file = tmp_path / "memory"
    zone_path.write_text(f"{TEXT}my_app 60 A 198.51.100.0\n")
    provider = ZoneFileProvider(zone_path.parent, clock=FakeClock(), state_file=state_file)
    await write(provider, resize_plan("my_app", 0, old_count=1))
    await provider.aclose()
    zone_path.write_text(TEXT)
    provider = ZoneFileProvider(zone_path.parent, clock=FakeClock(), state_file=state_file)
    await write(provider, resize_plan("my_app", 1))
    assert "my_app" in zone_path.read_text()


async def test_drift_repair_can_restore_a_name_with_an_underscore(zone_path: Path) -> None:
    (change,) = resize_plan("my_app", 1).changes
    await write(make_provider_for(zone_path), Plan(ZONE, (replace(change, cause="drift"),), 0))
    assert "my_app" in zone_path.read_text()


@pytest.mark.slow
async def test_more_types_than_servers_load_are_not_written(zone_path: Path) -> None:
    provider = make_provider_for(zone_path)
    other_records = [f"full 60 TYPE{65300 + i} \\# 1 00\n" for i in range(101)]
    zone_path.write_text(TEXT + "".join(other_records[:99]))
    await write(provider, resize_plan("full", 1))
    aaaa_rrset = RRset(RRsetKey(f"full.{ZONE}", "AAAA"), 60, ("2001:db8::1",))
    plan = Plan(ZONE, (RRsetChange(aaaa_rrset.key, None, aaaa_rrset, "a test", "health"),), 0)
    with pytest.raises(ProviderRefusal, match=r"full\.example\.org would have 101 record types"):
        await write(provider, plan)
    zone_path.write_text(TEXT + "".join(other_records))  # so their server loads that many
    await write(provider, plan)
    assert "2001:db8::1" in zone_path.read_text()


@pytest.fixture
def checkzone_call_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Install a fake `named-checkzone` that logs a line for each file.

    It complains about files with the word "bad", and about each address 192.0.2.99.
    """
    program, call_log = tmp_path / "bin" / "named-checkzone", tmp_path / "asked"
    program.parent.mkdir()
    program.write_text(
        "#!/bin/sh\n"
        f'echo "$*" >> {call_log}\n'
        'for file; do :; done; code=0; zone="zone $5/IN"\n'
        'if grep -q "192.0.2.99" "$file"; then echo "$zone: an old fault"; code=1; fi\n'
        'if grep -q "^bad" "$file"; then echo "$file:9: bad.$5: a new fault"; code=1; fi\n'
        'if [ $code = 1 ]; then echo "$zone: not loaded due to errors."; fi; exit $code\n'
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    call_log.touch()
    return call_log


async def test_file_with_a_new_name_is_validated_before_it_is_installed(
    zone_path: Path, checkzone_call_log: Path
) -> None:
    provider = make_provider_for(zone_path)
    await write(provider)  # other addresses in place of some: no server can refuse that
    assert checkzone_call_log.read_text() == ""
    await write(provider, resize_plan("good", 1))  # what was wrong before does not stand in the way
    first_calls = checkzone_call_log.read_text().splitlines()
    assert [line.split()[:5] for line in first_calls] == [["-k", "fail", "-i", "local", ZONE]] * 2
    written_text = zone_path.read_text()
    with pytest.raises(ProviderRefusal, match=r"this change, .*: bad\.example\.org: a new fault"):
        await write(provider, resize_plan("bad", 1))
    assert zone_path.read_text() == written_text
    assert is_only_file_in_directory(zone_path)


async def test_validation_is_cached_until_the_file_is_edited_externally(
    zone_path: Path, checkzone_call_log: Path
) -> None:
    zone_path.write_text(TEXT.replace("192.0.2.99", "192.0.2.98"))
    provider = make_provider_for(zone_path)
    for _ in range(3):
        await write(provider, resize_plan("good", 1))
        await write(provider, resize_plan("good", 0, old_count=1))
    assert (
        len(checkzone_call_log.read_text().splitlines()) == 2
    )  # once for its coming, once for its going
    zone_path.write_text(zone_path.read_text() + "more A 192.0.2.97\n")
    await write(provider, resize_plan("good", 1))
    assert len(checkzone_call_log.read_text().splitlines()) == 3


async def test_real_named_checkzone_is_understood(zone_path: Path) -> None:
    require_program("named-checkzone")
    zone_path.write_text(
        TEXT.replace("@ NS ns1\n", "@ NS good\ngood 60 A 198.51.100.0\n@ MX 5 missing\n")
    )
    provider = make_provider_for(zone_path)
    await write(provider, resize_plan("other", 1))
    with pytest.raises(ProviderRefusal, match=r"written: NS 'good\.example\.org' has no address"):
        await write(provider, resize_plan("good", 0, old_count=1))


async def wait_until(condition: Callable[[], bool]) -> None:
    with trio.fail_after(60):
        while not condition():  # noqa: ASYNC110 - of files and processes there is no event
            await trio.sleep(0.01)


@pytest.mark.slow
async def test_failed_reload_raises_critical_alert_until_it_succeeds(
    zone_path: Path, tmp_path: Path
) -> None:
    gate_file, run_log = tmp_path / "door", tmp_path / "runs"
    script = (
        f'import os, sys; open("{run_log}", "a").write("x"); '
        f'sys.exit(0 if os.path.exists("{gate_file}") else "the door is shut")'
    )
    provider, recorder = make_provider_for(zone_path, python_command(script)), AlertRecorder()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.run, recorder)
        await trio.testing.wait_all_tasks_blocked()
        (notice,) = await write(provider)
        assert (
            'failed (exit code 1) for example.org (output "the door is shut"); the zone file was '
            "updated, but the name server may still serve the old records" in notice
        )
        await wait_until(lambda: bool(recorder.alerts_by_key))
        assert list(recorder.alerts_by_key.values()) == [("critical", notice)]
        await wait_until(lambda: len(run_log.read_text()) > 1)
        assert "192.0.2.2" in zone_path.read_text()
        gate_file.touch()
        await wait_until(lambda: not recorder.alerts_by_key)
        nursery.cancel_scope.cancel()


async def test_failed_reload_alert_clears_when_the_zone_file_is_removed(zone_path: Path) -> None:
    """The advice could not be followed for a zone that no longer exists."""
    provider, recorder = (
        make_provider_for(zone_path, python_command("import sys; sys.exit(1)")),
        AlertRecorder(),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.run, recorder)
        await trio.testing.wait_all_tasks_blocked()
        await write(provider)
        alert_key = ("reload-failed", "file-reload-command")
        await wait_until(lambda: alert_key in recorder.alerts_by_key)
        zone_path.unlink()
        await wait_until(lambda: alert_key not in recorder.alerts_by_key)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_zones_that_are_written_together_share_a_reload(tmp_path: Path) -> None:
    run_log, gate_file = tmp_path / "runs", tmp_path / "door"
    script = (
        f'import os, time; open("{run_log}", "a").write("x")\n'
        f'while not os.path.exists("{gate_file}"): time.sleep(0.01)'
    )
    zones = [f"z{i}.example" for i in range(50)]
    for zone in zones:
        (tmp_path / f"{zone}.zone").write_text(TEXT)
    provider = ZoneFileProvider(tmp_path, f"{sys.executable} -c '{script}'", clock=FakeClock())
    finished_zones: list[str] = []

    async def write_zone(zone: str) -> None:
        key = RRsetKey(f"www.{zone}", "A")
        old_rrset, new_rrset = (RRset(key, 60, (f"192.0.2.{i}",)) for i in (1, 2))
        await write(
            provider, Plan(zone, (RRsetChange(key, old_rrset, new_rrset, "a test", "health"),), 0)
        )
        finished_zones.append(zone)

    async with trio.open_nursery() as nursery:
        for zone in zones:
            nursery.start_soon(write_zone, zone)
        zone_files = (tmp_path / f"{zone}.zone" for zone in zones)
        await wait_until(lambda: all("192.0.2.2" in file.read_text() for file in zone_files))
        await trio.sleep(0.1)
        assert not finished_zones  # each waits for a run that began after its write
        gate_file.touch()
    assert len(run_log.read_text()) < 5


@pytest.mark.slow
async def test_reload_still_runs_after_its_waiter_has_given_up(
    zone_path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate_file, run_log = tmp_path / "door", tmp_path / "runs"
    script = (
        f'import os, time; open("{run_log}", "a").write("x")\n'
        f'while not os.path.exists("{gate_file}"): time.sleep(0.01)\n'
        f'open("{run_log}", "a").write("y")'
    )
    monkeypatch.setattr(provider_module, "RELOAD_S_MAX", 0.5)
    provider = make_provider_for(zone_path, python_command(script))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.run, AlertRecorder())
        assert await write(provider) == ()  # a command that is busy holds up no other write
        gate_file.touch()
        await wait_until(lambda: run_log.exists() and run_log.read_text().endswith("y"))
        nursery.cancel_scope.cancel()


async def test_cancelled_reload_runs_at_shutdown(zone_path: Path, tmp_path: Path) -> None:
    run_log = tmp_path / "runs"
    provider = make_provider_for(zone_path, f"sh -c 'echo $1 >> {run_log}' - {{zone}}")
    prepared_write = await provider.prepare(FAILOVER_PLAN, TOKEN)
    with trio.CancelScope() as scope:
        scope.cancel()
        await prepared_write.send()
    await prepared_write.aclose()
    await provider.aclose()
    assert "192.0.2.2" not in zone_path.read_text() or run_log.read_text() == f"{ZONE}\n"


def logged_runs(log: Path) -> list[str]:
    return log.read_text().split() if log.exists() else []


async def wait_for_reloads(provider: ZoneFileProvider, log: Path, *, run_count: int) -> None:
    """Lets ``provider`` begin, as at a start, until the command has run ``run_count`` times."""
    await provider.read(ZONE, MANAGED_NAMES)
    async with trio.open_nursery() as nursery:
        listener = FakeZoneListener()
        nursery.start_soon(provider.watch, listener)
        target_poll_count = listener.poll_count + 6
        await wait_until(
            lambda: listener.poll_count >= target_poll_count and len(logged_runs(log)) >= run_count
        )
        nursery.cancel_scope.cancel()
    assert len(logged_runs(log)) == run_count
    await provider.aclose()


async def test_unconfirmed_reload_is_repeated_at_startup(
    zone_path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(provider_module, "CATCH_UP_INTERVAL_S", 0.01)
    log, state_file = tmp_path / "runs", tmp_path / "versions"

    def make_provider(command: str | None) -> ZoneFileProvider:
        return ZoneFileProvider(zone_path.parent, command, clock=FakeClock(), state_file=state_file)

    first_command, second_command = (f"sh -c 'echo $1 >> {log}' {name} {{zone}}" for name in "ab")
    await write(make_provider(None))  # without a command, and then killed
    await wait_for_reloads(make_provider(first_command), log, run_count=1)
    await wait_for_reloads(make_provider(first_command), log, run_count=1)  # nothing is left to do
    await wait_for_reloads(make_provider(second_command), log, run_count=2)
    zone_path.write_text(zone_path.read_text().replace(" 8 ", " 9 "))  # by another member
    await wait_for_reloads(make_provider(second_command), log, run_count=3)
    provider = make_provider(None)
    await provider.read(ZONE, MANAGED_NAMES)
    provider.set_reload_command(first_command)
    await wait_for_reloads(provider, log, run_count=4)
    assert logged_runs(log) == [ZONE] * 4


async def test_startup_reload_runs_once_if_the_command_covers_all_zones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(provider_module, "CATCH_UP_INTERVAL_S", 0.01)
    log, zones = tmp_path / "runs", [f"z{i}.example" for i in range(9)]
    for zone in zones:
        (tmp_path / f"{zone}.zone").write_text(TEXT)
    provider, listener = (
        ZoneFileProvider(tmp_path, f"sh -c 'echo all >> {log}'"),
        FakeZoneListener(),
    )
    monkeypatch.setattr(listener, "zones", lambda: zones)
    for zone in zones:
        await provider.read(zone, frozenset({zone}))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        await wait_until(lambda: logged_runs(log) == ["all"])
        await trio.sleep(0.05)
        nursery.cancel_scope.cancel()
    assert logged_runs(log) == ["all"]


class FakeZoneListener:
    """Implements `dnslb.ports.ZoneChangeListener`."""

    def __init__(self) -> None:
        self.changed_zones: list[str] = []
        self.poll_count = 0

    def zones(self) -> list[str]:
        self.poll_count += 1
        return [ZONE]

    def report_changed(self, zones: Collection[str]) -> None:
        self.changed_zones += zones


@pytest.mark.slow
async def test_external_change_is_detected_once(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_module, "POLL_INTERVAL_S", 0.01)
    provider, listener = make_provider_for(zone_path), FakeZoneListener()

    async def collect_changes() -> list[str]:
        """Poll several times, and return the resulting notifications."""
        start_index, target_poll_count = len(listener.changed_zones), listener.poll_count + 6
        await wait_until(lambda: listener.poll_count >= target_poll_count)
        return listener.changed_zones[start_index:]

    zone_path.write_text(TEXT.replace("mail A 192.0.2.99\n", "$INCLUDE more\n"))
    (zone_path.parent / "more").write_text("mail A 192.0.2.99\n")
    await provider.read(ZONE, MANAGED_NAMES)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        assert await collect_changes() == []
        await write(provider)
        assert await collect_changes() == []
        for change_file in (
            lambda: (zone_path.parent / "more").write_text("mail A 192.0.2.98\n"),
            lambda: zone_path.write_text(TEXT),
            zone_path.unlink,
        ):
            change_file()
            assert await collect_changes() == [ZONE]
            assert await collect_changes() == []
        zone_path.write_text(TEXT)
        await provider.read(ZONE, MANAGED_NAMES)
        await collect_changes()  # one may have come between
        assert await collect_changes() == []
        nursery.cancel_scope.cancel()


async def test_change_is_reported_although_a_zone_lookup_saw_it_first(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader of a cluster probes the provider with such lookups every few seconds."""
    monkeypatch.setattr(disk_module, "POLL_INTERVAL_S", 0.01)
    provider, listener = make_provider_for(zone_path), FakeZoneListener()
    await provider.read(ZONE, MANAGED_NAMES)
    zone_path.write_text(TEXT.replace("192.0.2.99", "192.0.2.198"))
    os.utime(zone_path, (1, 1))
    assert await provider.find_zone(WWW_KEY.name) == ZONE
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        await wait_until(lambda: listener.poll_count >= 6)
        assert listener.changed_zones == [ZONE]
        await provider.read(ZONE, MANAGED_NAMES)
        await write(provider)
        target_poll_count = listener.poll_count + 6
        await wait_until(lambda: listener.poll_count >= target_poll_count)
        assert listener.changed_zones == [ZONE]
        nursery.cancel_scope.cancel()


async def test_the_name_servers_are_read_from_the_zone_files(zone_path: Path) -> None:
    zone_path.write_text(TEXT + "@ NS ns.example.net.\n NS ns.elsewhere.test.\nns1 A 10.0.0.1\n")
    zone_path.with_name("example.net.zone").write_text(TEXT + "ns AAAA fd00::1\nns A 10.0.0.2\n")
    provider = make_provider_for(zone_path)
    servers = await provider.name_servers(ZONE)
    assert servers == ("ns1.example.org", "ns.example.net", "ns.elsewhere.test")
    addresses = [await provider.addresses(server) for server in (*servers, "gone.example.org")]
    assert addresses == [("10.0.0.1",), ("fd00::1", "10.0.0.2"), None, ()]


async def test_the_first_serial_of_a_file_is_remembered(zone_path: Path, tmp_path: Path) -> None:
    """A server with an old version can then be recognized as having one of ours."""
    failback_plan = change_plan(www_rrset("192.0.2.2"), www_rrset("192.0.2.1"))
    for plan, expected_serials in ((FAILOVER_PLAN, (7, 8)), (failback_plan, (7, 9))):
        provider = ZoneFileProvider(zone_path.parent, state_file=tmp_path / "memory")
        await write(provider, plan)
        assert provider.serials(ZONE) == expected_serials
        await provider.aclose()
    assert provider.serials("example.net") is None


async def test_reload_command_that_is_missing_is_a_notice(zone_path: Path) -> None:
    (notice,) = await write(make_provider_for(zone_path, "/nonexistent/rndc reload"))
    assert notice.startswith("cannot run the reload command ")
    assert notice.endswith("for example.org (no such file or directory)")


async def test_reload_command_has_a_time_limit(
    zone_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reload_module, "TIMEOUT_S", 0.05)
    (notice,) = await write(make_provider_for(zone_path, "sleep 60"))
    assert "timed out after 0.05 s" in notice


@pytest.mark.parametrize("text", ["", "  ", "rndc 'reload"])
def test_invalid_reload_command_is_rejected_at_construction(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match="file-reload-command"):
        ZoneFileProvider(tmp_path, text)


async def test_shared_capability_follows_the_shared_setting(tmp_path: Path) -> None:
    assert ZoneFileProvider(tmp_path, is_shared=True).capabilities.shared
    assert not ZoneFileProvider(tmp_path).capabilities.shared
    assert not ZoneFileProvider(tmp_path).capabilities.fenced


async def test_concurrent_zone_lookups_get_independent_results(tmp_path: Path) -> None:
    (tmp_path / "example.org.zone").write_text(
        "@ 60 SOA ns host 1 1 1 1 1\n@ 60 NS ns\nsub 60 NS ns.sub\nns 60 A 192.0.2.1\n"
    )
    provider = ZoneFileProvider(tmp_path)
    zone_by_name: dict[str, object] = {}

    async def record_zone(name: str) -> None:
        try:
            zone_by_name[name] = await provider.find_zone(name)
        except ProviderRefusal as refusal:
            zone_by_name[name] = type(refusal)

    async with trio.open_nursery() as nursery:
        with trio.CancelScope() as first_scope:
            first_scope.cancel()  # the caller that requested all may give up
            await record_zone("a.example.org")
        for name in ("a.example.org", "b.example.org", "c.example.net", "www.sub.example.org"):
            nursery.start_soon(record_zone, name)
    assert zone_by_name == {
        "a.example.org": "example.org",
        "b.example.org": "example.org",
        "c.example.net": None,
        "www.sub.example.org": ProviderRefusal,
    }
