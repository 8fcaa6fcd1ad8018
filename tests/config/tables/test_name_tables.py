"""A [discover] table has a domain, its sources, its limits and the keys of a load balancer."""

from dataclasses import replace

import pytest

from dnslb.config.digests import digest_parts
from dnslb.config.load import load_config
from dnslb.journal.codec.redaction import redact_settings
from tests.config.loading import MINIMAL_ARGV

TABLE_HEADER = '[discover."apps.example.org"]\n'
FROM_LINE = 'from = ["k8s://shop/ingresses?selector=dnslb%3Dyes&check=https:443/&site=fra"]\n'


def test_table_gives_a_template_and_its_limits(loader):
    config = loader.load(
        '[discover."Apps.Example.org."]\nttl = 30\nmax-names = 5\ndelete-after = "1h"\nfrom = [\n'
        '"k8s://*/httproutes?selector=a%3Db&check=https:443/&site=ams&priority=1", "/names.json"]'
    )
    (table,) = config.name_tables
    (template,) = table.templates
    assert (table.domain, table.names_max, table.delete_after_s) == ("apps.example.org", 5, 3600)
    assert table.sources == ("k8s://*/httproutes?selector=a%3Db&site=ams", "/names.json")
    assert (template.policy.ttl, template.sources[0].patterns[0].priority) == (30, 1)
    assert config.loadbalancers == ()
    assert not any("no load balancer" in warning for warning in config.warnings)


@pytest.mark.parametrize(
    ("toml", "error"),
    [
        ("discover = 1", 'expected a table such as [discover."apps.example.org"]'),
        (f"[discover]\n{FROM_LINE}", "expected a table such as"),
        (f"[discover.apps.example.org]\n{FROM_LINE}", 'write [discover."apps.example.org"]'),
        (f'[discover."*.example.org"]\n{FROM_LINE}', 'write [discover."example.org"]'),
        (f'{TABLE_HEADER}{FROM_LINE}networks = ["10.0.0.1/8"]', "a network such as 192.0.2.0/24"),
        (f"{TABLE_HEADER}{FROM_LINE}networks = []", "is empty"),
        (f'{TABLE_HEADER}{FROM_LINE}networks = ["::/0"]\nrecord = "CNAME"', "cannot limit a CNAME"),
        (TABLE_HEADER, "has no sources; set from"),
        (f"{TABLE_HEADER}from = []", "from: expected the absolute path of a file"),
        (f'{TABLE_HEADER}from = "srv://_http._tcp.example.org"', "k8s://shop/ingresses"),
        (
            f'{TABLE_HEADER}from = "k8s://nodes?check=tcp:80"',
            "expected k8s://NAMESPACE/ingresses or",
        ),
        (f'{TABLE_HEADER}from = "k8s://shop/ingress?check=tcp:80"', "did you mean ingresses"),
        (f'{TABLE_HEADER}from = "k8s://shop/ingresses"', "has no health check"),
        (
            f'{TABLE_HEADER}{FROM_LINE}endpoints = ["exec://192.0.2.1/bin/true"]',
            "is not valid here",
        ),
        (f"{TABLE_HEADER}{FROM_LINE}max-name = 3", "did you mean max-names"),
        (f"{TABLE_HEADER}{FROM_LINE}max-names = 0", "max-names"),
        (
            f'{TABLE_HEADER}{FROM_LINE}[discover."APPS.example.org"]\n{FROM_LINE}',
            "is configured twice",
        ),
        ('[lb."a.org"]\nendpoints-from = "k8s://a/ingresses?check=tcp:80"', "to discover names"),
        ('[lb."a.org"]\nendpoints-from = "k8s://*/ingresses/a?check=tcp:80"', "invalid namespace"),
    ],
)
def test_invalid_table_gets_one_error(loader, toml, error):
    (problem,) = loader.problems(toml)
    assert error in problem


def test_error_at_startup_marks_only_its_table_as_faulty(loader):
    loader.file.write_text(
        f'{TABLE_HEADER}{FROM_LINE}max-names = 0\n[lb]\n"www.example.org" = ["192.0.2.1"]'
    )
    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    assert [bool(lb.fault) for lb in config.lbs_and_templates] == [False, True]


def test_members_compare_the_table(loader):
    config, other_config = (
        loader.load(f"{TABLE_HEADER}{FROM_LINE}{extra_toml}")
        for extra_toml in ("", "max-names = 9")
    )
    assert config.digest != other_config.digest
    assert digest_parts(config).keys() == digest_parts(other_config).keys()
    assert digest_parts(config) != digest_parts(other_config)


def test_credentials_are_masked_and_stay_out_of_the_journal(loader):
    config = loader.load(f'{TABLE_HEADER}{FROM_LINE}token = "hunter2hunter2"')
    assert any("hunter2hunter2" in secret.reveal() for secret in config.secrets)
    (template,) = redact_settings(config.to_settings()).templates
    assert [value.value for _, value in template.sources[0].patterns[0].monitor.http.headers] == [
        ""
    ]


def test_networks_are_canonical_and_part_of_the_fingerprint(loader):
    (plain,) = loader.load(TABLE_HEADER + FROM_LINE).name_tables
    (table,) = loader.load(f'{TABLE_HEADER}{FROM_LINE}networks = ["2001:DB8::/32"]').name_tables
    assert table.networks == ("2001:db8::/32",)
    assert table.fingerprint() != plain.fingerprint()


@pytest.mark.parametrize("is_secret", [False, True])
def test_only_credentials_confine_the_redirects_of_a_table(loader, tmp_path, is_secret):
    (tmp_path / "key").write_text("secret")
    value = f"file:{tmp_path}/key" if is_secret else "dnslb"
    config = loader.load(f'{TABLE_HEADER}{FROM_LINE}headers = {{ X-Key = "{value}" }}')
    (pattern,) = config.name_tables[0].templates[0].sources[0].patterns
    assert pattern.monitor.http.confines_credentials == is_secret


@pytest.mark.parametrize(
    ("setting", "for_object", "for_file"),
    [("", True, False), ("true", True, True), ("false", False, False)],
)
def test_only_names_of_objects_are_published_before_healthy_by_default(
    loader, setting, for_object, for_file
):
    line = setting and f"publish-before-healthy = {setting}"
    config = loader.load(f'[discover."apps.example.org"]\nfrom = "/etc/names.json"\n{line}')
    [template] = config.name_tables[0].templates
    lbs = (replace(template, declared_by=((label, "source"),)) for label in ("Ingress a/b", ""))
    assert [lb.publishes_before_healthy for lb in lbs] == [for_object, for_file]
