"""The errors for provider settings, as newcomers type them, show a correction that loads."""

from __future__ import annotations

import pytest

from tests.config.loading import ConfigLoader

ROUTE53 = 'owner-id = "o"\nprovider = "route53"\n'


@pytest.mark.parametrize("key", ["route53-zone-id", "route53-zone", "route53_hosted_zone_id"])
def test_zone_id_is_optional_and_its_table_is_shown(loader: ConfigLoader, key: str) -> None:
    (problem,) = loader.problems(f'{ROUTE53}{key} = "Z0123456789"')
    table = '{ "example.org" = "Z0123456789ABC" }'
    assert "you can usually remove this key" in problem
    assert "set route53-zones to" in problem
    assert table in problem
    assert loader.problems(ROUTE53) == []
    assert loader.problems(f"{ROUTE53}route53-zones = {table}") == []


def test_cloudflare_zone_id_is_optional(loader: ConfigLoader) -> None:
    (problem,) = loader.problems('cloudflare-zone-id = "0123"')
    assert "you can usually remove this key" in problem
    assert "set cloudflare-zones to" in problem
