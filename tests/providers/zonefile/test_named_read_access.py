"""Which processes count as a `named` that reads zone files, and what it may read."""

import os
from pathlib import Path

import pytest

from dnslb.providers.zonefile.named_read_access import (
    NamedProcess,
    find_denied_process,
    running_named_processes,
)

OWN_UID, OWN_GID = os.getuid(), os.getgid()
OTHER_USER_PROCESS = NamedProcess(OWN_UID + 1, frozenset({OWN_GID + 1}))
GROUP_PROCESS = NamedProcess(OWN_UID + 1, frozenset({OWN_GID + 1, OWN_GID}))
SELF = NamedProcess(OWN_UID, frozenset({OWN_GID}))


@pytest.fixture
def zone_file(world_readable_dir: Path) -> Path:
    path = world_readable_dir / "example.org.zone"
    path.touch()
    return path


@pytest.mark.parametrize(
    ("mode", "processes", "denied_process"),
    [
        (0o644, [OTHER_USER_PROCESS], None),
        (0o640, [OTHER_USER_PROCESS], OTHER_USER_PROCESS),
        (0o640, [GROUP_PROCESS], None),
        (0o604, [GROUP_PROCESS], GROUP_PROCESS),  # what the group may not, others do not grant
        (0o600, [SELF], None),
        (0o600, [OTHER_USER_PROCESS, SELF], None),
        (0o600, [], None),
    ],
)
def test_file_mode_determines_which_server_cannot_read_it(
    zone_file: Path, mode: int, processes: list[NamedProcess], denied_process: NamedProcess | None
) -> None:
    zone_file.chmod(mode)
    assert find_denied_process(processes, zone_file) == denied_process


def test_server_without_access_to_the_directory_is_ignored(zone_file: Path) -> None:
    zone_file.chmod(0o600)
    zone_file.parent.chmod(0o700)
    assert find_denied_process([OTHER_USER_PROCESS], zone_file) is None


def test_missing_file_is_not_a_permission_problem(tmp_path: Path) -> None:
    assert find_denied_process([OTHER_USER_PROCESS], tmp_path / "missing") is None


def test_containerized_and_privileged_named_processes_are_ignored(tmp_path: Path) -> None:
    for pid, name, namespace_pids, capabilities in (
        (1, "named", "1", "0000000001000400"),
        (2, "named", "2", "00000000010004c4"),  # CAP_DAC_READ_SEARCH
        (3, "named", "3\t1", "0"),  # in a container
        (4, "knotd", "4", "0"),
    ):
        process_dir = tmp_path / str(pid)
        process_dir.mkdir()
        (process_dir / "comm").write_text(f"{name}\n")
        (process_dir / "status").write_text(
            f"Name:\t{name}\nUid:\t0\t53\t53\t53\nGid:\t0\t54\t54\t54\nGroups:\t54 99 \n"
            f"NSpid:\t{namespace_pids}\nCapEff:\t{capabilities}\n"
        )
    assert list(running_named_processes(tmp_path)) == [NamedProcess(53, frozenset({54, 99}))]


def test_the_real_processes_can_be_read() -> None:
    assert all(process.uid >= 0 for process in running_named_processes())
