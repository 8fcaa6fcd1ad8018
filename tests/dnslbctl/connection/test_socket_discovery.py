"""dnslbctl finds the socket of the running instance, and never guesses between several."""

import os
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.config.load import socket_directories
from dnslb.model.election.cluster import ClusterView
from dnslbctl.client import Ambiguous, Unreached
from dnslbctl.connection import socket_discovery as instance_module
from dnslbctl.connection.socket_discovery import (
    choose_instance,
    find_installation,
    find_process,
    find_sockets,
    search_directories,
)
from tests.dnslbctl.daemon import running_daemon
from tests.doubles.operations import INSTANCE_INFO, SINGLETON_CLUSTER, make_status
from tests.host_files import REAL_SOCKET_DIR

OWN_UID = os.geteuid()


@pytest.mark.parametrize(
    "environ",
    [
        {},
        {"XDG_RUNTIME_DIR": "/run/user/7"},
        {"XDG_RUNTIME_DIR": "relative"},
        {"XDG_RUNTIME_DIR": "/run/user/7", "TMPDIR": "/elsewhere"},
        {"TMPDIR": ""},
    ],
)
def test_search_directories_match_those_of_the_daemon(
    environ: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dnslb.config.load.SYSTEM_SOCKET_DIR", REAL_SOCKET_DIR)
    assert search_directories(environ, OWN_UID) == [str(p) for p in socket_directories(environ)]


def make_stale_socket(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))


def test_only_sockets_in_trusted_directories_are_found(tmp_path: Path) -> None:
    make_stale_socket(tmp_path / "b.sock")
    make_stale_socket(tmp_path / "a.sock")
    make_stale_socket(tmp_path / "other")
    (tmp_path / "file.sock").touch()
    (tmp_path / "gone.sock").symlink_to(tmp_path / "nowhere")
    expected_paths = [str(tmp_path / "a.sock"), str(tmp_path / "b.sock")]
    assert find_sockets([str(tmp_path), str(tmp_path / "none")], OWN_UID) == expected_paths
    other_uid = OWN_UID + 1
    if OWN_UID != 0:  # all users trust what root created
        assert find_sockets([str(tmp_path)], other_uid) == []


def test_directory_owned_by_another_user_is_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_stale_socket(tmp_path / "a.sock")
    real_stat = os.stat

    def stat_with_other_owner(path: str) -> object:
        stat_result = real_stat(path)
        stat_fields = list(stat_result)
        stat_fields[4] = OWN_UID + 4711
        return os.stat_result(stat_fields) if path == str(tmp_path) else stat_result

    monkeypatch.setattr(os, "stat", stat_with_other_owner)
    assert find_sockets([str(tmp_path)], OWN_UID) == []


def test_error_for_no_socket_lists_the_searched_directories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directories = [str(tmp_path), str(tmp_path / "none")]
    monkeypatch.setattr(instance_module, "search_directories", lambda environ, uid: directories)
    with pytest.raises(Unreached) as exc_info:
        find_installation({}, 1)
    assert f"no socket found in {tmp_path}, {tmp_path}/none; is dnslb running?" in str(
        exc_info.value
    )


def test_running_instance_is_chosen_over_a_stale_socket(tmp_path: Path) -> None:
    make_stale_socket(tmp_path / "dead.sock")
    live_socket = tmp_path / "living.sock"
    with running_daemon(live_socket, make_status()):
        client = choose_instance([str(tmp_path / "dead.sock"), str(live_socket)], 5)
    assert client.path == str(live_socket)


def test_only_stale_sockets_are_reported_as_unreachable(tmp_path: Path) -> None:
    for name in ("a.sock", "b.sock"):
        make_stale_socket(tmp_path / name)
    with pytest.raises(Unreached, match="connection refused"):
        choose_instance([str(tmp_path / "a.sock"), str(tmp_path / "b.sock")], 5)


def test_two_running_instances_are_reported_as_ambiguous(tmp_path: Path) -> None:
    path_a, path_b = tmp_path / "a.sock", tmp_path / "b.sock"
    with (
        running_daemon(path_a, make_status()),
        running_daemon(path_b, make_status(), info=replace(INSTANCE_INFO, instance_id="there")),
        pytest.raises(Ambiguous) as exc_info,
    ):
        choose_instance([str(path_a), str(path_b)], 5)
    assert f"{path_a}  here (singleton)" in str(exc_info.value)
    assert f"{path_b}  there (singleton)" in str(exc_info.value)
    assert exc_info.value.exit_code == 2


def test_a_process_is_found_beside_members_of_its_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "dnslbctl.connection.socket_discovery.search_directories",
        lambda environ, uid: [str(tmp_path)],
    )
    with pytest.raises(Unreached, match="no socket found in"):
        find_process({}, 1)
    path_a, path_b = tmp_path / "a.sock", tmp_path / "b.sock"
    make_stale_socket(path_a)
    assert find_process({}, 5).path == str(path_a)
    with running_daemon(path_b, make_status()):
        assert find_process({}, 5).path == str(path_b)
    (tmp_path / "b.sock").unlink(missing_ok=True)
    listener_script = (
        "import socket, sys; s = socket.socket(socket.AF_UNIX); s.bind(sys.argv[1]); s.listen(); "
        "print(flush=True); sys.stdin.read()"
    )
    with (
        running_daemon(path_b, make_status()),
        subprocess.Popen(
            [sys.executable, "-c", listener_script, str(tmp_path / "c.sock")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as other_process,
    ):
        assert other_process.stdout is not None
        other_process.stdout.readline()
        assert find_process({"MAINPID": str(os.getpid())}, 5).path == str(path_b)
        assert find_process({"MAINPID": str(other_process.pid)}, 5).path == str(tmp_path / "c.sock")
        with pytest.raises(Ambiguous, match="several instances are running"):
            find_process({}, 5)
        other_process.kill()


def test_unresponsive_instance_counts_toward_ambiguity(tmp_path: Path) -> None:
    live_path, hung_path = tmp_path / "a.sock", tmp_path / "b.sock"
    with socket.socket(socket.AF_UNIX) as hung_socket:
        hung_socket.bind(str(hung_path))
        hung_socket.listen()
        with (
            running_daemon(live_path, make_status()),
            pytest.raises(Ambiguous, match="not responding"),
        ):
            choose_instance([str(live_path), str(hung_path)], 0.1)


def test_members_of_one_cluster_are_not_ambiguous_and_leader_is_preferred(tmp_path: Path) -> None:
    follower_path, leader_path, waiting_path = (tmp_path / f"{name}.sock" for name in "abc")
    member_info = replace(INSTANCE_INFO, election="raft")
    follower_view = ClusterView("follower", 1, ("b", "x"), (), cluster_id="c1")
    leader_view = replace(SINGLETON_CLUSTER, cluster_id="c1")
    waiting_view = ClusterView("waiting", None, None, ())
    with (
        running_daemon(follower_path, make_status(), info=member_info, members=follower_view),
        running_daemon(leader_path, make_status(), info=member_info, members=leader_view),
        running_daemon(waiting_path, make_status(), info=member_info, members=waiting_view),
    ):
        assert choose_instance(
            [str(follower_path), str(leader_path), str(waiting_path)], 5
        ).path == str(leader_path), "the leader"
        assert choose_instance([str(follower_path), str(waiting_path)], 5).path == str(
            follower_path
        )
        assert choose_instance([str(waiting_path)], 5).path == str(waiting_path)
