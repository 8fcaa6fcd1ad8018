"""AWS credential sources that fail, hang or print secrets, and web identity against moto's STS."""

import json
import re
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import pytest
import trio
from botocore.credentials import ProcessProvider

from dnslb.errors import ProviderRefusal, ProviderTemporary
from tests.conformance.provider import MANAGED_NAMES, ZONE
from tests.doubles.hosted.api import API_TOKEN, Call, Reply
from tests.doubles.route53_moto import ACCESS_KEY_ID, error
from tests.providers.route53.harness import Route53Harness, provider_harness

__all__ = ["provider_harness"]
UNUSED_SECRET = "a-secret-that-dnslb-has-never-seen"
FAILING_SCRIPT = f"echo + key={UNUSED_SECRET} >&2; exit 1"


@pytest.fixture
def credential_script(
    provider_harness: Route53Harness, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Path:
    """The profile's credential_process, which issues credentials that are due for a refresh."""
    expires_at = (datetime.now(UTC) + timedelta(minutes=5)).isoformat()
    credentials = {
        "AccessKeyId": ACCESS_KEY_ID,
        "SecretAccessKey": API_TOKEN,
        "SessionToken": "session-token",
    }
    credentials_json = json.dumps({"Version": 1, "Expiration": expires_at, **credentials})
    (path := tmp_path / "issue").write_text(f"echo '{credentials_json}'")
    (tmp_path / "config").write_text(f"[profile dns]\ncredential_process = sh {path}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    provider_harness.aws.credentials_by_key_id = {ACCESS_KEY_ID: (API_TOKEN, "session-token")}
    provider_harness.restart(profile="dns")
    return path


@pytest.fixture
def unblock_event() -> Iterator[threading.Event]:
    event = threading.Event()
    yield event
    event.set()


def block_credential_process_until(event: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    real_retrieve = ProcessProvider._retrieve_credentials_using

    def blocking_retrieve(*arguments: Any) -> Any:
        event.wait()
        return real_retrieve(*arguments)

    monkeypatch.setattr(ProcessProvider, "_retrieve_credentials_using", blocking_retrieve)


@pytest.mark.slow
async def test_valid_credentials_stay_in_use_if_their_refresh_fails(
    provider_harness: Route53Harness,
    credential_script: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr("dnslb.providers.route53.credentials.REFRESH_WAIT_S_MAX", 60.0)
    await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    await trio.Path(credential_script).write_text(FAILING_SCRIPT)
    assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets
    assert "credential_process" in caplog.text
    assert UNUSED_SECRET not in caplog.text


@pytest.mark.slow
async def test_valid_credentials_stay_in_use_if_their_refresh_hangs(
    provider_harness: Route53Harness,
    credential_script: Path,
    monkeypatch: pytest.MonkeyPatch,
    unblock_event: threading.Event,
) -> None:
    await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    monkeypatch.setattr("dnslb.providers.route53.credentials.REFRESH_WAIT_S_MAX", 0.01)
    block_credential_process_until(unblock_event, monkeypatch)
    assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets


@pytest.mark.slow
async def test_rejection_is_reported_if_reloading_the_credentials_hangs(
    provider_harness: Route53Harness,
    credential_script: Path,
    monkeypatch: pytest.MonkeyPatch,
    unblock_event: threading.Event,
) -> None:
    text = await trio.Path(credential_script).read_text()
    await trio.Path(credential_script).write_text(re.sub('"Expiration": "[^"]*", ', "", text))
    await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    monkeypatch.setattr("dnslb.providers.common.http_api.CREDENTIAL_RELOAD_S_MAX", 0.01)
    block_credential_process_until(unblock_event, monkeypatch)
    provider_harness.aws.credentials_by_key_id = {}
    with pytest.raises(ProviderRefusal, match="InvalidClientTokenId"):
        await provider_harness.provider.read(ZONE, MANAGED_NAMES)


async def test_output_of_a_failed_credential_process_is_not_shown(
    provider_harness: Route53Harness, credential_script: Path
) -> None:
    await trio.Path(credential_script).write_text(FAILING_SCRIPT)
    with pytest.raises(ProviderTemporary, match="credential_process") as exc_info:
        await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    assert UNUSED_SECRET not in f"{exc_info.value} {exc_info.value.__cause__}"


@pytest.mark.parametrize("env_name", ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"])
async def test_credential_with_a_line_break_is_explained_and_not_shown(
    provider_harness: Route53Harness, monkeypatch: pytest.MonkeyPatch, env_name: str
) -> None:
    monkeypatch.setenv(env_name, f"{UNUSED_SECRET}\n")
    with pytest.raises(ProviderRefusal, match="line break") as exc_info:
        await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    assert UNUSED_SECRET not in f"{exc_info.value} {provider_harness.dump_lines}"


async def test_echoed_authorization_header_is_redacted(
    provider_harness: Route53Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def echo_authorization(request: Call) -> Reply:
        return error(
            400, "IncompleteSignature", f"Authorization={request.headers['Authorization']}"
        )

    monkeypatch.setattr(provider_harness.aws, "handle", echo_authorization)
    with pytest.raises(ProviderRefusal) as exc_info:
        await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    signature = provider_harness.aws.calls[0].headers["Authorization"].rpartition("=")[2]
    output = f"{exc_info.value} {provider_harness.dump_lines}"
    assert ACCESS_KEY_ID not in output
    assert signature not in output


@pytest.mark.long
async def test_web_identity_follows_a_rotated_token_and_survives_an_outage_of_sts(
    provider_harness: Route53Harness, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    from moto.moto_server.werkzeug_app import create_backend_app

    sts_client, presented_tokens = create_backend_app("sts").test_client(), list[str]()
    handle_route53, is_sts_up = provider_harness.aws.handle, True

    def handle(req: Call) -> Reply:
        if req.path != "/":
            return handle_route53(req)
        if not is_sts_up:
            return error(400, "InvalidIdentityToken", "The OIDC provider is unreachable")
        presented_tokens.extend(parse_qs(req.body.decode())["WebIdentityToken"])
        text = sts_client.post(
            data=req.body + b"&DurationSeconds=55",  # So short that each use is due for a refresh.
            content_type=req.headers["Content-Type"],
            base_url="https://sts.amazonaws.com",
        ).text
        key_id, secret, token = (
            re.findall(f"<{tag}>(.*?)<", text)[0]
            for tag in ("AccessKeyId", "SecretAccessKey", "SessionToken")
        )
        provider_harness.aws.credentials_by_key_id[key_id] = (secret, token)
        return Reply(200, text)

    monkeypatch.setattr(provider_harness.aws, "handle", handle)
    monkeypatch.setattr("dnslb.providers.route53.credentials.REFRESH_WAIT_S_MAX", 60.0)
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", provider_harness.aws.url)
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::111122223333:role/dnslb")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    for token in ("first-web-token", "second-web-token"):
        (tmp_path / "token").write_text(token)
        provider_harness.aws.credentials_by_key_id = {}
        assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets
        assert presented_tokens[-1] == token
    is_sts_up = False
    assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets
    dump = "\n".join(provider_harness.dump_lines)
    assert not any(
        secret in dump
        for credentials in provider_harness.aws.credentials_by_key_id.values()
        for secret in credentials
    )
