"""``dnslb init`` judges an alias against the other names of the configuration."""

from dataclasses import replace

import pytest

from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.findings import print_skipped_names
from dnslb.cli.init.probes.cname_probe import TargetCheck
from dnslb.cli.init.render import render_config
from dnslb.cli.init.survey import SurveyedName, link_aliases
from tests.cli.init.sample_data import BIND_ZONE_LOCATION

APEX = SurveyedName("example.org", BIND_ZONE_LOCATION, ExistingRecords(("192.0.2.1",)), port=22)
WWW = "www.example.org"


def alias(name, target, **fields):
    return SurveyedName(name, BIND_ZONE_LOCATION, ExistingRecords(cname=target, **fields))


@pytest.mark.parametrize(
    "aliases",
    [
        [alias(WWW, "Example.ORG")],
        [alias("shop.example.org", WWW), alias(WWW, APEX.name)],
        [alias(WWW, APEX.name, is_plain_cname=False, blocker="it is an alias record")],
        [replace(alias("www.example.net", APEX.name), target=TargetCheck("tcp://a.test:22", {}))],
    ],
    ids=["CNAME", "chain", "provider's alias", "other zone"],
)
def test_alias_of_a_configured_name_follows_it(aliases, capsys):
    surveys = link_aliases([*aliases, APEX])
    text = render_config(surveys)
    assert text.count("is an alias that follows example.org,") == len(aliases)
    assert "record =" not in text
    print_skipped_names(surveys)
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("others", "reason"),
    [
        ([], "run dnslb init web.example.org"),
        ([alias("web.example.org", "")], "which has no working load balancer either"),
        ([alias("web.example.org", WWW)], "which has no working load balancer either"),
    ],
    ids=["not given", "not in DNS", "loop"],
)
def test_alias_of_an_unconfigured_name_has_no_failover(others, reason, capsys):
    print_skipped_names(link_aliases([alias(WWW, "web.example.org"), APEX, *others]))
    summary, explanation, *_ = capsys.readouterr().err.splitlines()
    assert "NO FAILOVER" in summary
    assert reason in explanation
