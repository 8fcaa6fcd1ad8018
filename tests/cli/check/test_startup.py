"""``dnslb check`` rejects what would make the daemon fail at startup, and leaves nothing behind."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.cli.check.main import run
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.singleton import StateFile
from dnslb.election.state_codec import SavedState, to_bytes
from dnslb.net.kubernetes import session
from tests.config.loading import MINIMAL_ARGV
from tests.election.stored.record import extract, release_dir
from tests.net.certificates import CertificateAuthority

type Capture = pytest.CaptureFixture[str]
KUBECONFIG = "apiVersion: v1\nkind: Config\nclusters: []\ncontexts: []\nusers: []\n"


@pytest.fixture
def get_errors(tmp_path: Path, capsys: Capture) -> Callable[..., list[str]]:
    """Return the errors, given a usable socket path and state directory."""

    def run_check(*argv: str) -> list[str]:
        state_flags = () if "-state-dir" in argv else ("-state-dir", str(tmp_path / "state"))
        files_before = sorted(tmp_path.rglob("*"))
        exit_code = run(
            [*MINIMAL_ARGV, f"-control-socket={tmp_path}/x.sock", *state_flags, *argv, "--offline"],
            {},
        )
        errors = [line for line in capsys.readouterr().err.splitlines() if "error: " in line]
        assert exit_code == (1 if errors else 0)
        assert sorted(tmp_path.rglob("*")) == files_before
        return errors

    return run_check


type GetErrors = Callable[..., list[str]]


@pytest.mark.parametrize("subpath", ["file", "file/state/one", "link"])
def test_uncreatable_state_directory_is_an_error(
    get_errors: GetErrors, tmp_path: Path, subpath: str
) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("nowhere")
    (error,) = get_errors("-state-dir", str(tmp_path / subpath))
    assert error.startswith(
        f"error: --state-dir: The state directory {tmp_path / subpath} cannot be"
    )
    assert get_errors("-state-dir", str(tmp_path / "a/b/c")) == []


@pytest.mark.parametrize(
    ("mount_flags", "expected"),
    [
        (0, "Permission denied. Make the user that runs dnslb its owner, or"),
        (os.ST_RDONLY, "Read-only file system. Correct that, or"),
    ],
)
def test_unwritable_state_directory_is_reported_with_its_cause(
    get_errors: GetErrors, monkeypatch: pytest.MonkeyPatch, mount_flags: int, expected: str
) -> None:
    disk = os.statvfs_result((4096, 4096, 1000, 500, 500, 100, 50, 50, mount_flags, 255))
    monkeypatch.setattr(os, "statvfs", lambda path: disk)
    monkeypatch.setattr(os, "access", lambda path, mode: not mode & os.W_OK)
    assert any(expected in error for error in get_errors())


def fill_disk(monkeypatch: pytest.MonkeyPatch, *, blocks_for_root: int = 0) -> None:
    full_disk = os.statvfs_result((4096, 4096, 100_000, blocks_for_root, 0, 100, 50, 50, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda path: full_disk)


@pytest.mark.parametrize("release", ["0.2.0", "0.13.0"])
def test_no_space_for_the_rollback_copy_is_an_error(
    get_errors: GetErrors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, release: str
) -> None:
    extract(release_dir(release), "state.json", tmp_path)
    assert get_errors("-state-dir", str(tmp_path)) == []
    fill_disk(monkeypatch)
    (error,) = get_errors("-state-dir", str(tmp_path))
    assert error.startswith(f"error: --state-dir: The state directory {tmp_path} has 0.0 MB free")
    assert "rollback" in error
    assert get_errors("-state-dir", str(tmp_path), "-dry-run") == []


def test_space_that_only_root_may_use_does_not_count(
    get_errors: GetErrors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    extract(release_dir("0.13.0"), "state.json", tmp_path)
    fill_disk(monkeypatch, blocks_for_root=5000)
    (error,) = get_errors("-state-dir", str(tmp_path))
    assert "has 0.0 MB free" in error


def test_converted_state_file_needs_no_free_space(
    get_errors: GetErrors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    StateFile(tmp_path / "state.json").write_state(to_bytes(SavedState()))
    fill_disk(monkeypatch)
    assert get_errors("-state-dir", str(tmp_path)) == []


def test_raft_member_on_a_full_disk_is_an_error(
    get_errors: GetErrors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "one").mkdir()
    SqliteStore(tmp_path / "one").close()
    argv = (
        *("-election=raft", "-instance-id=one", "-owner-id=ours"),
        *("-raft-address=127.0.0.1:3648", f"-raft-dir={tmp_path}"),
    )
    assert get_errors(*argv) == []
    fill_disk(monkeypatch)
    (error,) = get_errors(*argv)
    assert f"The state directory {tmp_path / 'one'} has 0.0 MB free" in error


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["-control-group", "nosuchgroup"], "--control-group: unknown group 'nosuchgroup'"),
        (["-listen", "192.0.2.1"], "--listen: cannot listen on 192.0.2.1:0: this machine does not"),
        (["-provider=file", "-file-dir=.", "-file-reload-command='"], "--file-reload-command: "),
    ],
)
def test_unavailable_startup_resource_is_an_error(
    get_errors: GetErrors, argv: list[str], message: str
) -> None:
    (error,) = get_errors(*argv)
    assert error.startswith(f"error: {message}")


@pytest.mark.parametrize(
    "argv",
    [
        ["-provider=autodns", "-autodns-username=u", "-autodns-password=p"],
        ["-provider=bind", "-bind-server=127.0.0.1", "-bind-key-file=key"],
        ["-provider=octodns", "-octodns-class=octodns_bind.Rfc2136Provider"],
        ["-provider=file", "-file-dir=.", "-verify-servers=127.0.0.1"],
    ],
)
def test_valid_provider_settings_pass(
    get_errors: GetErrors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, argv: list[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    secret = "c2VjcmV0IG9mIG5vYm9keQ=="
    Path("key").write_text(f'key "k" {{ algorithm hmac-sha256; secret "{secret}"; }};')
    assert get_errors("-owner-id=o", *argv) == []


def test_mismatched_key_or_wrong_certificate_role_is_an_error(
    get_errors: GetErrors, tmp_path: Path
) -> None:
    authority = CertificateAuthority.make(tmp_path / "pki")
    own_files, other_files = (
        authority.issue_certificate("one", "localhost"),
        authority.issue_certificate("other", "localhost"),
    )
    tls_flags = [f"-healthd-ca={own_files.ca}", f"-healthd-crt={own_files.cert}"]
    healthd_flags = ["-agent=one", "-healthd-listen=127.0.0.1:3649", *tls_flags]
    assert get_errors(*healthd_flags, f"-healthd-key={own_files.key}") == []
    (error,) = get_errors(*healthd_flags, f"-healthd-key={other_files.key}")
    assert "--healthd-key: " in error
    assert "the key does not belong to the certificate" in error
    joined_pem = tmp_path / "glued.pem"
    joined_pem.write_text(own_files.ca.read_text().strip() + own_files.ca.read_text())
    (error,) = get_errors(
        *healthd_flags, f"-healthd-ca={joined_pem}", f"-healthd-key={own_files.key}"
    )
    assert f"--healthd-ca: {joined_pem}: line " in error
    raft_flags = ["-election=raft", "-raft-address=localhost:3648", f"-raft-dir={tmp_path}"]
    (error,) = get_errors(
        *raft_flags,
        f"-raft-ca={own_files.ca}",
        f"-raft-crt={own_files.cert}",
        f"-raft-key={own_files.key}",
    )
    assert "--raft-crt: " in error
    assert "has no role, but the role member is required" in error


@pytest.mark.slow
def test_kubeconfig_without_a_context_is_an_error(get_errors: GetErrors, tmp_path: Path) -> None:
    (tmp_path / "kubeconfig").write_text(KUBECONFIG)
    argv = ["-election=k8s", "-k8s-lock-namespace=dns", f"-k8s-kubeconfig={tmp_path}/kubeconfig"]
    (error,) = get_errors(*argv)
    assert error.startswith("error: --k8s-kubeconfig: ")


def test_a_missing_library_is_named_with_its_package(
    get_errors: GetErrors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(session, "find_spec", lambda name: None)
    (tmp_path / "kubeconfig").write_text(KUBECONFIG)
    argv = ["-election=k8s", "-k8s-lock-namespace=dns", f"-k8s-kubeconfig={tmp_path}/kubeconfig"]
    (error,) = get_errors(*argv)
    assert error.startswith("error: --election: ")
    assert "dnslb-kubernetes" in error
