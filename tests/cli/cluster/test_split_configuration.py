"""``host.toml`` and included files: in host files, on members, and after ``cluster split``."""

import codecs
import shutil
from pathlib import Path

import msgspec
import pytest

from dnslb.cli.cluster import host_file
from dnslb.config.config import Config
from dnslb.config.load import load_config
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

__all__ = ["member_dir", "workdir"]

INCLUDE = 'include = ["conf.d/*.toml", "empty.d/*.toml"]\n'
CUSTOMER = '# acme\n[lb."acme.example"]\nendpoints = ["https://10.0.0.81/"]\ntoken = "env:ACME"\n'


@pytest.fixture
def customers(workdir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ACME", "s3cret-token")
    (workdir / "dnslb.toml").write_text(INCLUDE + COMMON_CONFIG)
    (workdir / "empty.d").mkdir()
    (workdir / "conf.d").mkdir()
    (workdir / "conf.d/acme.toml").write_text(CUSTOMER)


def load(directory: Path) -> Config:
    return load_config([f"-cfg={directory}/dnslb.toml"], {})


def shared_files(name: str) -> dict[str, bytes]:
    files = host_file.read(Path(f"{name}.dnslb")).files
    return {
        key: files[key] for key in filter(host_file.is_config_file, files) if key != "host.toml"
    }


def combine(host_text: str, main_text: str) -> str:
    """Return a member's file as 0.13.0 wrote it."""
    return host_text.partition("\n")[2] + main_text.partition("\n")[2]


def combine_in_place(directory: Path) -> None:
    host_path, main_path = directory / "host.toml", directory / "dnslb.toml"
    main_path.write_text(combine(host_path.read_text(), main_path.read_text()))
    host_path.unlink()


@pytest.mark.usefixtures("customers")
def test_members_get_the_same_files_apart_from_their_own(workdir: Path) -> None:
    new_cluster("-agent", "far")
    run_cluster_command("add", "d=127.0.0.4")
    assert shared_files("a") == shared_files("b") == shared_files("d")
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    config = load(workdir / "there")
    assert [lb.name for lb in config.loadbalancers] == ["www.example.org", "acme.example"]
    assert "s3cret-token" in {secret.reveal() for secret in config.secrets}
    assert "agents" in read_toml(workdir / "there/dnslb.toml")
    customer_path = workdir / "there/conf.d/acme.toml"
    assert customer_path.read_text().startswith("# acme\n")
    modes = [path.stat().st_mode & 0o777 for path in (customer_path, customer_path.parent)]
    assert modes == [0o640, 0o755]


@pytest.mark.usefixtures("customers")
def test_new_member_can_be_added_from_a_copy_of_a_members_files(
    workdir: Path, capsys: Capture
) -> None:
    new_cluster("-agent", "far")
    member_files = shared_files("a")
    member_files["dnslb.toml"] = member_files["dnslb.toml"].replace(b'"far"', b'"far", "d"')
    for name, content in member_files.items():
        (workdir / name).write_bytes(content)
    run_cluster_command("add", "d=127.0.0.4", exit_code=1)
    assert f"copy it from a member to {workdir}/tsig.key" in capsys.readouterr().err
    (workdir / "tsig.key").write_text(TSIG_KEY)
    (workdir / "ACME").write_text("s3cret-token")
    (workdir / "secrets").mkdir()
    (workdir / "secrets/ACME").write_text("another-token")
    run_cluster_command("add", "d=127.0.0.4", exit_code=1)
    assert "secrets/ACME differ" in capsys.readouterr().err
    (workdir / "secrets/ACME").unlink()
    (workdir / "host.toml").write_text('instance-identifier = "a"\nport = 9\n')
    run_cluster_command("add", "d=127.0.0.4")
    assert "without these keys of the one here: port." in capsys.readouterr().out
    assert shared_files("d") == member_files
    run_cluster_command("join", "d.dnslb", "-dir", "there")
    assert load(workdir / "there").instance_id == "d"


@pytest.mark.usefixtures("customers")
def test_error_in_an_included_file_names_the_operators_file(workdir: Path, capsys: Capture) -> None:
    (workdir / "conf.d/acme.toml").write_text(f"{CUSTOMER}tll = 5\n")
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml", exit_code=1)
    assert f"{workdir}/conf.d/acme.toml:5: " in capsys.readouterr().err


@pytest.mark.parametrize("entry", ["{workdir}/more.toml", "keys/../more.toml", "secrets/*.toml"])
def test_included_file_without_a_place_on_the_host_is_refused(
    workdir: Path, entry: str, capsys: Capture
) -> None:
    (workdir / "secrets").mkdir()
    (workdir / "more.toml").touch()
    include = f'include = ["{entry.format(workdir=workdir)}"]\n'
    (workdir / "dnslb.toml").write_text(include + COMMON_CONFIG)
    run_cluster_command("new", "a=127.0.0.1", "-cfg", "dnslb.toml", exit_code=1)
    assert "a host file cannot hold the included" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["../outside.toml", "/outside.toml", "state/a/raft.db"])
def test_host_file_installs_nothing_outside_the_configuration(
    workdir: Path, name: str, capsys: Capture
) -> None:
    new_cluster()
    file = host_file.read(workdir / "a.dnslb")
    name = f"{workdir}{name}" if name.startswith("/") else name
    file = msgspec.structs.replace(file, files={**file.files, name: b""})
    (workdir / "a.dnslb").write_bytes(host_file.encode(file))
    assert "incompatible release" in run_failing_join(workdir, "a.dnslb", capsys)


@pytest.mark.usefixtures("customers")
def test_first_join_warns_of_older_files_that_match(workdir: Path, capsys: Capture) -> None:
    new_cluster()
    (workdir / "there/conf.d").mkdir(parents=True)
    (workdir / "there/conf.d/old.toml").touch()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert "files that are not in the host file: conf.d/old.toml." in capsys.readouterr().out


@pytest.mark.slow
def test_renewal_restores_host_toml_but_no_removed_customer(customers, member_dir: Path) -> None:
    (member_dir / "conf.d/acme.toml").unlink()
    files_before = read_files(member_dir)
    (member_dir / "host.toml").unlink()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_files(member_dir) == files_before


@pytest.mark.slow
def test_restoring_the_main_file_keeps_a_copy_of_edited_files(customers, member_dir: Path) -> None:
    (member_dir / "conf.d/acme.toml").write_text("# edited\n")
    (member_dir / "dnslb.toml").unlink()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert (member_dir / "conf.d/acme.toml.before").read_text() == "# edited\n"


@pytest.mark.slow
def test_combined_member_is_renewed_and_moved_without_a_split(
    member_dir: Path, capsys: Capture
) -> None:
    combine_in_place(member_dir)
    run_cluster_command("renew", "a")
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert "were not replaced" not in capsys.readouterr().out
    run_cluster_command("move", "a=127.0.0.7")
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_toml(member_dir / "dnslb.toml")["raft-address"] == "127.0.0.7:3648"
    assert not (member_dir / "host.toml").exists()


def test_host_file_with_a_combined_configuration_is_installed_split(workdir: Path) -> None:
    new_cluster()
    file = host_file.read(workdir / "a.dnslb")
    files = dict(file.files)
    files["dnslb.toml"] = combine(
        files.pop("host.toml").decode(), files["dnslb.toml"].decode()
    ).encode()
    (workdir / "a.dnslb").write_bytes(host_file.encode(msgspec.structs.replace(file, files=files)))
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    assert read_toml(workdir / "there/host.toml")["instance-identifier"] == "a"


@pytest.mark.parametrize("is_from_windows", [False, True])
def test_split_changes_no_setting_and_can_be_repeated(
    workdir: Path, is_from_windows: bool, capsys: Capture
) -> None:
    new_cluster("-agent", "far")
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    directory = workdir / "there"
    combine_in_place(directory)
    path = directory / "dnslb.toml"
    content = b'listen = "192.0.2.1"\nport = 9\n' + path.read_bytes()
    if is_from_windows:
        content = codecs.BOM_UTF8 + content.replace(b"\n", b"\r\n")
    path.write_bytes(content)
    old_flags = load(directory).by_flag
    run_cluster_command("split", str(path))
    assert load(directory).by_flag == old_flags
    assert (directory / "dnslb.toml.before").read_bytes() == content
    assert "# ours" in path.read_text()
    assert {"listen", "instance-identifier", "healthd-listen"}.isdisjoint(read_toml(path))
    assert {"port", "agents"} <= read_toml(path).keys()
    assert (directory / "host.toml").stat().st_mode == path.stat().st_mode
    files_before = read_files(directory)
    run_cluster_command("split", str(path))
    assert "nothing to move" in capsys.readouterr().out
    assert read_files(directory) == files_before


def test_split_keeps_a_symbolic_link(workdir: Path) -> None:
    new_cluster()
    run_cluster_command("join", "a.dnslb", "-dir", "there")
    combine_in_place(workdir / "there")
    path = workdir / "there/dnslb.toml"
    path.symlink_to(shutil.move(path, workdir / "keys"))
    run_cluster_command("split", str(path))
    assert path.is_symlink()
    assert load(workdir / "there").instance_id == "a"


@pytest.mark.parametrize(
    ("election", "error"), [("raft", "does not include it"), ("singleton", "not the configuration")]
)
def test_refused_split_changes_nothing(
    workdir: Path, election: str, error: str, capsys: Capture
) -> None:
    (workdir / "dnslb.toml").write_text(COMMON_CONFIG.replace("singleton", election))
    (workdir / "host.toml").write_text("# mine\n")
    files_before = read_files(workdir)
    run_cluster_command("split", "dnslb.toml", exit_code=1)
    assert error in capsys.readouterr().err
    assert read_files(workdir) == files_before
