"""The daemon and ``dnslb check provider`` as processes, with the double of Cloudflare's API."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles.hosted.api import API_TOKEN, ZONE
from tests.doubles.hosted.cloudflare import ACCOUNT_ID, ZONE_ID, Cloudflare
from tests.system import daemons
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow

WWW, IP_A, IP_B = f"www.{ZONE}", "192.0.2.1", "192.0.2.2"
PRESERVED_FIELDS = ("ttl", "proxied", "comment", "tags")


@pytest.fixture
def cloudflare_api() -> Iterator[Cloudflare]:
    api = Cloudflare()
    api.add(WWW, IP_A, proxied=True, comment="first")
    api.add(WWW, IP_B, proxied=True, comment="second", tags=["site:b"])
    with api.serving():
        yield api


@pytest.fixture
def daemon_harness(tmp_path: Path, cloudflare_api: Cloudflare) -> Iterator[DaemonHarness]:
    (tmp_path / "token").write_text(f"{API_TOKEN}\n")
    provider_toml = (
        f'provider = "cloudflare"\nowner-id = "tests"\n'
        f'cloudflare-url = "{cloudflare_api.url}/client/v4"\n'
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


def run_provider_check(harness: DaemonHarness, *flags: str) -> tuple[int, str]:
    result = daemons.run("check", "provider", "-cfg", str(harness.config), *flags)
    return result.returncode, " ".join((result.stdout + result.stderr).split())


@pytest.mark.long
def test_check_provider_names_the_missing_write_permission(
    daemon_harness: DaemonHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.is_read_only = True
    exit_code, output = run_provider_check(daemon_harness)
    assert exit_code == 1
    assert f"Zone:DNS:Edit for {ZONE}" in output
    assert "a failover does not wait for a TTL" in output
    assert API_TOKEN not in output


@pytest.mark.long
@pytest.mark.parametrize("checks_batch_ids", [True, False])
def test_canary_reports_whether_a_stale_batch_is_rejected(
    daemon_harness: DaemonHarness, cloudflare_api: Cloudflare, checks_batch_ids: bool
) -> None:
    cloudflare_api.checks_batch_ids, old_records_by_id = (
        checks_batch_ids,
        dict(cloudflare_api.records_by_id),
    )
    exit_code, output = run_provider_check(daemon_harness, "--canary", f"canary.{ZONE}")
    assert exit_code == 0
    assert ("Cloudflare itself also refused a stale write" in output) == checks_batch_ids
    assert "instead of" not in output
    assert cloudflare_api.records_by_id == old_records_by_id


@pytest.mark.smoke
def test_provider_table_with_zone_ids_survives_a_restart_and_a_rotated_token(
    daemon_harness: DaemonHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.may_list_zones, old_fields_by_content = (
        False,
        cloudflare_api.fields_at(WWW, *PRESERVED_FIELDS),
    )
    daemon_harness.provider_toml = 'owner-id = "tests"\n'
    daemon_harness.more = (
        f'[provider.edge]\ntype = "cloudflare"\ncloudflare-url = "{cloudflare_api.url}"\n'
        f'cloudflare-token = "file:{daemon_harness.directory}/token"\nverify-servers = "off"\n'
        f'cloudflare-zones = {{ "{ZONE}" = "{ZONE_ID}" }}\n'
    )
    daemon_harness.configure()
    start_and_adopt(daemon_harness, "--dump-http")
    cloudflare_api.token = "a-rotated-token"
    (daemon_harness.directory / "token").write_text(cloudflare_api.token)
    daemon_harness.endpoints[1].down()
    daemon_harness.wait(lambda: "verified through the provider's API" in daemon_harness.log)
    assert list(cloudflare_api.fields_at(WWW)) == [IP_A]
    assert daemon_harness.stop() == 0
    daemon_harness.endpoints[1].up()
    daemon_harness.start()
    daemon_harness.wait(lambda: IP_B in cloudflare_api.fields_at(WWW))
    assert cloudflare_api.fields_at(WWW, *PRESERVED_FIELDS) == old_fields_by_content
    assert cloudflare_api.served_outcomes(WWW) == {"proxy"}
    assert API_TOKEN not in daemon_harness.log
    assert cloudflare_api.token not in daemon_harness.log


@pytest.mark.long
@pytest.mark.parametrize("is_proxied", [True, False])
def test_switch_from_octodns_changes_no_record_and_holds_no_change(
    daemon_harness: DaemonHarness, cloudflare_api: Cloudflare, is_proxied: bool
) -> None:
    for address in (IP_A, IP_B):
        cloudflare_api.edit(WWW, address, proxied=is_proxied)
    native_toml, daemon_harness.provider_toml = (
        daemon_harness.provider_toml,
        (
            'provider = "octodns"\nowner-id = "tests"\n'
            'octodns-class = "octodns_cloudflare.CloudflareProvider"\n'
        ),
    )
    daemon_harness.more = f'[octodns]\ntoken = "{API_TOKEN}"\napi_url = "{cloudflare_api.url}"\n'
    daemon_harness.provider_toml += 'verify-servers = "off"\n'
    daemon_harness.configure()
    start_and_adopt(daemon_harness)
    daemon_harness.endpoints[1].down()
    daemon_harness.wait(lambda: "withdrew" in daemon_harness.log)
    assert daemon_harness.stop() == 0
    old_fields_by_content, cloudflare_api.snapshots = (
        cloudflare_api.fields_at(WWW, "id", *PRESERVED_FIELDS),
        [],
    )

    daemon_harness.provider_toml, daemon_harness.more = native_toml, ""
    daemon_harness.configure()
    daemon_harness.start()
    # The claim deletes the marker, and posts a new one.
    daemon_harness.wait(lambda: len(cloudflare_api.snapshots) >= 2)
    daemon_harness.endpoints[1].up()
    daemon_harness.wait(lambda: IP_B in cloudflare_api.fields_at(WWW))
    assert (
        cloudflare_api.fields_at(WWW, "id", *PRESERVED_FIELDS)[IP_A] == old_fields_by_content[IP_A]
    )
    ttl = 1 if is_proxied else 60  # "Auto" counts as 300 s, which the adoption has lowered.
    assert cloudflare_api.fields_at(WWW, "ttl", "proxied") == {
        IP_A: (ttl, is_proxied),
        IP_B: (ttl, is_proxied),
    }
    assert all(
        IP_A in {record["content"] for record in snapshot.values()}
        for snapshot in cloudflare_api.snapshots
    )
    # The recovery adds one record, and patches the marker.
    assert len(cloudflare_api.snapshots) == 4
    assert "event=held" not in daemon_harness.log
    assert "unmanaged" not in daemon_harness.log


@pytest.mark.parametrize(
    ("owner", "expires_on", "expected_text"),
    [
        ("user", "2099-03-01T00:00:00Z", "valid until 2099-03-01T00:00:00Z"),
        (f"accounts/{ACCOUNT_ID}", "2099-03-01T00:00:00Z", "valid until 2099-03-01T00:00:00Z"),
        ("accounts/unknown", "2099-03-01T00:00:00Z", ""),
        ("user", None, ""),
        ("user", "soon", "expiry is unknown"),
    ],
)
def test_check_provider_prints_the_tokens_expiry_if_the_api_gives_one(
    daemon_harness: DaemonHarness,
    cloudflare_api: Cloudflare,
    owner: str,
    expires_on: str | None,
    expected_text: str,
) -> None:
    cloudflare_api.token_owner = owner
    cloudflare_api.token_expires_on = expires_on
    exit_code, output = run_provider_check(daemon_harness)
    assert exit_code == 0
    assert ("the token" in output) == bool(expected_text)
    assert expected_text in output
