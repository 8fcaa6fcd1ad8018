"""Where systemd passes the secrets, messages say that a changed one needs a restart."""

from pathlib import Path

import pytest

from dnslb.errors import ConfigError
from dnslb.net.dns.wire import TsigRejected
from dnslb.net.system import systemd_credentials
from dnslb.net.system.file_io_timeouts import new_password_advice
from dnslb.net.system.systemd_credentials import changed_secrets
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey, load_key, tsig_error

RESTART = "systemctl restart dnslb"


@pytest.fixture
def secrets_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of the originals. The service's copies are in "copies" beside it."""
    for name in ("secrets", "copies"):
        (tmp_path / name).mkdir()
    monkeypatch.setattr(systemd_credentials, "SECRETS_DIR", tmp_path / "secrets")
    monkeypatch.setattr(systemd_credentials, "SERVICE_COPIES_DIR", tmp_path / "copies")
    return tmp_path / "secrets"


@pytest.fixture(params=[True, False], ids=["service", "shell"])
def is_service(
    request: pytest.FixtureRequest, secrets_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> bool:
    if request.param:
        monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(secrets_dir.with_name("copies")))
    return request.param


@pytest.mark.parametrize("code", ["BADSIG", "BADKEY"])
def test_rejected_tsig_key_names_the_restart(is_service: bool, code: str) -> None:
    server = PrimaryServer("127.0.0.1", 53, TsigKey("dnslb-key", "hmac-sha256", b"old"))
    assert (RESTART in str(tsig_error(server, TsigRejected(code)))) == is_service


def test_time_of_systemds_copy_is_not_given_as_the_keys(
    is_service: bool, secrets_dir: Path
) -> None:
    (path := secrets_dir / "dnslb.key").write_text(
        'key k { algorithm hmac-sha256; secret "b2xk"; };'
    )
    assert ("last changed" in load_key(path).origin) != is_service


def test_secret_added_after_startup_names_the_restart(is_service: bool, secrets_dir: Path) -> None:
    with pytest.raises(ConfigError) as error:
        load_key(secrets_dir / "new.key")
    assert (RESTART in str(error.value)) == is_service
    with pytest.raises(ConfigError) as error:
        load_key(secrets_dir.with_name("elsewhere.key"))
    assert RESTART not in str(error.value)


def test_copied_password_is_not_said_to_be_picked_up(is_service: bool, secrets_dir: Path) -> None:
    advice = new_password_advice(secrets_dir / "password")
    assert (RESTART in advice, "picked up" in advice) == (is_service, not is_service)


def test_changed_secrets_are_those_that_differ_from_their_copy(secrets_dir: Path) -> None:
    for copy_name in ("secrets_packaged", "by-hand", "secrets_same", "secrets_deleted"):
        (secrets_dir.with_name("copies") / copy_name).write_text("old")
    for name, text in {"packaged": "new", "by-hand": "new", "same": "old"}.items():
        (secrets_dir / name).write_text(text)
    assert changed_secrets() == [secrets_dir / "by-hand", secrets_dir / "packaged"]
