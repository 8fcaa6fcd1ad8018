"""Service accounts and kubeconfigs are loaded."""

import base64
import json
from pathlib import Path

import pytest

from dnslb.errors import ConfigError
from dnslb.net.kubernetes.client_config import load_kubeconfig, load_service_account
from dnslb.net.kubernetes.connection import ApiServerConnection
from dnslb.net.kubernetes.kubeconfig_file import KUBECONFIG_BYTES_MAX

SERVER_URL = "https://127.0.0.1:1"
POD_ENVIRON = {"KUBERNETES_SERVICE_HOST": "::1", "KUBERNETES_SERVICE_PORT": "1"}


def write_kubeconfig(directory: Path, user: dict[str, object]) -> Path:
    config = {
        "current-context": "x",
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": SERVER_URL}}],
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


def test_ipv6_address_of_the_api_server_gets_brackets(service_account_dir: Path) -> None:
    assert load_service_account(service_account_dir).server_url == "https://[::1]:1"


@pytest.mark.parametrize(
    ("content", "token"),
    [(b"from-file\n", "from-file"), (None, "inline"), (b"\n", "inline"), (b"\xff", "inline")],
)
def test_usable_token_file_takes_precedence_over_token(tmp_path: Path, content, token) -> None:
    if content is not None:
        (tmp_path / "token").write_bytes(content)
    config = load_kubeconfig(write_kubeconfig(tmp_path, {"token": "inline", "tokenFile": "token"}))
    assert config.authorization() == f"Bearer {token}"
    assert tmp_path / "token" in config.files, "a later change of the file must cause a reload"


def test_oversized_kubeconfig_is_refused(tmp_path: Path) -> None:
    path = write_kubeconfig(tmp_path, {"token": "t" * KUBECONFIG_BYTES_MAX})
    with pytest.raises(ConfigError) as raised:
        ApiServerConnection(path)
    assert str(raised.value) == f"The kubeconfig {path} cannot be used: it is larger than 4 MiB."


@pytest.mark.parametrize("empty", [None, ""])
def test_empty_field_is_absent(service_account_dir: Path, empty: str | None) -> None:
    fields = ("token", "exec", "auth-provider", "client-certificate", "client-key-data", "username")
    path = write_kubeconfig(
        service_account_dir, dict.fromkeys(fields, empty) | {"tokenFile": "token"}
    )
    document = json.loads(path.read_text())
    fields = ("certificate-authority", "proxy-url", "tls-server-name", "insecure-skip-tls-verify")
    document["clusters"][0]["cluster"] |= dict.fromkeys(fields, empty)
    document["users"].append({"name": empty, "user": empty})
    path.write_text(json.dumps(document))
    config = load_kubeconfig(path)
    assert config.authorization() == "Bearer first"
    assert config.open_pool(1, []).connection_pool_kw["ssl_context"].check_hostname


def test_token_of_a_plugin_is_kept_until_it_expires(tmp_path: Path) -> None:
    version = "client.authentication.k8s.io/v1"
    output = tmp_path / "output"
    credential = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": "first"}}
    output.write_text(json.dumps(credential))
    plugin = {"apiVersion": version, "command": "/bin/cat", "args": [str(output)]}
    plugin["env"] = [{"name": "PROFILE", "value": ""}]
    config = load_kubeconfig(write_kubeconfig(tmp_path, {"exec": plugin}))
    output.write_text(output.read_text().replace("first", "second"))
    assert config.authorization() == "Bearer first"


@pytest.mark.parametrize("name", ["token", "ca.crt"])
def test_error_names_the_missing_or_empty_file_of_a_service_account(
    service_account_dir: Path, name: str
) -> None:
    (service_account_dir / name).write_text("")
    with pytest.raises(ConfigError, match=f"{service_account_dir / name} is empty"):
        ApiServerConnection(None, service_account_dir)
    (service_account_dir / name).unlink()
    with pytest.raises(
        ConfigError, match=f"cannot read {service_account_dir / name}: No such file"
    ):
        ApiServerConnection(None, service_account_dir)


def test_missing_kubeconfig_is_not_reported_as_invalid(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="No such file or directory"):
        ApiServerConnection(tmp_path / "absent")


def test_kubeconfig_may_have_colons_in_its_name_a_bom_and_crlf(tmp_path: Path) -> None:
    content = write_kubeconfig(tmp_path, {"token": "t"}).read_bytes()
    path = tmp_path / "arn:aws:eks"
    path.write_bytes(b"\xef\xbb\xbf" + content + b"\r\n")
    assert load_kubeconfig(path).authorization() == "Bearer t"


def test_inline_key_is_written_to_a_private_file(tmp_path: Path) -> None:
    encoded_secret = base64.b64encode(b"secret").decode()
    user = {"client-certificate-data": encoded_secret, "client-key-data": encoded_secret}
    config = load_kubeconfig(write_kubeconfig(tmp_path, {**user}))
    key_file = Path(config._configuration.key_file)
    assert (key_file.read_text(), key_file.stat().st_mode & 0o777) == ("secret", 0o600)
