"""``dnslb cluster`` on hosts that are already set up: renewal, moves and removals."""

import codecs
import errno
import json
import os
from pathlib import Path

import msgspec
import pytest

from dnslb.cli.cluster import host_file
from dnslb.config.load import load_config
from tests.cli.cluster.harness import (
    TSIG_KEY,
    Capture,
    member_dir,
    new_cluster,
    read_files,
    read_toml,
    run_cluster_command,
    run_failing_join,
    workdir,
)

__all__ = ["member_dir", "workdir"]

ROTATED_KEY = TSIG_KEY.replace("c2VjcmV0", "cm90YXRl")


def replace_in_file(path: Path, old_text: str, text: str) -> None:
    assert old_text in path.read_text()
    path.write_text(path.read_text().replace(old_text, text))


def renew_and_list_changes(host: Path, name: str = "a") -> set[str]:
    """Renew a host, and return the names of the files that changed."""
    files_before = read_files(host)
    run_cluster_command("renew", name)
    run_cluster_command("join", f"{name}.dnslb", "-dir", str(host))
    return {
        path.name for path, content in read_files(host).items() if files_before.get(path) != content
    }


def read_embedded_config(path: Path) -> str:
    return host_file.read(path).files["host.toml"].decode()


# -------------------------------------------------------------------------------------- renewal


@pytest.mark.slow
@pytest.mark.parametrize("has_state", [True, False])
def test_renewal_keeps_a_rotated_key_a_ca_bundle_and_an_edited_configuration(
    workdir: Path, member_dir: Path, has_state: bool, capsys: Capture
) -> None:
    if not has_state:
        (member_dir / "state").rename(workdir / "lost")
    (member_dir / "secrets/tsig.key").write_text(ROTATED_KEY)
    ca_bundle, path = member_dir / "secrets/ca.crt", member_dir / "dnslb.toml"
    ca_bundle.write_bytes(ca_bundle.read_bytes().replace(b"\n", b"\r\n") * 2)
    replace_in_file(path, "10.0.0.81", "10.0.0.82")
    path.write_bytes(codecs.BOM_UTF8 + path.read_bytes().replace(b"\n", b"\r\n"))
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key"}
    output = capsys.readouterr().out
    assert "were not replaced: dnslb.toml, secrets/tsig.key.\n" in output
    assert "Delete a.dnslb from this host" in output
    (member_dir / "secrets/tsig.key").unlink()
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key", "tsig.key"}


@pytest.mark.slow
def test_renewal_does_not_restore_a_retired_secret(member_dir: Path) -> None:
    (member_dir / "secrets/tsig.key").rename(member_dir / "secrets/second.key")
    replace_in_file(member_dir / "dnslb.toml", "tsig.key", "second.key")
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key"}


@pytest.mark.slow
def test_restoring_a_lost_configuration_keeps_a_rotated_key(member_dir: Path) -> None:
    (member_dir / "secrets/tsig.key").write_text(ROTATED_KEY)
    (member_dir / "dnslb.toml").unlink()
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key", "dnslb.toml"}


def test_first_join_keeps_a_copy_of_a_secret_that_it_replaces(workdir: Path) -> None:
    new_cluster()
    (workdir / "there/secrets").mkdir(parents=True)
    (workdir / "there/secrets/tsig.key").write_text(ROTATED_KEY)
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert (workdir / "there/secrets/tsig.key.before").read_text() == ROTATED_KEY


def test_renewal_keeps_the_flags_of_an_agent(workdir: Path, capsys: Capture) -> None:
    new_cluster("-agent", "far")
    run_cluster_command("join", "far.dnslb", "-dir", "far")
    replace_in_file(workdir / "far/agent.env", "-name far", "-name far -debug")
    assert renew_and_list_changes(workdir / "far", "far") == {"agent.crt", "agent.key"}
    assert "--name far --debug" in capsys.readouterr().out


@pytest.mark.slow
def test_renewal_keeps_an_agent_port_certificate_of_another_ca(workdir: Path) -> None:
    new_cluster("-agent", "far")
    run_cluster_command("join", "a.dnslb", "-dir", "a")
    assert renew_and_list_changes(workdir / "a") == {
        "raft.crt",
        "raft.key",
        "healthd.crt",
        "healthd.key",
    }
    run_cluster_command("new", "z=127.0.0.1", "-cfg", "dnslb.toml", "-dir", "other")
    (workdir / "a/secrets/healthd-ca.crt").write_bytes((workdir / "other/ca.crt").read_bytes())
    assert renew_and_list_changes(workdir / "a") == {"raft.crt", "raft.key"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old_text", "text", "error"),
    [
        ('address = "127.0.0.1', 'address = "127.0.0.7', "dnslb cluster move a=127.0.0.7:3648"),
        ('identifier = "a"', 'identifier = "z"', "does not match instance-identifier"),
        (
            "secrets/raft.key",
            "secrets/own.key",
            "certificate files that dnslb cluster does not manage",
        ),
        ("secrets/ca.crt", "secrets/gone.crt", "gone.crt does not exist"),
        ('address = "127.0.0.1:3648"', "address = 1", "must be HOST:PORT"),
        ("[lb]", "[lb", "invalid TOML"),
    ],
)
def test_join_refuses_a_certificate_that_the_member_could_not_start_with(
    workdir: Path, member_dir: Path, old_text: str, text: str, error: str, capsys: Capture
) -> None:
    replace_in_file(
        member_dir / ("dnslb.toml" if old_text == "[lb]" else "host.toml"), old_text, text
    )
    run_cluster_command("renew", "a")
    assert error in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.slow
def test_full_disk_leaves_the_old_certificate_with_its_key(
    workdir: Path, member_dir: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    run_cluster_command("renew", "a")
    synced_fds: list[int] = []

    def fsync_until_full(descriptor: int) -> None:
        if os.readlink(f"/proc/self/fd/{descriptor}").endswith(".part"):
            synced_fds.append(descriptor)
            if len(synced_fds) > 1:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", fsync_until_full)
    assert "No space left on device" in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.slow
def test_files_in_the_format_of_release_0_3_0_still_work(workdir: Path, member_dir: Path) -> None:
    path = workdir / "pki/cluster.json"
    document = json.loads(path.read_text())
    old_keys = ("members", "agents", "first", "voting", "settings")
    path.write_text(json.dumps({key: document[key] for key in old_keys}))
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key"}
    fields = msgspec.structs.asdict(host_file.read(workdir / "a.dnslb"))
    del fields["former_addresses"]
    (workdir / "a.dnslb").write_bytes(host_file.encode(fields))
    run_cluster_command("join", "a.dnslb", "-dir", "there")


# ------------------------------------------------------------------------------ move and remove


@pytest.mark.slow
def test_move_changes_only_the_address_and_outdates_the_old_file(
    workdir: Path, member_dir: Path, capsys: Capture
) -> None:
    replace_in_file(member_dir / "dnslb.toml", "10.0.0.81", "10.0.0.82")
    shared_text = (member_dir / "dnslb.toml").read_text()
    old_settings = read_toml(member_dir / "host.toml")
    (workdir / "a.dnslb").rename(workdir / "old.dnslb")
    run_cluster_command("move", "a=127.0.0.6")
    run_cluster_command("move", "a=127.0.0.7")
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert "dnslbctl raft add-voter a 127.0.0.7:3648" in capsys.readouterr().out
    del old_settings["raft-first-members"]
    assert (member_dir / "dnslb.toml").read_text() == shared_text
    assert read_toml(member_dir / "host.toml") == {
        **old_settings,
        "raft-address": "127.0.0.7:3648",
    }
    assert "is the newest host file of a" in run_failing_join(workdir, "old.dnslb", capsys)
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key"}


@pytest.mark.slow
def test_member_moved_by_hand_is_renewed_after_move_records_it(member_dir: Path) -> None:
    replace_in_file(member_dir / "host.toml", 'address = "127.0.0.1', 'address = "127.0.0.7')
    run_cluster_command("move", "a=127.0.0.7")
    assert renew_and_list_changes(member_dir) == {"raft.crt", "raft.key"}


@pytest.mark.slow
def test_move_updates_the_agent_port_and_explains_a_lost_quorum(
    workdir: Path, capsys: Capture
) -> None:
    new_cluster("-agent", "far=127.0.0.8")
    run_cluster_command("join", "a.dnslb", "-dir", "a")
    run_cluster_command("move", "a=127.0.0.6", "b=127.0.0.7", "far=127.0.0.9")
    output = capsys.readouterr().out
    assert (
        'raft-moved = ["127.0.0.1:3648=127.0.0.6:3648", "127.0.0.2:3659=127.0.0.7:3648"]' in output
    )
    run_cluster_command("join", "a.dnslb", "-dir", "a")
    assert read_toml(workdir / "a/host.toml")["healthd-listen"] == "127.0.0.6:8443"
    run_cluster_command("join", "far.dnslb", "-dir", "far")
    assert "https://127.0.0.6:8443" in (workdir / "far/agent.env").read_text()


@pytest.mark.slow
def test_no_file_can_bootstrap_a_second_cluster_after_the_members_changed(workdir: Path) -> None:
    new_cluster()
    run_cluster_command("remove", "b", "c")
    run_cluster_command("renew")
    assert "raft-first-members" not in read_embedded_config(workdir / "a.dnslb")
    run_cluster_command("new", "x=127.0.0.1", "-cfg", "dnslb.toml", "-dir", "single")
    assert "raft-first-members" in read_embedded_config(workdir / "x.dnslb")
    run_cluster_command("add", "y=127.0.0.2", "-dir", "single")
    run_cluster_command("renew", "-dir", "single")
    assert "raft-first-members" not in read_embedded_config(workdir / "x.dnslb")


@pytest.mark.slow
def test_agent_port_is_still_renewed_after_all_original_hosts_are_replaced(workdir: Path) -> None:
    new_cluster("-agent", "far")
    run_cluster_command("add", "d=127.0.0.4", "-agent", "near")
    run_cluster_command("join", "d.dnslb", "-dir", "d")
    run_cluster_command("remove", "a", "b", "c", "far")
    assert "healthd.crt" in renew_and_list_changes(workdir / "d", "d")


@pytest.mark.parametrize(
    ("args", "error"),
    [
        ("add d=127.0.0.1", "first run dnslb cluster remove a"),
        ("add a=127.0.0.9", "dnslb cluster move a=HOST"),
        ("move", "no host was given"),
        ("move x=127.0.0.9", "unknown host 'x'"),
        ("move c=127.0.0.1", "a and c have the same address"),
        ("remove", "no host was given"),
        ("remove a x", "unknown host 'x'"),
        ("remove a b c", "needs at least one member"),
    ],
)
def test_invalid_change_of_hosts_changes_nothing(
    workdir: Path, args: str, error: str, capsys: Capture
) -> None:
    new_cluster()
    files_before = read_files(workdir)
    run_cluster_command(*args.split(), exit_code=1)
    assert error in capsys.readouterr().err
    assert read_files(workdir) == files_before


@pytest.mark.parametrize(
    ("flags", "listen_host"),
    [
        ([], ""),
        (["-raft-listen=127.0.0.1:3648"], "web-1"),
        (["-healthd-listen=inside:8443"], "inside"),
        (["-raft-address=localhost:3648", "-healthd-listen=localhost:8443"], "localhost"),
    ],
)
def test_agent_port_at_the_members_host_name_listens_where_raft_does(
    workdir: Path, flags: list[str], listen_host: str
) -> None:
    new_cluster("-agent", "far")
    run_cluster_command("join", "a.dnslb", "-dir", "a")
    replace_in_file(workdir / "a/host.toml", '"127.0.0.1:', '"web-1:')
    config = load_config(["-cfg", "a/dnslb.toml", *flags], {})
    assert config.healthd is not None
    assert (config.healthd.listen.host, config.healthd.listen.port) == (listen_host, 8443)
