"""The data that any release has stored opens completely.

Each directory in `stored` has an ``expected.json``, which fills every table and field that its
release knows, and a ``data.tar.xz``, in which that release's own code has stored those contents:

    state.json         a single instance's state file
    notified.json      an instance's own store, since it has had tables of its own
    raft-log           a Raft directory without a snapshot, with every kind of command
    raft-both          the same, with a snapshot that was taken within a split command
    raft-snapshot      the same, with a snapshot of the whole log
    snapshot.json      the file of `dnslbctl raft snapshot save`
    configmap.json     a ConfigMap's data
    configmap-xz.json  the same, compressed as if the state were large
    journal.jsonl      a full state and its changes, a discovery result, and a name's status

`stored.record` records a release; the tests also run it on today's code. Each release was recorded
without the tables, fields and values that it lacks. Up to 0.5.0, the overrides went in as copies
per name. Old incidents went in without the fields that are derived when they are read. The
``daemon`` directories have files of running daemons.
"""

import json
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from dnslb.daemon.notify.notifier_store import NotifierStore
from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind
from dnslb.election.kubernetes.configmap_codec import (
    ClaimedState,
    decode_configmap,
    encode_configmap,
)
from dnslb.election.raft.consensus.log import COMMAND_TYPE, StoredMember
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.election.singleton import SlotFile, StateFileStore
from dnslb.election.state_codec import (
    FORMAT_VERSION,
    SavedState,
    from_bytes,
    from_snapshot,
    to_bytes,
)
from dnslb.errors import StoreError
from dnslb.journal.codec import line_format
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.reconstruct import ReconstructedState
from tests.election.stored.plain_form import (
    Plain,
    describe,
    describe_discovery,
    describe_override,
    to_plain,
)
from tests.election.stored.record import extract, read_expected, release_dir, write_archive
from tests.fake_clock import FakeClock
from tests.system.daemons import REPO_ROOT
from tests.system.upgrades.releases import (
    COMMIT_BY_RELEASE,
    PREVIOUS_RELEASE,
    extract_release,
    releases_since,
)

TABLES_OF_0_12_0 = {
    *("overrides", "pauses", "approvals", "rejections", "deletions", "commands", "owned", "guard"),
    *("released_addresses", "active_config", "zones", "discovered", "declarations", "tombstones"),
    *("claims", "auto_checks", "incidents", "active_names", "failures", "unknown_names"),
    *("disputes", "lagging_rrsets", "new_names", "replaced_instances", "reservations"),
    *("recoveries", "hold_reasons", "emptied_names", "steered_names", "address_owners"),
    *("hold_downs", "ended_drains", "outage_waits"),
}
UNRELEASED = "unreleased"


@pytest.fixture(scope="module")
def unreleased_recording(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Record today's code as if it were a release, so that the recorder keeps working."""
    directory = tmp_path_factory.mktemp(UNRELEASED)
    shutil.copy(release_dir(PREVIOUS_RELEASE) / "expected.json", directory)
    write_archive(directory, REPO_ROOT)
    return directory


@pytest.fixture
def recording(request: pytest.FixtureRequest, release: str) -> Path:
    """Return the directory with the release's ``expected.json`` and ``data.tar.xz``."""
    if release == UNRELEASED:
        return request.getfixturevalue("unreleased_recording")
    return release_dir(release)


def recorded_since(release: str) -> list[str]:
    return [*releases_since(release), UNRELEASED]


def pick(plain: Plain, *names: str) -> Plain:
    return {name: plain[name] for name in names}


def open_state_file(path: Path) -> SavedState:
    return from_bytes(SlotFile(path).read(), str(path))


def open_raft_directory(directory: Path) -> tuple[StoredMember, ReplicatedStateMachine]:
    with closing(SqliteStore(directory)) as store:
        member = store.load()
    machine = ReplicatedStateMachine()
    applied_index = 0
    if member.snapshot is not None:
        machine.load(member.snapshot.state)
        applied_index = member.snapshot.index
    for entry in member.entries:
        if entry.position > applied_index and entry.command[:1] == COMMAND_TYPE:
            machine.apply(entry.position, entry.command[1], entry.command[2:])
    return member, machine


def describe_machine(machine: ReplicatedStateMachine) -> Plain:
    saved_state = SavedState(machine.state, guard_wall=machine.guard_wall)
    return describe(saved_state, machine.guard_reference_age_s)


def open_configmap(data: dict[str, str]) -> ClaimedState:
    configmap = KubernetesObject(ObjectKind.CONFIG_MAP, "dnslb", "u1", "1", data, {})
    return decode_configmap(configmap, "the ConfigMap", "dns")


def read_journal(recording: Path, directory: Path) -> list[line_format.AnyLine]:
    raw_lines = extract(recording, "journal.jsonl", directory).read_bytes().splitlines()
    return [line_format.from_bytes(raw_line) for raw_line in raw_lines]


@pytest.mark.parametrize("release", COMMIT_BY_RELEASE)
def test_every_release_has_recorded_data(release: str) -> None:
    names = {path.name for path in release_dir(release).glob("*")}
    assert names >= {"expected.json", "data.tar.xz"}, "see tests/election/stored/record.py"


@pytest.mark.parametrize(
    ("release", "names"),
    [("0.12.0", TABLES_OF_0_12_0), ("0.13.0", {*TABLES_OF_0_12_0, "unchecked_names"})],
)
def test_every_table_is_filled(release: str, names: set[str]) -> None:
    expected = read_expected(release_dir(release))
    tables = expected["tables"] | expected["instance_tables"]
    assert {name for name, rows in tables.items() if len(rows) >= 2} == names


@pytest.mark.parametrize("release", recorded_since("0.1.0"))
async def test_state_file_opens_and_loses_nothing_when_written(
    recording: Path, tmp_path: Path
) -> None:
    expected = read_expected(recording)
    contents = expected["tables"] | expected["metadata"]
    path = extract(recording, "state.json", tmp_path)
    assert describe(open_state_file(path)) == contents
    await StateFileStore(path, FakeClock()).record_clean_stop()
    rewritten_contents = describe(open_state_file(path))
    assert rewritten_contents.pop("saved_wall") != contents.pop("saved_wall")
    assert rewritten_contents == contents


@pytest.mark.parametrize("release", recorded_since("0.6.0"))
async def test_own_store_of_an_instance_opens_and_loses_nothing_when_written(
    recording: Path, tmp_path: Path
) -> None:
    expected = read_expected(recording)
    tables = expected["instance_tables"] | pick(expected["tables"], "incidents")
    path = extract(recording, "notified.json", tmp_path)
    assert to_plain(await NotifierStore(path).propose(())) == tables
    assert json.loads(SlotFile(path).read())["format"] == FORMAT_VERSION
    assert to_plain(await NotifierStore(path).read()) == tables


@pytest.mark.parametrize("name", ["raft-log", "raft-both", "raft-snapshot"])
@pytest.mark.parametrize("release", recorded_since("0.1.0"))
def test_raft_directory_opens(recording: Path, name: str, tmp_path: Path) -> None:
    expected = read_expected(recording)
    extract(recording, f"{name}/raft.sqlite", tmp_path)
    member, machine = open_raft_directory(tmp_path)
    assert describe_machine(machine) == expected["tables"] | pick(
        expected["metadata"], "guard_wall"
    )
    raft = expected["raft"]
    assert machine.marked_zones == set(raft["marked_zones"])
    assert to_plain(member.hard_state) == {
        **raft["hard_state"],
        "commit": member.entries[-1].position,
    }
    if name != "raft-log":
        assert to_plain(member.snapshot.configuration) == raft["configuration"]


@pytest.mark.parametrize("name", ["raft-log", "raft-both", "raft-snapshot"])
@pytest.mark.parametrize("release", releases_since("0.12.0"))
def test_digests_of_an_earlier_release_are_marked_as_migrated(
    recording: Path, name: str, tmp_path: Path
) -> None:
    extract(recording, f"{name}/raft.sqlite", tmp_path)
    config = open_raft_directory(tmp_path)[1].state.active_config
    assert config.migrated_names == {"www.example.org", "api.example.org"}


_REWRITE_SNAPSHOT = """
import sys
from dnslb.election.state_codec import from_snapshot, to_bytes
sys.stdout.buffer.write(to_bytes(from_snapshot(sys.stdin.buffer.read(), "it")))
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", ["raft-log", "raft-snapshot"])
def test_previous_release_reads_all_of_its_raft_state_from_the_rollback_snapshot(
    name: str, tmp_path: Path
) -> None:
    """Today's classes encode that snapshot, so a new field in a named tuple would break it."""
    extract(release_dir(PREVIOUS_RELEASE), f"{name}/raft.sqlite", tmp_path)
    _, machine = open_raft_directory(tmp_path)
    result = subprocess.run(
        [sys.executable, "-c", _REWRITE_SNAPSHOT],
        input=machine.earlier_state.to_snapshot(1.0),
        cwd=extract_release(PREVIOUS_RELEASE, tmp_path).directory,
        stdout=subprocess.PIPE,
        check=True,
    )
    saved_state = from_snapshot(result.stdout, "it")
    assert (saved_state.state, saved_state.guard_wall) == (machine.state, machine.guard_ages_wall)


@pytest.mark.parametrize("release", recorded_since("0.2.0"))
def test_saved_snapshot_opens(recording: Path, tmp_path: Path) -> None:
    expected = read_expected(recording)
    saved_state = from_snapshot(extract(recording, "snapshot.json", tmp_path).read_bytes(), "it")
    times = pick(expected["metadata"], "saved_wall", "guard_wall")
    assert describe(saved_state) == expected["tables"] | times


@pytest.mark.parametrize(
    ("release", "name"),
    [
        *((release, "configmap.json") for release in recorded_since("0.1.0")),
        *((release, "configmap-xz.json") for release in recorded_since("0.2.0")),
    ],
)
def test_configmap_opens_and_loses_nothing_when_written(
    recording: Path, name: str, tmp_path: Path
) -> None:
    expected = read_expected(recording)
    data = json.loads(extract(recording, name, tmp_path).read_text())
    assert ("state.json.xz" in data) == (name == "configmap-xz.json")
    claimed_state = open_configmap(data)
    assert describe(claimed_state.saved_state) == expected["tables"] | expected["metadata"]
    assert to_plain(claimed_state.claim) == expected["claim"]
    assert open_configmap(dict(encode_configmap(claimed_state, "it"))) == claimed_state


@pytest.mark.parametrize("release", recorded_since("0.2.0"))
def test_state_lines_of_a_journal_add_up_to_the_state(recording: Path, tmp_path: Path) -> None:
    reconstructed = ReconstructedState(on_skip=pytest.fail)
    for line in read_journal(recording, tmp_path):
        reconstructed.apply_line(line)
    assert describe(SavedState(reconstructed.stored_state)) == read_expected(recording)["tables"]


@pytest.mark.parametrize("release", recorded_since("0.2.0"))
def test_discovery_result_and_override_in_a_journal_decode(recording: Path, tmp_path: Path) -> None:
    expected = read_expected(recording)["journal"]
    *_, discovery_line, lb_line = read_journal(recording, tmp_path)
    event = EventDecoder(find_plan=pytest.fail).decode(discovery_line)
    assert describe_discovery(event.found) == expected["found"]
    assert describe_override(lb_line.endpoints[0]) == expected["override"]


@pytest.mark.parametrize("release", ["0.1.0", "0.2.0"])
def test_files_of_a_running_daemon_open(release: str, tmp_path: Path) -> None:
    """Each daemon drained an endpoint. With 0.2.0, another one failed, and the name was paused."""
    shutil.copytree(release_dir(release) / "daemon", tmp_path, dirs_exist_ok=True)
    configmap_data = json.loads((tmp_path / "configmap-data.json").read_text())
    for tables in (
        describe(open_state_file(tmp_path / "state.json")),
        describe_machine(open_raft_directory(tmp_path)[1]),
        describe(open_configmap(configmap_data).saved_state),
    ):
        (override,) = tables["overrides"]
        assert (override["selector"], override["reason"]) == ("none://192.0.2.1:80", "new kernel")
        rrset = {"zone": "example.org", "ttl": 60, "values": ["192.0.2.2"]}
        assert tables["owned"] == {"www.example.org A": rrset}
        if release == "0.2.0":
            guard = tables["guard"]
            assert guard["kept_out"] == list(guard["lost"]) == ["www.example.org 192.0.2.3"]
            assert tables["zones"].keys() == {""}
            assert tables["pauses"]["www.example.org"]["reason"] == "dns work"


def test_state_with_a_newer_format_version_is_refused() -> None:
    document = json.loads(to_bytes(SavedState(epoch=7))) | {"format": FORMAT_VERSION + 1}
    message = (
        f"it has format {FORMAT_VERSION + 1}, but this dnslb reads only up to {FORMAT_VERSION}"
    )
    with pytest.raises(StoreError, match=message):
        from_bytes(json.dumps(document).encode(), "it")
