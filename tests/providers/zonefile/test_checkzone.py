"""A zone file that was already invalid raises an alert, and writes continue."""

import os
import shutil
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path

import pytest
import trio

from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, ServerSerial
from dnslb.model.election.lease import FencingToken
from dnslb.providers.zonefile import checkzone as checkzone_module
from dnslb.providers.zonefile.checkzone import ALERT_KIND, ALERTS_MAX, NewZoneFileChecker
from dnslb.providers.zonefile.lint import find_limit_violations, find_zone_errors
from dnslb.providers.zonefile.named_read_access import NamedProcess
from dnslb.providers.zonefile.provider import ZoneFileProvider
from dnslb.providers.zonefile.reload_verification import QuerySerials
from tests.fake_clock import FakeClock
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import needs_program, require_program
from tests.providers.alert_recorder import AlertRecorder

ZONE = "example.org"
TOKEN = FencingToken("tests", 1, 0, "nonce")
TEXT = """\
$TTL 300
@ SOA ns1 hostmaster 7 3600 900 1w 300
@ NS ns1
ns1 A 127.0.0.1
www 60 A 192.0.2.1
"""
INVALID_ZONE_TEXT = TEXT + "mail A 192.0.2.300\n"
GDNSD_ZONE_TEXT = TEXT + "geo 30 DYNA weighted!w\ncdn 30/10 DYNC geoip!c\n"
UNDERSCORE_ZONE_TEXT = TEXT + "my_app A 192.0.2.5\n"


class FakeZoneListener:
    """`dnslb.ports.ZoneChangeListener` of an instance that keeps ``zones``."""

    def __init__(self, *zones: str) -> None:
        self.kept = list(zones)

    def zones(self) -> list[str]:
        return self.kept

    def report_changed(self, zones: object) -> None:
        pass


class ZoneDirectoryHarness:
    """A provider at work on the files of a directory."""

    def __init__(self, directory: Path, nursery: trio.Nursery) -> None:
        self.directory = directory
        self.nursery = nursery
        self.alert_recorder = AlertRecorder()
        self.listener = FakeZoneListener(ZONE)
        self.provider = ZoneFileProvider(directory)

    def start(self, query_serials: QuerySerials | None = None) -> None:
        self.provider = ZoneFileProvider(
            self.directory, clock=FakeClock(wall_at=0.0), query_serials=query_serials
        )
        self.nursery.start_soon(self.provider.run, self.alert_recorder)
        self.nursery.start_soon(self.provider.watch, self.listener)

    async def write_externally(self, text: str, zone: str = ZONE) -> None:
        """Write the file externally, and read the zone."""
        (self.directory / f"{zone}.zone").write_text(text)
        await self.provider.read(zone, frozenset({f"www.{zone}"}))

    async def replace_address(self, old_octet: int, new_octet: int) -> None:
        key = RRsetKey(f"www.{ZONE}", "A")
        old_rrset, new_rrset = (RRset(key, 60, (f"192.0.2.{i}",)) for i in (old_octet, new_octet))
        plan = Plan(ZONE, (RRsetChange(key, old_rrset, new_rrset, "a test", "health"),), 0)
        prepared_write = await self.provider.prepare(plan, TOKEN)
        await prepared_write.send()
        await prepared_write.aclose()

    def alerts(self) -> dict[str, tuple[str, str]]:
        """Return each alert's severity and text by subject."""
        return {
            subject: alert
            for (kind, subject), alert in self.alert_recorder.alerts_by_key.items()
            if kind == ALERT_KIND
        }


def which_except_nice(program: str) -> str | None:
    return None if program == "nice" else shutil.which(program)


@pytest.fixture
async def zone_dir(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> ZoneDirectoryHarness:
    for name in ("POLL_INTERVAL_S", "RECHECK_INTERVAL_S", "WRITE_PAUSE_S"):
        monkeypatch.setattr(checkzone_module, name, 0.01)
    monkeypatch.setattr(checkzone_module, "TIME_SHARE_MAX", 1.0)
    # At the lowest priority its turn may not come for minutes beside other tests.
    monkeypatch.setattr(checkzone_module, "_find_program", which_except_nice)
    return ZoneDirectoryHarness(tmp_path, nursery)


@pytest.fixture
def require_checkconf() -> None:
    require_program("named-checkconf")


async def wait_until(condition: Callable[[], bool]) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 - of files and processes there is no event
            await trio.sleep(0.01)


@pytest.mark.slow
@pytest.mark.usefixtures("require_checkconf")
async def test_syntax_error_raises_alert_without_blocking_writes(
    zone_dir: ZoneDirectoryHarness,
) -> None:
    zone_dir.start()
    await zone_dir.write_externally(INVALID_ZONE_TEXT)
    await wait_until(lambda: bool(zone_dir.alerts()))
    severity, message = zone_dir.alerts()[ZONE]
    assert severity == "critical"
    assert f"cannot load {zone_dir.directory}/{ZONE}.zone: line 6: near '192.0.2.300'" in message
    await zone_dir.replace_address(1, 2)
    assert "192.0.2.2\n" in (zone_dir.directory / f"{ZONE}.zone").read_text()
    await trio.sleep(0.1)
    assert zone_dir.alerts()
    await zone_dir.write_externally(TEXT)
    await wait_until(lambda: not zone_dir.alerts())
    await zone_dir.write_externally(INVALID_ZONE_TEXT)
    await wait_until(lambda: bool(zone_dir.alerts()))
    zone_dir.listener.kept = []  # the zone has left the configuration, or another instance writes
    await wait_until(lambda: not zone_dir.alerts())


@pytest.mark.slow
@pytest.mark.usefixtures("require_checkconf")
async def test_included_file_is_found_where_named_finds_it(
    zone_dir: ZoneDirectoryHarness, tmp_path: Path
) -> None:
    """Below its own directory, which is mostly one above that of the zone files."""
    zone_dir.directory = tmp_path / "zones"
    (zone_dir.directory / "more").mkdir(parents=True)
    included_file = zone_dir.directory / "more" / "mail"
    included_file.write_text("mail A 192.0.2.300\n")
    zone_dir.start()
    await zone_dir.write_externally(TEXT + "$INCLUDE zones/more/mail\n")
    await wait_until(lambda: bool(zone_dir.alerts()))
    assert "zones/more/mail:1: near '192.0.2.300'" in zone_dir.alerts()[ZONE][1]
    included_file.write_text("mail A 192.0.2.30\n")
    await zone_dir.provider.read(ZONE, frozenset({f"www.{ZONE}"}))
    await wait_until(lambda: not zone_dir.alerts())


async def test_built_in_parser_validates_when_check_tools_are_missing(
    zone_dir: ZoneDirectoryHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checkzone_module, "_find_program", lambda program: None)
    zone_dir.start()
    await zone_dir.write_externally(INVALID_ZONE_TEXT)
    await wait_until(lambda: bool(zone_dir.alerts()))
    assert (
        f"{ZONE}.zone: line 6: '192.0.2.300' is not a valid address" in zone_dir.alerts()[ZONE][1]
    )
    await zone_dir.write_externally(TEXT)
    await wait_until(lambda: not zone_dir.alerts())


@pytest.mark.usefixtures("require_checkconf")
@pytest.mark.parametrize(
    ("line", "is_broken"),
    [
        ("mail A 192.0.2.300", True),
        ("mail A 010.0.0.1", True),
        ("mail A 192.0.2.1 192.0.2.2", True),
        ("mail AAAA 192.0.2.1", True),
        ("mail 192.0.2.3", True),
        ("mail", True),
        ("www CNAME ns1", True),
        ("my_app A 192.0.2.1", True),
        ("* 60 IN A 192.0.2.1", False),
        ("mail A ( 192.0.2.1 ) ; here", False),
        ("mail A \\# 4 01020304", False),
        ("mail TYPE65280 \\# 4 01020304", False),
        ("_dmarc TXT a_b", False),
        ("$GENERATE 1-3 host$ A 192.0.2.$", False),
        ("gc._msdcs A 192.0.2.1", False),
    ],
)
def test_our_own_reader_agrees_with_the_tools(tmp_path: Path, line: str, is_broken: bool) -> None:
    text, file = f"{TEXT}{line}\n", tmp_path / "zone"
    file.write_text(text)
    command = ["named-checkzone", "-k", "fail", "-i", "local", ZONE, str(file)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode != 0) == is_broken, result.stdout
    assert bool(list(find_zone_errors(text, ZONE, "the file"))) == is_broken


@needs_program("named-checkzone")
@pytest.mark.parametrize(
    "line", ["$GENERATE 1-3 host$ A 192.0.2", "mail A 192.0.2.300", "my_app A 192.0.2.5"]
)
async def test_existing_errors_do_not_block_adding_a_name(
    zone_dir: ZoneDirectoryHarness, line: str
) -> None:
    file = zone_dir.directory / f"{ZONE}.zone"
    file.write_text(f"{TEXT}{line}\n")
    key = RRsetKey(f"new.{ZONE}", "A")
    await zone_dir.provider.read(ZONE, frozenset({key.name}))
    change = RRsetChange(key, None, RRset(key, 60, ("192.0.2.9",)), "a test", "health")
    prepared_write = await zone_dir.provider.prepare(Plan(ZONE, (change,), 0), TOKEN)
    await prepared_write.send()
    await prepared_write.aclose()
    assert "192.0.2.9\n" in file.read_text()


@pytest.mark.usefixtures("require_checkconf")
async def test_rrset_above_the_record_limit_raises_alert(zone_dir: ZoneDirectoryHarness) -> None:
    """Its tools do not count them."""
    zone_dir.listener.kept = [ZONE, "good.example"]
    zone_dir.start()
    many_records = "lots TXT 0\n" + "".join(f"  TXT {i}\n" for i in range(100))
    await zone_dir.write_externally(f"{TEXT}{many_records}", "good.example")
    await zone_dir.write_externally(f"{TEXT}{many_records}  TXT more\n")
    await wait_until(lambda: bool(zone_dir.alerts()))
    assert (
        f"line 107: lots.{ZONE} has more than 100 records of type TXT" in zone_dir.alerts()[ZONE][1]
    )
    assert list(zone_dir.alerts()) == [ZONE]


def test_name_above_the_type_limit_is_reported() -> None:
    """Its tools do not count them either."""
    many_types = "".join(f"lots TYPE{65300 + i} \\# 1 00\n" for i in range(101))
    assert (
        list(
            find_limit_violations(TEXT + many_types[: many_types.rindex("lots")], ZONE, "the file")
        )
        == []
    )
    ((line_number, reason),) = find_limit_violations(TEXT + many_types, ZONE, "the file")
    assert line_number == TEXT.count("\n") + 101
    assert reason == f"lots.{ZONE} has more than 100 record types (max-types-per-name)"


async def test_file_unreadable_by_named_raises_alert(
    zone_dir: ZoneDirectoryHarness, world_readable_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other_user_process = NamedProcess(os.getuid() + 1, frozenset({os.getgid() + 1}))
    monkeypatch.setattr(checkzone_module, "running_named_processes", lambda: [other_user_process])
    zone_dir.directory = world_readable_dir
    file = zone_dir.directory / f"{ZONE}.zone"
    zone_dir.start()
    await zone_dir.write_externally(TEXT)
    file.chmod(0o600)  # by an editor with a strict umask
    await zone_dir.provider.read(ZONE, frozenset({f"www.{ZONE}"}))
    await wait_until(lambda: bool(zone_dir.alerts()))
    assert "has no permission to read this file" in zone_dir.alerts()[ZONE][1]
    file.chmod(0o644)
    await zone_dir.provider.read(ZONE, frozenset({f"www.{ZONE}"}))
    await wait_until(lambda: not zone_dir.alerts())


def make_serial_querier(serial: int | None) -> QuerySerials:
    async def query_serials(zone: str) -> list[ServerSerial]:
        await trio.lowlevel.checkpoint()
        return [ServerSerial("ns1", "127.0.0.1", serial, f"returns serial {serial}", True)]

    return query_serials


@pytest.mark.slow
@pytest.mark.usefixtures("require_checkconf")
@pytest.mark.parametrize(
    ("text", "ask", "severity"),
    [
        (UNDERSCORE_ZONE_TEXT, None, "warning"),
        (f"{UNDERSCORE_ZONE_TEXT}mail A 192.0.2.300\n", None, "critical"),
        (UNDERSCORE_ZONE_TEXT, make_serial_querier(6), "critical"),
        # Its server is configured to accept such names.
        (UNDERSCORE_ZONE_TEXT, make_serial_querier(7), None),
        # No server accepts this, because the serial was not raised.
        (INVALID_ZONE_TEXT, make_serial_querier(7), "critical"),
        (GDNSD_ZONE_TEXT, make_serial_querier(7), None),
        (GDNSD_ZONE_TEXT, make_serial_querier(6), "critical"),
    ],
)
async def test_alert_severity_depends_on_whether_the_server_loaded_the_file(
    zone_dir: ZoneDirectoryHarness, text: str, ask: QuerySerials | None, severity: str | None
) -> None:
    zone_dir.listener.kept = [ZONE, "broken.example"]
    zone_dir.start(ask)
    await zone_dir.write_externally(text)
    await trio.sleep(0.1)
    await zone_dir.write_externally(INVALID_ZONE_TEXT, "broken.example")  # comes later
    await wait_until(lambda: "broken.example" in zone_dir.alerts())
    assert zone_dir.alerts().get(ZONE, (None,))[0] == severity


@pytest.mark.slow
@pytest.mark.usefixtures("require_checkconf")
@pytest.mark.parametrize("restarts", [False, True])
async def test_file_is_accepted_once_the_server_has_loaded_our_write(
    zone_dir: ZoneDirectoryHarness, tmp_path: Path, restarts: bool
) -> None:
    """The write comes before the first check, and may come from the process before this one."""
    state_file, written_serials = tmp_path / "versions.json", list[int]()

    async def query_serials(zone: str) -> Collection[ServerSerial]:
        return await make_serial_querier(written_serials[0] if zone == ZONE else None)(zone)

    zone_dir.provider = ZoneFileProvider(
        zone_dir.directory, query_serials=query_serials, state_file=state_file
    )
    await zone_dir.write_externally(TEXT + "@ ALIAS lb.example.net.\n")
    await zone_dir.replace_address(1, 2)
    _, serial = zone_dir.provider.serials(ZONE) or (0, 0)
    written_serials.append(serial)
    if restarts:
        async with trio.open_nursery() as save_nursery:
            save_nursery.start_soon(zone_dir.provider.run, AlertRecorder())
            await wait_until(state_file.exists)
            save_nursery.cancel_scope.cancel()
        zone_dir.provider = ZoneFileProvider(
            zone_dir.directory, query_serials=query_serials, state_file=state_file
        )
        await zone_dir.provider.read(ZONE, frozenset({f"www.{ZONE}"}))
    zone_dir.listener.kept = [ZONE, "broken.example"]
    await zone_dir.write_externally(INVALID_ZONE_TEXT, "broken.example")
    zone_dir.nursery.start_soon(zone_dir.provider.run, zone_dir.alert_recorder)
    zone_dir.nursery.start_soon(zone_dir.provider.watch, zone_dir.listener)
    await wait_until(lambda: "broken.example" in zone_dir.alerts())
    assert ZONE not in zone_dir.alerts()


@pytest.mark.slow
@pytest.mark.usefixtures("require_checkconf")
async def test_alerts_for_many_broken_files_are_capped(zone_dir: ZoneDirectoryHarness) -> None:
    zone_dir.listener.kept = [f"z{i}.example" for i in range(ALERTS_MAX + 3)]
    zone_dir.start()
    for zone in zone_dir.listener.kept:
        await zone_dir.write_externally(INVALID_ZONE_TEXT, zone)
    await wait_until(
        lambda: (
            zone_dir.alerts()
            .get("more", ("", ""))[1]
            .startswith("name servers cannot load the files of 3 more")
        )
    )
    assert len(zone_dir.alerts()) == ALERTS_MAX + 1


class BlockingCheckconf:
    """A `named-checkconf` that blocks until the test releases it."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        directory.mkdir()
        self.call_log_file, self.gate_file = directory / "asked", directory / "door"
        program, real_program = directory / "named-checkconf", shutil.which("named-checkconf")
        program.write_text(
            f"#!/bin/sh\necho x >> {self.call_log_file}\n"
            f"while ! [ -e {self.gate_file} ]; do sleep 0.01; done\n"
            f'exec {real_program} "$@"\n'
        )
        program.chmod(0o755)
        self.call_log_file.touch()
        monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")

    @property
    def run_count(self) -> int:
        return len(self.call_log_file.read_text().split())


@pytest.fixture
def blocking_checkconf(
    require_checkconf: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> BlockingCheckconf:
    return BlockingCheckconf(tmp_path / "bin", monkeypatch)


@pytest.mark.slow
async def test_file_changed_during_validation_is_validated_again(
    zone_dir: ZoneDirectoryHarness, blocking_checkconf: BlockingCheckconf
) -> None:
    zone_dir.start()
    await zone_dir.write_externally(INVALID_ZONE_TEXT)
    await wait_until(lambda: blocking_checkconf.run_count == 1)
    await zone_dir.write_externally(TEXT)
    blocking_checkconf.gate_file.touch()
    await wait_until(lambda: blocking_checkconf.run_count == 2)
    await trio.sleep(0.1)
    assert not zone_dir.alerts()


@pytest.mark.slow
async def test_running_validation_does_not_delay_writes(
    zone_dir: ZoneDirectoryHarness, blocking_checkconf: BlockingCheckconf
) -> None:
    zone_dir.start()
    await zone_dir.write_externally(INVALID_ZONE_TEXT)
    await wait_until(lambda: blocking_checkconf.run_count == 1)
    await zone_dir.replace_address(1, 2)  # does not wait
    await wait_until(lambda: blocking_checkconf.run_count > 1)
    blocking_checkconf.gate_file.touch()
    await wait_until(lambda: bool(zone_dir.alerts()))


async def test_valid_file_is_not_revalidated_after_own_writes(
    zone_dir: ZoneDirectoryHarness,
    blocking_checkconf: BlockingCheckconf,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(checkzone_module, "RECHECK_INTERVAL_S", 1000.0)
    blocking_checkconf.gate_file.touch()
    zone_dir.listener.kept = [ZONE, "broken.example"]
    zone_dir.start()
    await zone_dir.write_externally(TEXT)
    await zone_dir.write_externally(INVALID_ZONE_TEXT, "broken.example")
    await wait_until(lambda: bool(zone_dir.alerts()))
    old_run_count = blocking_checkconf.run_count
    await zone_dir.replace_address(1, 2)
    await trio.sleep(0.2)
    assert blocking_checkconf.run_count == old_run_count


@pytest.mark.usefixtures("require_checkconf")
async def test_new_files_are_validated_in_a_batch_and_the_broken_one_is_reported(
    tmp_path: Path,
) -> None:
    check, error_by_zone = NewZoneFileChecker(), dict[str, str | None]()
    old_file = tmp_path / "old"
    old_file.write_text(TEXT)

    async def validate_zone(index: int) -> None:
        zone, new_file = f"z{index}.example", tmp_path / f"new{index}"
        new_file.write_text(INVALID_ZONE_TEXT if index == 5 else TEXT)
        error_by_zone[zone] = await check.find_new_error(
            zone, new_file, old_file, tmp_path, any_name=False
        )

    async with trio.open_nursery() as nursery:
        for index in range(9):
            nursery.start_soon(validate_zone, index)
    assert len(error_by_zone) == 9
    assert {zone for zone, error in error_by_zone.items() if error} == {"z5.example"}
