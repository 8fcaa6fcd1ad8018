"""``dnslb cluster``: one file for each host, and what `join` refuses before it changes anything."""

import socket
import tomllib
from pathlib import Path

import msgspec
import pytest
import trio
import trustme

from dnslb.cli.cluster import host_file, join, manage_hosts, single_instance_zone_handover
from dnslb.cli.cluster.config_files import edit_text
from dnslb.cli.cluster.host_config import SharedConfig
from dnslb.config.load import load_config
from dnslb.daemon.coordinators.carried_overrides import HANDOVER_FILE_NAME, Handover
from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import STATE_FILE_NAME, StateDirectory
from dnslb.errors import DnslbError
from dnslb.model.election.lease import FencingToken
from dnslb.model.operator_commands import Override
from dnslb.net.clock import Clock, wall_s
from tests.cli.cluster.harness import (
    COMMON_CONFIG,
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
from tests.state_changes import set_overrides

__all__ = ["member_dir", "workdir"]


# ------------------------------------------------------------------------------------ the files


def test_host_file_contains_everything_its_host_needs(workdir: Path, capsys: Capture) -> None:
    new_cluster()
    assert {path.name for path in workdir.glob("*.dnslb")} == {"a.dnslb", "b.dnslb", "c.dnslb"}
    for path in (*workdir.glob("*.dnslb"), workdir / "pki/ca.key", workdir / "pki/cluster.json"):
        assert path.stat().st_mode & 0o777 == 0o600
    run_cluster_command("join", "b.dnslb", "-dir", "there")
    assert "dnslb run --config" in capsys.readouterr().out
    host_dir = workdir / "there"
    text = (host_dir / "dnslb.toml").read_text()
    assert "# ours" in text
    assert "# of ns1" in text
    assert {path.stat().st_mode & 0o777 for path in (host_dir / "secrets").iterdir()} == {0o600}
    assert (host_dir / "dnslb.toml").stat().st_mode & 0o007 == 0
    assert (host_dir / "secrets/tsig.key").read_text() == TSIG_KEY
    assert b"PRIVATE KEY" in (host_dir / "secrets/raft.key").read_bytes()
    assert (workdir / "pki/ca.key").read_bytes() not in b"".join(read_files(host_dir).values())
    config = load_config(["-cfg", str(host_dir / "dnslb.toml")], {})
    assert (config.election, config.instance_id, config.owner_id) == ("raft", "b", "example")
    assert config.raft is not None
    assert config.raft.profile == "wan"
    address_by_member = {
        member_id: str(address) for member_id, address in config.raft.first_members
    }
    assert address_by_member == {
        "a": "127.0.0.1:3648",
        "b": "127.0.0.2:3659",
        "c": "192.0.2.3:3648",
    }


def test_host_file_includes_health_check_secrets_from_files_and_variables(
    workdir: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    (workdir / "token").write_text("t0ken")
    trustme.CA().cert_pem.write_to_path(str(workdir / "corp.pem"))
    with (workdir / "dnslb.toml").open("a") as file:
        file.write("""\
[lb."intern.example.org"]
endpoints = ["https://10.0.0.83/"]
ca = "corp.pem"
token = "file:token"
headers = { X-Key = "env:INTERN_KEY" }
""")
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml", exit_code=1)
    assert "the environment variable INTERN_KEY is unset or empty" in capsys.readouterr().err
    monkeypatch.setenv("INTERN_KEY", "k3y")
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml")
    monkeypatch.delenv("INTERN_KEY")
    for name in ("token", "corp.pem"):
        (workdir / name).unlink()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    config = load_config(["-cfg", str(workdir / "there/dnslb.toml")], {})
    http_options = config.loadbalancers[1].configured_endpoints[0].monitor.http
    assert http_options is not None
    assert http_options.ca is not None
    assert {value.value for _, value in http_options.headers} == {"Bearer t0ken", "k3y"}


@pytest.mark.slow
def test_join_is_idempotent(workdir: Path, capsys: Capture) -> None:
    new_cluster()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    files_before = read_files(workdir)
    capsys.readouterr()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_files(workdir) == files_before
    assert "already up to date" in capsys.readouterr().out


@pytest.mark.slow
def test_agents_get_host_files_and_are_listed_in_member_configuration(
    workdir: Path, capsys: Capture
) -> None:
    new_cluster("-agent", "waw-1=127.0.0.9", "-agent", "ams-1")
    run_cluster_command("join", "a.dnslb", "-dir", "member")
    member_config = load_config(["-cfg", str(workdir / "member/dnslb.toml")], {})
    assert member_config.agents == ("a", "b", "c", "waw-1", "ams-1")
    assert member_config.healthd is not None
    assert str(member_config.healthd.listen) == "127.0.0.1:8443"
    run_cluster_command("join", "waw-1.dnslb", "-dir", "agent")
    agent_env = (workdir / "agent/agent.env").read_text()
    assert agent_env.startswith("AGENT_FLAGS=-name waw-1 -upstream https://127.0.0.1:8443 ")
    assert (workdir / "agent/agent/agent.key").stat().st_mode & 0o077 == 0
    run_cluster_command("add", "-agent", "fra-9")
    assert "add fra-9 to `agents`" in capsys.readouterr().out


@pytest.mark.slow
def test_add_creates_a_host_file_and_renew_changes_only_certificates(
    workdir: Path, capsys: Capture
) -> None:
    new_cluster()
    capsys.readouterr()
    run_cluster_command("add", "d=127.0.0.4")
    assert "dnslbctl raft add-voter d 127.0.0.4:3648" in capsys.readouterr().out
    run_cluster_command("join", "d.dnslb", "-dir", "d")
    assert "raft-first-members" not in read_toml(workdir / "d/host.toml")
    run_cluster_command("join", "a.dnslb", "-dir", "a")
    files_before = read_files(workdir / "a")
    run_cluster_command("renew", "a", "d")
    run_cluster_command("join", "a.dnslb", "-dir", "a")
    files_after = read_files(workdir / "a")
    changed_files = {
        path.name for path, content in files_after.items() if files_before[path] != content
    }
    assert changed_files == {"raft.crt", "raft.key"}


# --------------------------------------------------------------------------------- wrong input


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("new -cfg dnslb.toml", "no host was given"),
        ("new a=127.0.0.1", "--config FILE is required"),
        ("new a=127.0.0.1 a=127.0.0.2 -cfg dnslb.toml", "the host id 'a' is given twice"),
        ("new a=127.0.0.1 b=127.0.0.1 -cfg dnslb.toml", "a and b have the same address"),
        ("new a=127.0.0.1 -agent a -cfg dnslb.toml", "a is given as a member and as an agent"),
        ("new a=10.0.0.256 -cfg dnslb.toml", "expected ID=HOST, such as fra-1=10.0.0.1, found"),
        ("new a=0.0.0.0 -cfg dnslb.toml", "invalid address 0.0.0.0:3648 for a"),
        ("new a=127.0.0.1:0 -cfg dnslb.toml", "invalid address 127.0.0.1:0 for a"),
        ("new a -cfg dnslb.toml", "expected ID=HOST, such as fra-1=10.0.0.1, found 'a'"),
        ("new ../a=127.0.0.1 -cfg dnslb.toml", "expected ID=HOST"),
        ("new a=127.0.0.1 -cfg none.toml", "none.toml (no such file"),
        ("new a=127.0.0.1 -cfg keys/tsig.key", "tsig.key:1: invalid TOML"),
        ("new a=127.0.0.1 -cfg dnslb.toml -debug", "unknown flag '-debug'"),
        ("nwe", "did you mean new?"),
        ("add d=127.0.0.4", "pki/cluster.json does not exist"),
        ("renew", "pki/cluster.json does not exist"),
        ("join", "expected one file, found nothing"),
        ("join none.dnslb", "cannot read none.dnslb"),
        ("join keys/tsig.key", "keys/tsig.key is not a host file"),
    ],
)
def test_invalid_input_gives_one_error_and_changes_nothing(
    workdir: Path, args: str, message: str, capsys: Capture
) -> None:
    files_before = read_files(workdir)
    run_cluster_command(*args.split(), exit_code=1)
    captured = capsys.readouterr()
    assert captured.out == ""
    assert message in captured.err
    assert captured.err.replace("\nusage: ", "").count("\n") == 1
    assert read_files(workdir) == files_before


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("new x=127.0.0.1 -cfg dnslb.toml", "pki already belongs to a cluster (a, b, c)"),
        ("new a=127.0.0.1 -cfg dnslb.toml -dir other", "a.dnslb already exists"),
        ("add a=127.0.0.1", "To recreate its host file, run dnslb cluster renew a"),
        ("add d=127.0.0.1", "a and d have the same address"),
        ("add -agent d", "members do not accept reports from agents"),
        ("renew x", "unknown host 'x'; this cluster has a, b, c"),
    ],
)
def test_command_that_would_overwrite_existing_files_is_refused(
    workdir: Path, args: str, message: str, capsys: Capture
) -> None:
    new_cluster()
    files_before = read_files(workdir)
    capsys.readouterr()
    run_cluster_command(*args.split(), exit_code=1)
    assert message in capsys.readouterr().err
    assert read_files(workdir) == files_before


@pytest.mark.parametrize(
    ("invalid_config", "message"),
    [
        ('owner-id = "x"\nowner-idd = 1\n', "owner-idd"),
        (COMMON_CONFIG.replace("keys/tsig.key", "keys/none.key"), "cannot read keys/none.key"),
        (COMMON_CONFIG.replace("keys/tsig.key", "raft.key"), "the name of raft.key is reserved"),
        (
            'agents = ["alone"]\n' + COMMON_CONFIG,
            "lists alone, which is not a member of this cluster",
        ),
    ],
)
def test_invalid_configuration_is_rejected_before_host_files_are_written(
    workdir: Path, invalid_config: str, message: str, capsys: Capture
) -> None:
    (workdir / "dnslb.toml").write_text(invalid_config)
    (workdir / "raft.key").write_text(TSIG_KEY)
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml", exit_code=1)
    assert message in capsys.readouterr().err
    assert not list(workdir.glob("*.dnslb"))


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    "setting",
    ['agents = [\n  "a",  # ]\n\n  "b",\n]', '"agents" = ["a"]', "agents = '''\n[a]\n'''"],
)
def test_replaced_setting_may_span_lines(setting: str, newline: str) -> None:
    before = '# \u2028 first\nnested = [\n  ["x"],\n]\n'.replace("\n", newline)
    after = "# second\nttl = 5\n[lb]\nagents = 1\n".replace("\n", newline)
    text = before + f"{setting}\n".replace("\n", newline) + after
    assert edit_text(text, {"agents": ["c"]}) == f'agents = ["c"]\n\n{before}{after}'


def test_rewrite_that_would_lose_another_setting_is_refused() -> None:
    with pytest.raises(DnslbError, match="cannot rewrite the per-host settings"):
        edit_text("agents.a = 1\nttl = 5\nagents.b = 1\n", {"agents": ["c"]})


def test_secret_whose_name_join_would_reject_is_refused_at_once(
    workdir: Path, capsys: Capture
) -> None:
    (workdir / "keys/tsig.key").rename(workdir / "keys/my key")
    (workdir / "dnslb.toml").write_text(COMMON_CONFIG.replace("tsig.key", "my key"))
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml", exit_code=1)
    assert "cannot hold keys/my key under that name" in capsys.readouterr().err


def test_paths_with_special_characters_stay_valid_toml(workdir: Path) -> None:
    new_cluster()
    directory = workdir / 'a"b\\c\U0001f310'
    run_cluster_command("join", "a.dnslb", "-dir", str(directory))
    settings = read_toml(directory / "dnslb.toml")
    assert settings["bind-key-file"] == str(directory / "secrets/tsig.key")


def test_compose_overrides_top_level_keys_but_not_keys_in_tables() -> None:
    text = 'a = 1\nelection = "k8s"\n[octodns]\nelection = "theirs"\n'
    assert tomllib.loads(edit_text(text, {"election": "raft", "b": ["x"]})) == {
        "a": 1,
        "election": "raft",
        "b": ["x"],
        "octodns": {"election": "theirs"},
    }


# ----------------------------------------------------------------------------- what join refuses


def test_join_refuses_the_file_of_another_host(workdir: Path, capsys: Capture) -> None:
    new_cluster()
    error = run_failing_join(workdir, "c.dnslb", capsys)
    assert "the host file is for c at 192.0.2.3, but this host does not have that address" in error


@pytest.mark.slow
def test_host_behind_nat_joins_with_the_listen_option(workdir: Path, capsys: Capture) -> None:
    new_cluster("-agent", "waw-1")
    assert "add --listen with its local address" in run_failing_join(workdir, "c.dnslb", capsys)
    run_cluster_command("join", "c.dnslb", "-dir", "there", "-listen", "127.0.0.3")
    config = load_config(["-cfg", str(workdir / "there/dnslb.toml")], {})
    assert config.raft is not None
    assert config.healthd is not None
    assert (str(config.raft.address), str(config.raft.bind)) == ("192.0.2.3:3648", "127.0.0.3:3648")
    assert str(config.healthd.listen) == "127.0.0.3:8443"
    run_cluster_command("join", "c.dnslb", "-dir", "there", "-listen", "there:0:0", exit_code=1)
    run_cluster_command("add", "-agent", "ams-1=192.0.2.9")
    assert "add --listen with its local address" in run_failing_join(workdir, "ams-1.dnslb", capsys)
    run_cluster_command("join", "ams-1.dnslb", "-dir", "agent", "-listen", "127.0.0.4")


@pytest.mark.parametrize("port_kind", ["members", "reports of agents"])
def test_join_refuses_a_port_that_is_in_use(
    workdir: Path, port_kind: str, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        if port_kind == "members":
            run_cluster_command("new", f"a=127.0.0.1:{port}", "-cfg", "dnslb.toml")
        else:
            monkeypatch.setattr(manage_hosts, "REPORT_PORT", port)
            run_cluster_command("new", "a=127.0.0.1", "-agent", "b", "-cfg", "dnslb.toml")
        assert f"port {port} of 127.0.0.1 is in use" in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.parametrize(
    ("skew_s", "message"), [(-7200.0, "this host's clock is wrong"), (900 * 86400.0, "expired at")]
)
def test_join_refuses_when_the_clock_is_wrong(
    workdir: Path, monkeypatch: pytest.MonkeyPatch, skew_s: float, message: str, capsys: Capture
) -> None:
    new_cluster()
    now = wall_s() + skew_s
    monkeypatch.setattr(join, "wall_s", lambda: now)
    assert message in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.parametrize("corruption", ["half", "one letter", "open", "another release's"])
def test_join_refuses_a_corrupt_host_file(workdir: Path, corruption: str, capsys: Capture) -> None:
    new_cluster()
    path = workdir / "a.dnslb"
    data = path.read_bytes()
    match corruption:
        case "half":
            path.write_bytes(data[: len(data) // 2])
            message = "not a host file, or is truncated; use a complete copy"
        case "one letter":
            path.write_bytes(data.replace(b"127.0.0.1", b"127.0.0.2", 1))
            message = "a.dnslb is corrupt: copy it again"
        case "open":
            path.chmod(0o644)
            message = "chmod 600 a.dnslb"
        case _:
            tampered_file = msgspec.structs.replace(host_file.read(path), files={"../x": b""})
            path.write_bytes(host_file.encode(tampered_file))
            message = "created by an incompatible release"
    assert message in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.slow
def test_join_refuses_a_file_of_another_cluster(
    workdir: Path, member_dir: Path, capsys: Capture
) -> None:
    for name in "abc":
        (workdir / f"{name}.dnslb").unlink()
    new_cluster("-dir", "other")
    assert "a is a member of a different cluster" in run_failing_join(workdir, "a.dnslb", capsys)
    assert "contains the Raft state of a, but the host file is for b" in run_failing_join(
        workdir, "b.dnslb", capsys
    )
    # What is there is not in the way of a file that came to the wrong host.
    error = run_failing_join(workdir, "c.dnslb", capsys)
    assert "at 192.0.2.3, but this host does not have that address" in error
    assert "move" not in error


@pytest.mark.slow
def test_other_cluster_is_detected_with_a_relocated_state_directory(
    workdir: Path, member_dir: Path, capsys: Capture
) -> None:
    (member_dir / "state").rename(workdir / "elsewhere")
    path = member_dir / "host.toml"
    path.write_text(path.read_text().replace(f"{member_dir}/state", f"{workdir}/elsewhere"))
    for name in "abc":
        (workdir / f"{name}.dnslb").unlink()
    new_cluster("-dir", "other")
    assert "a is a member of a different cluster" in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.slow
def test_repeated_join_keeps_the_edited_configuration(workdir: Path, member_dir: Path) -> None:
    path = member_dir / "dnslb.toml"
    path.write_text(path.read_text() + '"new.example.org" = ["http://10.0.0.83:80"]\n')
    files_before = read_files(member_dir)
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_files(member_dir) == files_before


@pytest.mark.slow
def test_repeated_join_restores_a_lost_configuration(workdir: Path, member_dir: Path) -> None:
    files_before = read_files(member_dir)
    for path in (member_dir / "dnslb.toml", member_dir / "secrets/raft.key"):
        path.unlink()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_files(member_dir) == files_before


def test_join_refuses_while_a_single_instance_is_running(workdir: Path, capsys: Capture) -> None:
    """Without systemd, join cannot stop it. Its state may be elsewhere."""
    new_cluster()
    (workdir / "there").mkdir()
    singleton_dir = workdir / "alone"
    (workdir / "there/dnslb.toml").write_text(f'state-dir = "{singleton_dir}"\n{COMMON_CONFIG}')
    directory = StateDirectory(singleton_dir)
    (singleton_dir / STATE_FILE_NAME).write_text("{}")
    assert "a single dnslb instance is still running" in run_failing_join(
        workdir, "a.dnslb", capsys
    )
    directory.close()


def test_join_refuses_a_relative_state_dir_that_it_cannot_find(
    workdir: Path, capsys: Capture
) -> None:
    new_cluster()
    (workdir / "there").mkdir()
    (workdir / "there/dnslb.toml").write_text(f'state-dir = "alone"\n{COMMON_CONFIG}')
    error = run_failing_join(workdir, "a.dnslb", capsys)
    assert f'the relative state-dir "alone", and {workdir / "alone"} has no state' in error


def set_up_single_instance_with_drain(workdir: Path) -> Path:
    """Install a stopped single instance in ``there``, and return its state file."""
    (workdir / "there").mkdir()
    state_path = workdir / "alone" / STATE_FILE_NAME
    state_path.parent.mkdir()
    (workdir / "there/dnslb.toml").write_text(f'state-dir = "{state_path.parent}"\n{COMMON_CONFIG}')
    (workdir / "there/keys").symlink_to(workdir / "keys")
    drain = Override("www.example.org", "http://10.0.0.81:80/", "drain", "disk", "kim", 1.0)
    trio.run(StateFileStore(state_path, Clock()).propose, (set_overrides(drain),))
    return state_path


@pytest.mark.slow
@pytest.mark.parametrize(
    ("member", "marked_zone", "is_warning_expected"),
    [("a", "example.net", False), ("d", "example.org", False), ("d", "example.net", True)],
    ids=["first member", "later member", "later member without a marker"],
)
def test_join_warns_if_a_running_cluster_may_have_published_a_drained_address(
    workdir: Path,
    capsys: Capture,
    monkeypatch: pytest.MonkeyPatch,
    member: str,
    marked_zone: str,
    is_warning_expected: bool,
) -> None:
    new_cluster()
    run_cluster_command("add", "d=127.0.0.4")
    set_up_single_instance_with_drain(workdir)
    markers = {marked_zone: FencingToken("example", 7, 0, "n")}
    monkeypatch.setattr(single_instance_zone_handover, "_read_markers", lambda config: markers)
    run_cluster_command("join", f"{member}.dnslb", "-dir", "there")
    warning = "Warning: no ownership marker keeps the cluster from updating www.example.org"
    assert (warning in capsys.readouterr().out) == is_warning_expected


def test_join_names_a_single_instances_overrides_and_points_the_member_to_them(
    workdir: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    new_cluster()
    state_path = set_up_single_instance_with_drain(workdir)
    markers = {"example.org": FencingToken("example", 7, 0, "n")}
    monkeypatch.setattr(single_instance_zone_handover, "_read_markers", lambda config: markers)
    monkeypatch.setattr(single_instance_zone_handover, "_remove_markers", pytest.fail)
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert "once this member reaches a leader: drain 10.0.0.81." in capsys.readouterr().out
    content = (workdir / "there/state" / HANDOVER_FILE_NAME).read_bytes()
    handover = msgspec.json.decode(content, type=Handover)
    assert handover.state_path == str(state_path)
    assert dict(handover.instance.markers) == markers


def test_join_without_overrides_releases_the_zones_and_still_leaves_a_handover(
    workdir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    new_cluster()
    state_path = set_up_single_instance_with_drain(workdir)
    state_path.unlink()
    trio.run(StateFileStore(state_path, Clock()).record_clean_stop)
    markers = {"example.org": FencingToken("example", 7, 0, "n")}
    monkeypatch.setattr(single_instance_zone_handover, "_read_markers", lambda config: markers)
    monkeypatch.setattr(single_instance_zone_handover, "_remove_markers", lambda _, m: m.clear())
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    content = (workdir / "there/state" / HANDOVER_FILE_NAME).read_bytes()
    handover = msgspec.json.decode(content, type=Handover)
    assert (handover.state_path, handover.instance.markers, markers) == (str(state_path), (), {})


def test_join_backs_up_an_existing_configuration(workdir: Path) -> None:
    new_cluster()
    (workdir / "there").mkdir()
    (workdir / "there/dnslb.toml").write_text('owner-id = "mine"\n')
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert (workdir / "there/dnslb.toml.before").read_text() == 'owner-id = "mine"\n'
    assert read_toml(workdir / "there/host.toml")["instance-identifier"] == "a"


@pytest.mark.slow
def test_new_and_join_name_what_the_host_file_does_not_contain(
    workdir: Path, capsys: Capture
) -> None:
    notify, check, targets = (workdir / name for name in ("notify", "check.py", "targets.json"))
    notify.write_text("#!/bin/sh\n")
    notify.chmod(0o500)
    check.touch()
    targets.write_text("[]")
    (workdir / "dnslb.toml").write_text(
        f'{COMMON_CONFIG}[lb."api.example.org"]\nendpoints-from = "{targets}"\n'
        f'[lb."db.example.org"]\nendpoints = ["exec://10.0.0.9:25/bin/sh {check}"]\n'
        f'[notify]\ncommand = "{notify} --token=hunter2"\n'
    )
    new_cluster()
    output = capsys.readouterr().out
    assert f"the program {notify}, to send notifications" in output
    assert f"the file {check}, to run health checks" in output
    assert f"the file {targets}, to discover endpoints" in output
    assert "hunter2" not in output

    run_cluster_command("join", "a.dnslb", "-dir", "complete")
    assert "Warning" not in capsys.readouterr().out
    for path in (notify, check, targets):
        path.unlink()
    run_cluster_command("join", "b.dnslb", "-dir", "bare")
    warnings = [line for line in capsys.readouterr().out.splitlines() if "Warning" in line]
    missing = "(no such file or directory)."
    assert [line.removeprefix("Warning: this member cannot ") for line in warnings] == [
        f"send notifications: '{notify}' cannot be run: no such file.",
        f"run health checks: cannot read {check} {missing}",
        f"discover endpoints: cannot read {targets} {missing}",
    ]


def test_join_looks_for_a_commands_own_file_where_it_installs_the_configuration(
    workdir: Path, capsys: Capture
) -> None:
    notify_table = '[notify]\ncommand = "/bin/cat /etc/dnslb/curl.conf"\n'
    (workdir / "dnslb.toml").write_text(COMMON_CONFIG + notify_table)
    new_cluster()
    assert "the file /etc/dnslb/curl.conf, to send notifications" in capsys.readouterr().out
    run_cluster_command("join", "a.dnslb", "-dir", "bare")
    assert f"cannot read {workdir}/bare/curl.conf (no such" in capsys.readouterr().out


@pytest.mark.slow
def test_receivers_urls_reach_the_hosts(
    workdir: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    urls = ["ntfy://s3cret", "tgram://1:s3cret/1", "pagerduty://" + "s3cret00" * 4]
    monkeypatch.setenv("CHAT_URL", urls[1])
    (workdir / "keys/pager").write_text(f"{urls[2]}\n")
    (workdir / "dnslb.toml").write_text(
        f'{COMMON_CONFIG}[notify]\nto = ["{urls[0]}", "env:CHAT_URL", '
        '{ url = "file:keys/pager", severity = "critical" }, { command = "/bin/cat" }]\n'
    )
    new_cluster()
    run_cluster_command("join", "b.dnslb", "-dir", "there")
    output = "".join(capsys.readouterr())
    assert "the program /bin/cat, to send notifications" in output
    assert "s3cret" not in output
    receivers = load_config(["-cfg", "there/dnslb.toml"], {}).notify.to
    assert [receiver.url.reveal() for receiver in receivers[:3]] == urls
    assert {receiver.url.file.parent for receiver in receivers[1:3]} == {workdir / "there/secrets"}


POWERDNS_CONFIG = 'provider = "powerdns"\nowner-id = "example"\npowerdns-key = "file:api.key"\n'


@pytest.mark.parametrize(
    ("config", "hosts", "warning"),
    [
        (COMMON_CONFIG, ("192.0.2.1", "192.0.2.2"), "bind-server points to 127.0.0.1"),
        (POWERDNS_CONFIG, ("192.0.2.1", "192.0.2.2"), "powerdns-url points to 127.0.0.1"),
        (COMMON_CONFIG.replace("127.0.0.1", "192.0.2.53"), ("192.0.2.1", "192.0.2.2"), ""),
        (COMMON_CONFIG, ("127.0.0.1", "127.0.0.2"), ""),
        (COMMON_CONFIG, ("192.0.2.1:3648", "192.0.2.1:3649"), ""),
    ],
)
def test_provider_on_loopback_gets_a_warning_if_the_members_are_on_several_hosts(
    workdir: Path, capsys: Capture, config: str, hosts: tuple[str, str], warning: str
) -> None:
    (workdir / "api.key").write_text("not-a-real-key")
    (workdir / "dnslb.toml").write_text(config)
    run_cluster_command("new", f"a={hosts[0]}", f"b={hosts[1]}", "-cfg", "dnslb.toml")
    output = capsys.readouterr().out
    assert f"Warning: {warning}" in output if warning else "Warning" not in output


REMOTE_PROVIDER = POWERDNS_CONFIG + 'powerdns-url = "https://192.0.2.53"\n'


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        ('verify-servers = "127.0.0.1"', "verify-servers points to 127.0.0.1"),
        ('verify-servers = ["192.0.2.53", "[::1]:5353"]', "verify-servers points to ::1"),
        ('anchors = ["tcp://127.0.0.1:22"]', "anchors points to 127.0.0.1"),
        ('agents = ["a", "b"]\netcd = "http://localhost:2379"', "etcd points to localhost"),
        (
            '[notify]\nto = ["mailto://LocalHost?from=a@example.org&to=s3cret@example.org"]',
            "receiver 1 (mail) points to localhost",
        ),
        (
            '[notify]\nto = ["mailtos://a:s3cret@example.org?smtp=127.0.0.1"]',
            "receiver 1 (mail) points to 127.0.0.1",
        ),
        ('[notify]\nto = ["mailtos://a:s3cret@localhost?smtp=mail.example.org"]', ""),
        ('[notify]\nwebhook = "http://127.0.0.1:9093/s3cret"', "webhook points to 127.0.0.1"),
        ('[notify]\nto = ["json://a.localhost/s3cret"]', "receiver 1 (json) points to a.localhost"),
        (
            '[notify]\ncommand = "/bin/cat"\nmanual-url = "http://localhost/docs"',
            "manual-url points to localhost",
        ),
        ('[notify]\nto = ["json://0.0.0.0/s3cret"]', "receiver 1 (json) points to 0.0.0.0"),
        ('[notify]\nwebhook = "https://[::ffff:7f00:1]/"', "webhook points to ::ffff:7f00:1"),
        (
            '[notify]\nto = ["mailtos://a:s3cret@example.org?SMTP=localhost.localdomain"]',
            "receiver 1 (mail) points to localhost.localdomain",
        ),
        ('[notify]\nheartbeat = "http://[::1]/s3cret"', "heartbeat points to ::1"),
        (
            '"api.example.org" = [{ address = "192.0.2.1", monitor = "tcp://127.0.0.1:81" }]',
            "a health check of api.example.org points to 127.0.0.1",
        ),
        ("", ""),
    ],
)
def test_any_other_setting_on_loopback_gets_one_warning(
    workdir: Path, capsys: Capture, lines: str, warning: str
) -> None:
    (workdir / "api.key").write_text("not-a-real-key")
    names = '[lb]\n"www.example.org" = ["192.0.2.1"]'
    parts = (names, lines) if lines.startswith(('"', "[")) else (lines, names)
    (workdir / "dnslb.toml").write_text(REMOTE_PROVIDER + "\n".join(parts))
    run_cluster_command("new", "a=192.0.2.1", "b=192.0.2.2", "-cfg", "dnslb.toml")
    output = capsys.readouterr().out
    warnings = [line.partition(", so ")[0] for line in output.splitlines() if "Warning" in line]
    assert warnings == ([f"Warning: {warning}"] if warning else [])
    assert "s3cret" not in output


def test_octodns_argument_on_loopback_gets_a_warning(workdir: Path, capsys: Capture) -> None:
    (workdir / "dnslb.toml").write_text(
        'provider = "octodns"\nowner-id = "example"\n'
        'octodns-class = "octodns_powerdns.PowerDnsProvider"\n'
        '[octodns]\nhost = "127.0.0.1"\napi_key = "[s3cret"\n'
    )
    run_cluster_command("new", "a=192.0.2.1", "b=192.0.2.2", "-cfg", "dnslb.toml")
    assert "the octoDNS argument host points to 127.0.0.1" in capsys.readouterr().out


def test_renew_puts_the_corrected_provider_into_the_host_files(
    workdir: Path, capsys: Capture
) -> None:
    new_cluster()
    assert "recreate the host files with: dnslb cluster renew a b c\n" in capsys.readouterr().out
    (workdir / "dnslb.toml").write_text(COMMON_CONFIG.replace("127.0.0.1", "192.0.2.53"))
    run_cluster_command("renew", "a", "b", "c")
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_toml(workdir / "there/dnslb.toml")["bind-server"] == "192.0.2.53"


def test_url_after_the_file_prefix_is_not_quoted(workdir: Path, capsys: Capture) -> None:
    (workdir / "dnslb.toml").write_text(f'{COMMON_CONFIG}[notify]\nto = ["file:ntfy://s3cret"]\n')
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml", exit_code=1)
    error = capsys.readouterr().err
    assert "found a URL" in error
    assert "s3cret" not in error


def test_default_ca_is_copied_and_an_empty_ca_is_kept(tmp_path: Path) -> None:
    (ca_file := tmp_path / "internal.pem").write_text("certificate")
    (path := tmp_path / "shared.toml").write_text(f'ca = "{ca_file}"\n[lb.www]\nca = ""\n')
    shared = SharedConfig(path)
    assert (
        shared.files.texts["dnslb.toml"]
        == 'ca = "/etc/dnslb/secrets/internal.pem"\n[lb.www]\nca = ""\n'
    )
    assert shared.secrets_by_name == {"internal.pem": b"certificate"}
