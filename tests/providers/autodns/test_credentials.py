"""AutoDNS credentials can be rejected and rotated, and are never printed."""

import logging
from base64 import b64encode
from collections.abc import Collection
from pathlib import Path
from typing import Any

import pytest
import trio

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.providers.autodns.account_alerts import fetch_password_expiry
from tests.doubles.autodns.server import PASSWORD, USER
from tests.generated.io_doubles import run_without_thread
from tests.providers.alert_recorder import AlertRecorder
from tests.providers.autodns.harness import WWW, ZONE, AutoDnsHarness, address_rrset

NAMES = frozenset({WWW})
WWW_RRSET = address_rrset(WWW, "192.0.2.1")


@pytest.mark.parametrize("status", [401, 403])
async def test_rejected_credentials_stop_all_calls_until_a_reload(
    autodns_harness: AutoDnsHarness, status: int
) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    autodns_harness.api.fail_next(status=status)
    with pytest.raises(ProviderRefusal, match="requests are suspended"):
        await autodns_harness.provider.read(ZONE, NAMES)
    old_call_count = len(autodns_harness.api.requests)
    for _ in range(3):
        with pytest.raises(ProviderRefusal, match="autodns-context"):
            await autodns_harness.provider.read(ZONE, NAMES)
        await trio.sleep(3600)
    assert len(autodns_harness.api.requests) == old_call_count
    assert "rejected the credentials" in str(autodns_harness.provider.http.credentials_error.value)
    autodns_harness.provider.reload()
    assert autodns_harness.provider.http.credentials_error.value is None
    await autodns_harness.provider.read(ZONE, NAMES)


async def test_queued_calls_are_not_sent_after_credentials_are_rejected(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.password = "another"
    provider = autodns_harness.make_provider(password=lambda: "wrong")
    errors: list[ProviderError] = []

    async def call_provider() -> None:
        try:
            await provider.find_zone(WWW)
        except ProviderError as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(call_provider)
    assert len(autodns_harness.api.requests) == 1
    assert len(errors) == 10


async def test_queued_reads_are_not_sent_after_credentials_are_rejected(
    autodns_harness: AutoDnsHarness,
) -> None:
    errors: list[ProviderError] = []

    async def read_zone() -> None:
        try:
            await provider.read(ZONE, NAMES)
        except ProviderError as error:
            errors.append(error)

    provider = autodns_harness.provider
    await provider.read(ZONE, NAMES)
    old_call_count = len(autodns_harness.api.requests)
    autodns_harness.api.fail_next(status=401)
    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(read_zone)
    assert len(errors) == 10
    assert len(autodns_harness.api.requests) == old_call_count + 1


async def test_authentication_error_for_wrong_context_mentions_the_context_flag(
    autodns_harness: AutoDnsHarness,
) -> None:
    with pytest.raises(ProviderRefusal, match="autodns-context"):
        await autodns_harness.make_provider(context=1).find_zone(WWW)


async def test_a_changed_password_is_used_after_a_reload(autodns_harness: AutoDnsHarness) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    password_cell = ["old"]
    provider = autodns_harness.make_provider(password=lambda: password_cell[0])
    with pytest.raises(ProviderRefusal):
        await provider.read(ZONE, NAMES)
    password_cell[0] = PASSWORD
    provider.reload()
    await provider.read(ZONE, NAMES)


async def test_changed_password_file_is_picked_up_without_reload(
    autodns_harness: AutoDnsHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This also holds if the file changes some time after the password at AutoDNS."""
    monkeypatch.setattr(trio.to_thread, "run_sync", run_without_thread)
    password_cell, recorder, zones_changed = ["old"], AlertRecorder(), trio.Event()

    class FakeZoneListener:
        def zones(self) -> list[str]:
            return [ZONE]

        def report_changed(self, zones: Collection[str]) -> None:
            zones_changed.set()

    def reload_password() -> bool:
        old_password, password_cell[0] = password_cell[0], password_on_disk[0]
        return password_cell[0] != old_password

    password_on_disk = ["old"]
    password_file = SecretFile(Path("/etc/dnslb/password"), reload_password)
    provider = autodns_harness.make_provider(
        password=lambda: password_cell[0], password_file=password_file
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(provider.run, recorder)
        nursery.start_soon(provider.watch, FakeZoneListener())
        with pytest.raises(ProviderRefusal):
            await provider.read(ZONE, NAMES)
        await trio.sleep(30)
        ((severity, _),) = recorder.alerts_by_key.values()
        assert severity == "critical"
        assert len(autodns_harness.api.requests) == 1
        password_on_disk[0] = PASSWORD
        await zones_changed.wait()
        await provider.read(ZONE, NAMES)
        await trio.sleep(1)
        assert recorder.alerts_by_key == {}
        nursery.cancel_scope.cancel()


async def test_secrets_are_absent_from_dumps_logs_and_errors(
    autodns_harness: AutoDnsHarness, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, logger="dnslb")
    basic_auth = b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    echo_body = (
        f'{{"status":{{"type":"ERROR","text":"Basic {basic_auth} / {PASSWORD[:6]}"}}}}'.encode()
    )
    error_messages: list[str] = []
    await autodns_harness.write(WWW_RRSET)
    await fetch_password_expiry(autodns_harness.provider.http)
    faults: list[dict[str, Any]] = [
        {"status": 400, "body": echo_body},
        {"status": 502, "body": f"<html>{PASSWORD} {basic_auth}</html>".encode()},
        {
            "status": 401,
            "body": echo_body,
            "headers": {"X-Echo": basic_auth, "Server": PASSWORD[:6]},
        },
    ]
    for fault in faults:
        autodns_harness.api.fail_next(**fault)
        with pytest.raises(ProviderError) as exc_info:
            await autodns_harness.provider.read(ZONE, NAMES)
        error_messages.append(str(exc_info.value))
    all_output = "\n".join([*autodns_harness.dump_lines, *error_messages, caplog.text])
    assert "PATCH" in all_output
    assert "resourceRecordsRem" in all_output
    assert "authorization: ***" in all_output
    for secret in (PASSWORD, basic_auth, "c2Vzc2lvbi0xMjM0NTY", "geheim\\", "geheim%22"):
        assert secret not in all_output
    assert "POST" in all_output
    assert '"password"' not in all_output


async def test_what_was_written_is_logged_with_both_transaction_ids(
    autodns_harness: AutoDnsHarness, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, logger="dnslb")
    plan = await autodns_harness.plan(WWW_RRSET)
    await autodns_harness.write(WWW_RRSET)
    (log_fields,) = [record.fields for record in caplog.records if hasattr(record, "fields")]
    assert log_fields["ctid"] == plan.id
    assert log_fields["stid"].startswith("20261123-app1-")
