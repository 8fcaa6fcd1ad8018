"""The errors for provider settings, as newcomers type them, show a correction that loads."""

import re
import tomllib

import pytest

from dnslb.cli.init.hosted_services import DNS_SERVICES, HostedDnsService
from tests.config.loading import ConfigLoader

OCTODNS_SERVICES = [service for service in DNS_SERVICES if service.octodns_class_name]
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


@pytest.mark.parametrize("template", ['provider = "@"\n', '[provider.a]\ntype = "@"\n'])
@pytest.mark.parametrize("service", OCTODNS_SERVICES, ids=lambda service: service.title)
def test_hosted_service_shows_the_settings_that_init_writes(
    loader: ConfigLoader, service: HostedDnsService, template: str
) -> None:
    template = f'owner-id = "o"\n{template}'
    (problem,) = loader.problems(template.replace("@", service.title))
    lines = "\n".join(re.findall(r'octodns-class = ".*?"|octodns = \{.*?\}', problem))
    zones = {} if service.lists_zones else {"dnslb-zones": ["example.org"]}
    assert tomllib.loads(lines) == {
        "octodns-class": service.octodns_class_name,
        "octodns": {**service.class_args, **zones},
    }
    environ = dict.fromkeys(re.findall(r"env:(\w+)", lines), "not-a-real-secret")
    assert loader.problems(template.replace("@", "octodns") + lines, environ=environ) == []


@pytest.mark.parametrize("key", ["hetzner-token", "digital_ocean_token"])
def test_key_of_a_hosted_service_shows_the_octodns_table(loader: ConfigLoader, key: str) -> None:
    (problem,) = loader.problems(f'{key} = "s3cret"')
    assert 'octodns = { token = "env:' in problem
    assert "s3cret" not in problem
