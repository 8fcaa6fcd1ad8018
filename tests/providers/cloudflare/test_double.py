"""Cloudflare's official SDK works against the Cloudflare double, which behaves as documented.

`octodns/test_hosted_services.py` runs a second independent client, octodns-cloudflare, against the
double.
"""

import importlib
from collections.abc import Iterator
from typing import Any

import pytest

from tests.doubles.hosted.api import API_TOKEN, ZONE
from tests.doubles.hosted.cloudflare import BATCH_OPERATIONS_MAX, ZONE_ID
from tests.doubles.hosted.cloudflare_server import CALLS_MAX, RateLimitedCloudflare

pytestmark = pytest.mark.long  # Importing the SDK takes seconds.
WWW, IP_1, IP_2, IP_3 = f"www.{ZONE}", "192.0.2.1", "192.0.2.2", "192.0.2.3"


@pytest.fixture
def cloudflare_api() -> Iterator[RateLimitedCloudflare]:
    api = RateLimitedCloudflare(clock=lambda: 0.0)
    api.add(WWW, IP_1, proxied=True, comment="first", tags=["site:a"])
    api.add(WWW, IP_2, proxied=True)
    api.add(f"_dnslb.{ZONE}", '"text"', type="TXT", ttl=300)
    with api.serving():
        yield api


@pytest.fixture
def sdk() -> Any:
    return importlib.import_module("cloudflare")


@pytest.fixture
def sdk_client(cloudflare_api: RateLimitedCloudflare, sdk: Any) -> Iterator[Any]:
    http_client = sdk.DefaultHttpxClient(trust_env=False)
    url = f"{cloudflare_api.url}/client/v4"
    with sdk.Cloudflare(
        api_token=API_TOKEN, base_url=url, max_retries=0, http_client=http_client
    ) as sdk_client:
        yield sdk_client


def test_sdk_pages_through_zones_and_records(sdk_client: Any) -> None:
    zones = list(sdk_client.zones.list(name=ZONE))
    assert [(zone.id, zone.status, zone.type) for zone in zones] == [(ZONE_ID, "active", "full")]
    records = list(sdk_client.dns.records.list(zone_id=ZONE_ID, per_page=2))
    assert [record.content for record in records] == [IP_1, IP_2, '"text"']
    for record in records:
        type(record).model_validate(record.to_dict())  # The SDK itself skips validation.


def test_match_parameter_decides_how_filters_combine(sdk_client: Any) -> None:
    name_filter = {"exact": WWW.upper(), "startswith": "_dnslb."}
    assert (
        len(list(sdk_client.dns.records.list(zone_id=ZONE_ID, name=name_filter, match="any"))) == 3
    )
    assert list(sdk_client.dns.records.list(zone_id=ZONE_ID, name=name_filter)) == []


def test_patch_keeps_omitted_fields_and_put_resets_them(
    cloudflare_api: RateLimitedCloudflare, sdk_client: Any
) -> None:
    record_fields = {"zone_id": ZONE_ID, "name": WWW, "type": "A", "ttl": 60, "content": IP_3}
    record_id = next(iter(cloudflare_api.records_by_id))
    patch_result = sdk_client.dns.records.edit(record_id, **record_fields)
    assert (patch_result.proxied, patch_result.ttl, patch_result.comment) == (True, 1, "first")
    put_result = sdk_client.dns.records.update(record_id, **record_fields)
    assert (put_result.proxied, put_result.ttl, put_result.comment, put_result.tags) == (
        False,
        60,
        None,
        [],
    )


def test_batch_deletes_first_and_reaches_name_servers_in_steps(
    cloudflare_api: RateLimitedCloudflare, sdk_client: Any
) -> None:
    first_id, second_id, _ = cloudflare_api.records_by_id
    result = sdk_client.dns.records.batch(
        zone_id=ZONE_ID,
        posts=[{"name": "www", "type": "A", "ttl": 60, "content": IP_1}],
        deletes=[{"id": first_id}, {"id": second_id}],
    )
    assert [(record.name, record.id == first_id) for record in result.posts] == [(WWW, False)]
    assert cloudflare_api.served_outcomes(WWW) == {"proxy", "nothing", "origin"}


@pytest.mark.parametrize(
    ("operations", "error_code"),
    [
        ({"patches": [{"id": "f" * 32, "ttl": 60}]}, 81044),
        ({"posts": [{"name": WWW, "type": "A", "content": IP_2}]}, 81058),
        ({"posts": [{"name": WWW, "type": "CNAME", "content": "example.net"}]}, 81053),
        ({"posts": [{"name": WWW, "type": "A", "content": "10.0.0.1", "proxied": True}]}, 9003),
        ({"posts": [{"name": WWW, "type": "A", "content": IP_3, "ttl": 30}]}, 9021),
        ({"posts": [{"name": WWW, "type": "A", "content": IP_3}] * BATCH_OPERATIONS_MAX}, 81062),
    ],
)
def test_failed_batch_changes_nothing(
    cloudflare_api: RateLimitedCloudflare,
    sdk_client: Any,
    sdk: Any,
    operations: dict[str, object],
    error_code: int,
) -> None:
    old_records_by_id = dict(cloudflare_api.records_by_id)
    with pytest.raises(sdk.APIStatusError) as exc_info:
        sdk_client.dns.records.batch(
            zone_id=ZONE_ID, deletes=[{"id": next(iter(old_records_by_id))}], **operations
        )
    assert [api_error.code for api_error in exc_info.value.errors] == [error_code]
    assert (cloudflare_api.records_by_id, cloudflare_api.snapshots) == (old_records_by_id, [])


def test_sdk_recognizes_a_missing_permission_and_the_rate_limit(
    cloudflare_api: RateLimitedCloudflare, sdk_client: Any, sdk: Any
) -> None:
    cloudflare_api.is_read_only = True
    with pytest.raises(sdk.PermissionDeniedError):
        sdk_client.dns.records.delete(next(iter(cloudflare_api.records_by_id)), zone_id=ZONE_ID)
    cloudflare_api.call_times.extend([0.0] * CALLS_MAX)
    with pytest.raises(sdk.RateLimitError) as exc_info:
        sdk_client.zones.list()
    assert exc_info.value.response.headers["Retry-After"] == "300"
    cloudflare_api.clock = lambda: 300.0
    assert len(sdk_client.zones.list().result) == 2
