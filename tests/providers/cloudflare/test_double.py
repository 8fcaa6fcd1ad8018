"""Cloudflare's official SDK works against the Cloudflare double, which behaves as documented.

`octodns/test_hosted_services.py` runs a second independent client, octodns-cloudflare, against the
double.
"""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from typing import Any

import pytest

from tests.doubles.hosted.api import SECRET, ZONE
from tests.doubles.hosted.cloudflare import BATCH_MAX, ZONE_ID
from tests.doubles.hosted.cloudflare_server import CALLS_MAX, LimitedCloudflare

pytestmark = pytest.mark.long  # Importing the SDK takes seconds.
WWW, ONE, TWO, THREE = f"www.{ZONE}", "192.0.2.1", "192.0.2.2", "192.0.2.3"


@pytest.fixture
def api() -> Iterator[LimitedCloudflare]:
    api = LimitedCloudflare(clock=lambda: 0.0)
    api.add(WWW, ONE, proxied=True, comment="first", tags=["site:a"])
    api.add(WWW, TWO, proxied=True)
    api.add(f"_dnslb.{ZONE}", '"text"', type="TXT", ttl=300)
    with api.serving():
        yield api


@pytest.fixture
def sdk() -> Any:
    return importlib.import_module("cloudflare")


@pytest.fixture
def client(api: LimitedCloudflare, sdk: Any) -> Iterator[Any]:
    direct = sdk.DefaultHttpxClient(trust_env=False)
    url = f"{api.url}/client/v4"
    with sdk.Cloudflare(api_token=SECRET, base_url=url, max_retries=0, http_client=direct) as one:
        yield one


def test_sdk_pages_through_zones_and_records(client: Any) -> None:
    zones = list(client.zones.list(name=ZONE))
    assert [(zone.id, zone.status, zone.type) for zone in zones] == [(ZONE_ID, "active", "full")]
    records = list(client.dns.records.list(zone_id=ZONE_ID, per_page=2))
    assert [record.content for record in records] == [ONE, TWO, '"text"']
    for record in records:
        type(record).model_validate(record.to_dict())  # The SDK itself skips validation.


def test_match_parameter_decides_how_filters_combine(client: Any) -> None:
    name = {"exact": WWW.upper(), "startswith": "_dnslb."}
    assert len(list(client.dns.records.list(zone_id=ZONE_ID, name=name, match="any"))) == 3
    assert list(client.dns.records.list(zone_id=ZONE_ID, name=name)) == []


def test_patch_keeps_omitted_fields_and_put_resets_them(
    api: LimitedCloudflare, client: Any
) -> None:
    fields = {"zone_id": ZONE_ID, "name": WWW, "type": "A", "ttl": 60, "content": THREE}
    first = next(iter(api.records))
    patched = client.dns.records.edit(first, **fields)
    assert (patched.proxied, patched.ttl, patched.comment) == (True, 1, "first")
    put = client.dns.records.update(first, **fields)
    assert (put.proxied, put.ttl, put.comment, put.tags) == (False, 60, None, [])


def test_batch_deletes_first_and_reaches_name_servers_in_steps(
    api: LimitedCloudflare, client: Any
) -> None:
    first, second, _ = api.records
    result = client.dns.records.batch(
        zone_id=ZONE_ID,
        posts=[{"name": "www", "type": "A", "ttl": 60, "content": ONE}],
        deletes=[{"id": first}, {"id": second}],
    )
    assert [(one.name, one.id == first) for one in result.posts] == [(WWW, False)]
    assert api.responses(WWW) == {"proxy", "nothing", "origin"}


@pytest.mark.parametrize(
    ("operations", "code"),
    [
        ({"patches": [{"id": "f" * 32, "ttl": 60}]}, 81044),
        ({"posts": [{"name": WWW, "type": "A", "content": TWO}]}, 81058),
        ({"posts": [{"name": WWW, "type": "CNAME", "content": "example.net"}]}, 81053),
        ({"posts": [{"name": WWW, "type": "A", "content": "10.0.0.1", "proxied": True}]}, 9003),
        ({"posts": [{"name": WWW, "type": "A", "content": THREE, "ttl": 30}]}, 9021),
        ({"posts": [{"name": WWW, "type": "A", "content": THREE}] * BATCH_MAX}, 81062),
    ],
)
def test_failed_batch_changes_nothing(
    api: LimitedCloudflare, client: Any, sdk: Any, operations: dict[str, object], code: int
) -> None:
    before = dict(api.records)
    with pytest.raises(sdk.APIStatusError) as raised:
        client.dns.records.batch(
            zone_id=ZONE_ID, deletes=[{"id": next(iter(before))}], **operations
        )
    assert [one.code for one in raised.value.errors] == [code]
    assert (api.records, api.served) == (before, [])


def test_sdk_recognizes_a_missing_permission_and_the_rate_limit(
    api: LimitedCloudflare, client: Any, sdk: Any
) -> None:
    api.is_read_only = True
    with pytest.raises(sdk.PermissionDeniedError):
        client.dns.records.delete(next(iter(api.records)), zone_id=ZONE_ID)
    api.recent.extend([0.0] * CALLS_MAX)
    with pytest.raises(sdk.RateLimitError) as raised:
        client.zones.list()
    assert raised.value.response.headers["Retry-After"] == "300"
    api.clock = lambda: 300.0
    assert len(client.zones.list().result) == 2
