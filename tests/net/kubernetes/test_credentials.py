"""A kubeconfig that yields no credentials fails at once, naming its plugin but no secret."""

import json
import logging
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.errors import ConfigError, KubernetesRefusal
from dnslb.net.kubernetes import credential_plugin
from dnslb.net.kubernetes.credentials_advice import capture_root_log
from dnslb.net.kubernetes.session import make_connector
from tests.doubles.kubernetes_api.config_files import NAME, NAMESPACE
from tests.doubles.kubernetes_api.serving import ApiServerHarness, running_api
from tests.patience import poll_attempts

SECRET = "c2VjcmV0-very-secret"
EXEC_API_VERSION = "client.authentication.k8s.io/v1"
MANUAL_RUN_ADVICE = "Run it manually"


def exec_plugin_user(command: str, *args: str) -> dict[str, object]:
    env = [{"name": "KEY", "value": SECRET}]
    return {
        "exec": {"apiVersion": EXEC_API_VERSION, "command": command, "args": [*args], "env": env}
    }


def gcp_user(**config: str) -> dict[str, object]:
    return {"auth-provider": {"name": "gcp", "config": config}}


def write_credential(path: Path, **status: str) -> None:
    document = {"apiVersion": EXEC_API_VERSION, "kind": "ExecCredential", "status": status}
    path.write_text(json.dumps(document))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("user", "expected_error"),
    [
        (
            exec_plugin_user("/nope/aws", SECRET),
            "Its credential plugin /nope/aws failed: it could not be started",
        ),
        (exec_plugin_user(f"/nope/aws --key {SECRET}"), "Its credential plugin /nope/aws failed"),
        (
            exec_plugin_user("/bin/sh", "-c", f"echo {SECRET} >&2; exit 7"),
            "Its credential plugin /bin/sh failed: it exited with 7.",
        ),
        (
            exec_plugin_user("/bin/echo", SECRET),
            "Its credential plugin /bin/echo failed: its output is invalid",
        ),
        (exec_plugin_user("/bin/cat", "{empty}"), "Its credential plugin /bin/cat failed. Run"),
        (
            exec_plugin_user("/bin/cat", "{half}"),
            "Its credential plugin /bin/cat failed: its output is invalid",
        ),
        (
            gcp_user(**{"cmd-path": "/bin/sh", "cmd-args": f"/nope/{SECRET}"}),
            "Its credential plugin /bin/sh failed: it exited with ",
        ),
        ({"auth-provider": {"name": "azure", "config": {"x": SECRET}}}, "Its auth-provider azure"),
        ({}, "context's user one of these: a token"),
        ({"token": ""}, "context's user one of these: a token"),
        ({"username": SECRET}, "context's user one of these: a token"),
    ],
)
async def test_missing_credentials_fail_at_startup_without_sending_a_request(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, user: dict[str, object], expected_error: str
) -> None:
    write_credential(tmp_path / "empty.json", token="")
    write_credential(tmp_path / "half.json", clientCertificateData=SECRET)
    for name in ("empty", "half"):
        user = json.loads(json.dumps(user).replace(f"{{{name}}}", str(tmp_path / f"{name}.json")))
    async with running_api(tmp_path) as kube_api:
        path = kube_api.client_files.write_kubeconfig("bad", user)
        client = KubernetesClient(NAMESPACE, make_connector(path))
        with pytest.raises(ConfigError) as exc_info:
            await client.load_config()
        message = str(exc_info.value)
        assert message.startswith(f"The kubeconfig {path} provided no credentials. ")
        assert expected_error in message
        assert (MANUAL_RUN_ADVICE in message) == ("plugin /" in message)
        with pytest.raises(KubernetesRefusal, match="provided no credentials") as refusal_info:
            await client.read(ObjectKind.LEASE, NAME)
        assert refusal_info.value.status is None
        assert SECRET not in f"{message} {refusal_info.value}"
        assert kube_api.api.requests == []
        assert caplog.records == []


@pytest.mark.parametrize("user", [{"username": "u", "password": "p"}, {"token": "t"}])
async def test_kubeconfig_with_credentials_loads(tmp_path: Path, user: dict[str, object]) -> None:
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client(kube_api.client_files.write_kubeconfig("good", user))
        assert await client.load_config() == kube_api.client_files.url


async def test_hung_plugin_is_killed_with_its_children_and_blamed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credential_plugin, "PLUGIN_TIMEOUT_S", 0.5)
    # The child holds the write end of this pipe, so the pipe reaches its end when the child does.
    os.mkfifo(pipe_path := tmp_path / "pipe")
    with os.fdopen(os.open(pipe_path, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:
        user = exec_plugin_user("/bin/sh", "-c", f"sleep 60 >{pipe_path} & wait", SECRET)
        async with running_api(tmp_path) as kube_api:
            client = KubernetesClient(
                NAMESPACE, make_connector(kube_api.client_files.write_kubeconfig("hung", user))
            )
            with pytest.raises(
                ConfigError, match="/bin/sh failed: it did not finish within"
            ) as exc_info:
                await client.load_config()
        assert SECRET not in str(exc_info.value)
        assert any(reader.read(1) == b"" for _ in poll_attempts())


async def test_plain_http_server_needs_no_credentials(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        server_url = "http://127.0.0.1:8001"
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig("proxy", {}, server=server_url)
        )
        assert await client.load_config() == server_url


async def test_client_certificate_is_used_with_a_warning_if_the_plugin_fails(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running_api(tmp_path) as kube_api:
        tls_files = kube_api.client_files.authority.issue("dns", common_name="robot")
        by_path = {"client-certificate": str(tls_files.cert), "client-key": str(tls_files.key)}
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig("both", exec_plugin_user("/nope/aws") | by_path)
        )
        assert await client.read(ObjectKind.LEASE, NAME) is None
        (log_record,) = caplog.records
        assert log_record.name == "dnslb.election.kubernetes.api_server"
        assert "Its credential plugin /nope/aws failed" in log_record.getMessage()


async def client_with_expired_token(
    kube_api: ApiServerHarness, directory: Path
) -> tuple[KubernetesClient, Path]:
    """Its token has already expired, so the plugin runs for each request."""
    kube_api.api.allow_token("first", "robot")
    credential_file = directory / "credential.json"
    expiry = datetime.now(UTC) - timedelta(days=1)
    write_credential(
        credential_file, token="first", expirationTimestamp=expiry.strftime("%Y-%m-%dT%H:%M:%SZ")
    )
    script = f"cat {credential_file} || {{ echo {SECRET} >&2; exit 3; }}"
    user = exec_plugin_user("/bin/sh", "-c", script)
    client = kube_api.make_client(kube_api.client_files.write_kubeconfig("expiring", user))
    assert await client.read(ObjectKind.LEASE, NAME) is None
    return client, credential_file


@pytest.mark.slow
async def test_plugin_failure_during_refresh_is_reported_without_secrets(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running_api(tmp_path) as kube_api:
        client, credential_file = await client_with_expired_token(kube_api, tmp_path)
        original_text = credential_file.read_text()
        credential_file.unlink()
        # The server decides whether the old token is still good; one warning is enough.
        for _ in range(2):
            assert await client.read(ObjectKind.LEASE, NAME) is None
        (log_record,) = caplog.records
        assert "fresh credentials, so dnslb is trying the existing ones" in log_record.getMessage()
        kube_api.api.users_by_token.clear()
        for _ in range(2):
            with pytest.raises(KubernetesRefusal) as exc_info:
                await client.read(ObjectKind.LEASE, NAME)
            assert "Its credential plugin /bin/sh failed: it exited with 3." in str(exc_info.value)
            assert exc_info.value.status is None
        assert SECRET not in caplog.text + str(exc_info.value)
        # Put right, it goes on by itself.
        kube_api.api.allow_token("first", "robot")
        credential_file.write_text(original_text)
        assert await client.read(ObjectKind.LEASE, NAME) is None


async def test_auth_provider_refresh_exception_becomes_a_readable_error(tmp_path: Path) -> None:
    """With `auth-provider`, the package raises errors instead of logging them."""
    async with running_api(tmp_path) as kube_api:
        kube_api.api.allow_token("first", "robot")
        token_file = tmp_path / "token.json"
        expired_token = {"access_token": "first", "token_expiry": "2001-01-01T00:00:00Z"}
        token_file.write_text(json.dumps({"credential": expired_token}))
        user = gcp_user(**{"cmd-path": "/bin/cat", "cmd-args": str(token_file)})
        client = kube_api.make_client(kube_api.client_files.write_kubeconfig("gcp", user))
        assert await client.read(ObjectKind.LEASE, NAME) is None
        token_file.unlink()
        with pytest.raises(KubernetesRefusal, match="provided no credentials") as exc_info:
            await client.read(ObjectKind.LEASE, NAME)
        assert "Its credential plugin /bin/cat failed: it exited with 1." in str(exc_info.value)
        assert exc_info.value.status is None


def test_log_capture_takes_only_root_logger_messages_within_its_scope(
    caplog: pytest.LogCaptureFixture,
) -> None:
    root_logger, other_logger = logging.getLogger(), logging.getLogger("dnslb.other")
    root_logger.error("before")
    with capture_root_log() as messages:
        root_logger.error("meanwhile")
        other_logger.error("another's")
    root_logger.error("after")
    assert messages == ["meanwhile"]
    assert caplog.messages == ["before", "another's", "after"]


async def test_token_with_a_line_break_is_refused_without_being_quoted(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig("two-lines", {"token": f"{SECRET}\nmore"})
        )
        with pytest.raises(KubernetesRefusal, match="token contains a line break") as exc_info:
            await client.read(ObjectKind.LEASE, NAME)
        assert SECRET not in str(exc_info.value)
