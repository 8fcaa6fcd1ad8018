"""A pod's service account and simple kubeconfigs are loaded without the `kubernetes` package."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from dnslb.errors import ConfigError
from dnslb.net.kubernetes import static_config
from dnslb.net.kubernetes.static_config import read_kubeconfig, read_service_account

SERVER_URL = "https://127.0.0.1:1"
POD_ENVIRON = {"KUBERNETES_SERVICE_HOST": "::1", "KUBERNETES_SERVICE_PORT": "1"}


def write_kubeconfig(directory: Path, user: dict[str, object], **cluster: object) -> Path:
    config = {
        "current-context": "x",
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": SERVER_URL, **cluster}}],
        "users": [{"name": "other", "user": {"token": "wrong"}}, {"name": "u", "user": user}],
    }
    (directory / "config").write_text(json.dumps(config))
    return directory / "config"


@pytest.fixture
def service_account_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name, value in POD_ENVIRON.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "token").write_text("first\n")
    (tmp_path / "ca.crt").write_text("certificate")
    return tmp_path


@pytest.mark.slow
def test_connections_with_static_credentials_do_not_import_the_package(
    service_account_dir: Path,
) -> None:
    """The package and its dependencies take about 15 MB."""
    program = (
        "import sys, pathlib\n"
        "from dnslb.net.kubernetes.connection import ApiServerConnection\n"
        "pod, config = map(pathlib.Path, sys.argv[1:])\n"
        "print(ApiServerConnection(None, pod).server_url, ApiServerConnection(config).server_url)\n"
        "print('kubernetes' in sys.modules)"
    )
    command = [
        sys.executable,
        "-c",
        program,
        service_account_dir,
        write_kubeconfig(service_account_dir, {"tokenFile": "token"}),
    ]
    output = subprocess.check_output(command, env={**os.environ, "NO_PROXY": "*"}, text=True)
    assert output.split() == ["https://[::1]:1", SERVER_URL, "False"]


def test_token_file_is_reread_after_a_minute(
    service_account_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(static_config, "boot_s", lambda: 0.0)
    config = read_service_account(service_account_dir)
    (service_account_dir / "token").write_text("second")
    assert config.auth_header() == "Bearer first"
    monkeypatch.setattr(static_config, "boot_s", lambda: 60.0)
    assert config.auth_header() == "Bearer second"


@pytest.mark.parametrize("name", ["token", "ca.crt"])
def test_error_names_the_missing_or_empty_file_of_a_service_account(
    service_account_dir: Path, name: str
) -> None:
    (service_account_dir / name).write_text("")
    with pytest.raises(ConfigError, match=f"{service_account_dir / name} is empty"):
        read_service_account(service_account_dir)
    (service_account_dir / name).unlink()
    with pytest.raises(
        ConfigError, match=f"cannot read {service_account_dir / name}: No such file"
    ):
        read_service_account(service_account_dir)


def test_missing_kubeconfig_is_not_reported_as_invalid(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="No such file or directory"):
        read_kubeconfig(tmp_path / "absent")


def test_inline_key_is_private_and_removed_with_its_configuration(tmp_path: Path) -> None:
    encoded_secret = base64.b64encode(b"secret").decode()
    user = {"client-certificate-data": encoded_secret, "client-key-data": encoded_secret}
    config = read_kubeconfig(write_kubeconfig(tmp_path, {**user}))
    assert config is not None
    key_file = Path(config.tls_paths["key_file"])
    assert (key_file.read_text(), key_file.stat().st_mode & 0o777) == ("secret", 0o600)
    del config
    assert not key_file.exists()


@pytest.mark.parametrize(
    ("user", "cluster"),
    [
        ({"token": "t", "exec": {"command": "/bin/true"}}, {}),
        ({"token": "t"}, {"proxy-url": "http://127.0.0.1:1"}),
        ({"token": "t"}, {"insecure-skip-tls-verify": True}),
        ({"token": "t"}, {"server": "http://127.0.0.1:1"}),
        ({"token": "t"}, {"certificate-authority": "absent"}),
        ({"token": 7}, {}),
        ({}, {}),
    ],
)
def test_any_other_kubeconfig_is_left_to_the_package(
    tmp_path: Path, user: dict[str, object], cluster: dict[str, object]
) -> None:
    assert read_kubeconfig(write_kubeconfig(tmp_path, user, **cluster)) is None
