"""The daemon and ``dnslb check provider`` as processes, with the double of Cloudflare's API."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles.hosted.api import API_TOKEN, ZONE
from tests.doubles.hosted.cloudflare import ZONE_ID, Cloudflare
from tests.system import daemons
from tests.system.harness import DaemonHarness

WWW, IP_A, IP_B = f"www.{ZONE}", "192.0.2.1", "192.0.2.2"
PRESERVED_FIELDS = ("ttl", "proxied", "comment", "tags")


@pytest.fixture
def api() -> Iterator[Cloudflare]:
    api = Cloudflare()
    api.add(WWW, IP_A, proxied=True, comment="first")
    api.add(WWW, IP_B, proxied=True, comment="second", tags=["site:b"])
    with api.serving():
        yield api


@pytest.fixture
def instance(tmp_path: Path, api: Cloudflare) -> Iterator[DaemonHarness]:
    (tmp_path / "token").write_text(f"{API_TOKEN}\n")
    provider_toml = (
        f'provider = "cloudflare"\nowner-id = "tests"\ncloudflare-url = "{api.url}/client/v4"\n'
        f'cloudflare-token = "file:{tmp_path}/token"\n'
    )
    harness = DaemonHarness(tmp_path, publisher=provider_toml)
    yield harness
    harness.close()


def start_and_adopt(harness: DaemonHarness, *flags: str) -> None:
    """Start the daemon, and wait until its stored state owns the records."""
    harness.start(*flags)
    # After a clean stop, the next run need not wait for a predecessor's write.
    assert harness.stop() == 0
    harness.start(*flags)
    state_path = harness.directory / "state" / "state.json"
    harness.wait(lambda: IP_B in state_path.read_text())


def check_provider(harness: DaemonHarness, *flags: str) -> tuple[int, str]:
    result = daemons.run("check", "provider", "-cfg", str(harness.config), *flags)
    return result.returncode, " ".join((result.stdout + result.stderr).split())


@pytest.mark.long
def test_check_provider_names_the_missing_write_permission(
    instance: DaemonHarness, api: Cloudflare
) -> None:
    api.is_read_only = True
    exit_code, output = check_provider(instance)
    assert exit_code == 1
    assert f"Zone:DNS:Edit for {ZONE}" in output
    assert "a failover does not wait for a TTL" in output
    assert API_TOKEN not in output


@pytest.mark.long
@pytest.mark.parametrize("checks_batch_ids", [True, False])
def test_canary_reports_whether_a_stale_batch_is_rejected(
    instance: DaemonHarness, api: Cloudflare, checks_batch_ids: bool
) -> None:
    api.checks_batch_ids, old_records_by_id = checks_batch_ids, dict(api.records_by_id)
    exit_code, output = check_provider(instance, "--canary", f"canary.{ZONE}")
    assert exit_code == 0
    assert ("Cloudflare itself also refused a stale write" in output) == checks_batch_ids
    assert "instead of" not in output
    assert api.records_by_id == old_records_by_id


def test_provider_table_with_zone_ids_survives_a_restart_and_a_rotated_token(
    instance: DaemonHarness, api: Cloudflare
) -> None:
    api.may_list_zones, old_fields_by_content = False, api.fields_at(WWW, *PRESERVED_FIELDS)
    instance.provider_toml = 'owner-id = "tests"\n'
    instance.more = (
        f'[provider.edge]\ntype = "cloudflare"\ncloudflare-url = "{api.url}"\n'
        f'cloudflare-token = "file:{instance.directory}/token"\nverify-servers = "off"\n'
        f'cloudflare-zones = {{ "{ZONE}" = "{ZONE_ID}" }}\n'
    )
    instance.configure()
    start_and_adopt(instance, "--dump-http")
    api.token = "a-rotated-token"
    (instance.directory / "token").write_text(api.token)
    instance.endpoints[1].down()
    instance.wait(lambda: "verified through the provider's API" in instance.log)
    assert list(api.fields_at(WWW)) == [IP_A]
    assert instance.stop() == 0
    instance.endpoints[1].up()
    instance.start()
    instance.wait(lambda: IP_B in api.fields_at(WWW))
    assert api.fields_at(WWW, *PRESERVED_FIELDS) == old_fields_by_content
    assert api.served_outcomes(WWW) == {"proxy"}
    assert API_TOKEN not in instance.log
    assert api.token not in instance.log


@pytest.mark.long
@pytest.mark.parametrize("is_proxied", [True, False])
def test_switch_from_octodns_changes_no_record_and_holds_no_change(
    instance: DaemonHarness, api: Cloudflare, is_proxied: bool
) -> None:
    for address in (IP_A, IP_B):
        api.edit(WWW, address, proxied=is_proxied)
    native_toml, instance.provider_toml = (
        instance.provider_toml,
        (
            'provider = "octodns"\nowner-id = "tests"\n'
            'octodns-class = "octodns_cloudflare.CloudflareProvider"\n'
        ),
    )
    instance.more = f'[octodns]\ntoken = "{API_TOKEN}"\napi_url = "{api.url}"\n'
    instance.provider_toml += 'verify-servers = "off"\n'
    instance.configure()
    start_and_adopt(instance)
    instance.endpoints[1].down()
    instance.wait(lambda: "event=applied" in instance.log)
    assert instance.stop() == 0
    old_fields_by_content, api.snapshots = api.fields_at(WWW, "id", *PRESERVED_FIELDS), []

    instance.provider_toml, instance.more = native_toml, ""
    instance.configure()
    instance.start()
    instance.wait(lambda: len(api.snapshots) >= 3)  # The marker is deleted, posted and patched.
    instance.endpoints[1].up()
    instance.wait(lambda: IP_B in api.fields_at(WWW))
    assert api.fields_at(WWW, "id", *PRESERVED_FIELDS)[IP_A] == old_fields_by_content[IP_A]
    assert api.fields_at(WWW, "ttl", "proxied") == {IP_A: (1, is_proxied), IP_B: (1, is_proxied)}
    assert all(
        IP_A in {record["content"] for record in snapshot.values()} for snapshot in api.snapshots
    )
    assert len(api.snapshots) == 5  # The recovery adds one record, and patches the marker.
    assert "event=held" not in instance.log
    assert "unmanaged" not in instance.log
