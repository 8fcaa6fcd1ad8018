"""``dnslb init --server`` labels published addresses, and writes groups."""

import io
import tomllib
from types import SimpleNamespace

import pytest
import trio

from dnslb.cli.init import named_servers
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.probes.web_probe import WebProbeResult
from dnslb.cli.init.prompts import prompt_for_servers
from dnslb.cli.init.render import render_config
from dnslb.cli.init.survey import SurveyedName
from dnslb.errors import DnslbError
from tests.cli.init.sample_data import BIND_ZONE_LOCATION
from tests.config.loading import ConfigLoader

WEB1 = ("192.0.2.1", "2001:db8::1")
WEB2 = ("192.0.2.2", "2001:db8::2")
SERVERS = dict.fromkeys(WEB1, "web1") | dict.fromkeys(WEB2, "web2")


@pytest.fixture(autouse=True)
def resolver(monkeypatch):
    hosts = {"web1.example.org": WEB1, "web2.example.org": WEB2, "alias.example.org": WEB1}

    async def find_addresses(self, host):
        if host == "broken.example.org":
            raise named_servers.LookupFailed("cannot be resolved")
        return SimpleNamespace(records=hosts.get(host, ()))

    monkeypatch.setattr(named_servers.SystemResolver, "find_addresses", find_addresses)


def survey(label, *addresses, port=25):
    web = None if port else WebProbeResult((), None)
    return SurveyedName(
        f"{label}.example.org", BIND_ZONE_LOCATION, ExistingRecords(addresses), port, web=web
    )


@pytest.mark.parametrize(
    ("host", "message"),
    [
        ("web1.example.net", "would both be named web1"),
        ("alias.example.org", "web1 and alias both have the address 192.0.2.1"),
        ("1web.example.org", "starts with a letter"),
        ("all.example.org", "reserved"),
        ("etcd.example.org", "etcd is a configuration key"),
        ("", "cannot name a server"),
        ("192.0.2.2", "not an address or URL"),
        ("gone.example.org", "has no A or AAAA record"),
        ("broken.example.org", "broken.example.org cannot be resolved"),
    ],
)
def test_unusable_host_name_is_refused(host, message):
    with pytest.raises(DnslbError, match=message):
        trio.run(named_servers.resolve_servers, ["web1.example.org", host])


def test_renumbering_a_machine_is_one_line_and_naming_it_changes_no_endpoint(tmp_path):
    surveys = [
        survey("a", *WEB1, *WEB2),
        survey("b", *WEB2, *WEB1, "192.0.2.9"),
        survey("ipv4", WEB1[0], WEB2[0]),
        survey("imap", *WEB1, *WEB2, port=143),
        survey("www", *WEB1, *WEB2, port=0),
        survey("intra", *WEB1, port=0),
        survey("mixed", *WEB1, WEB2[1], port=0),
        survey("other", "192.0.2.9"),
    ]
    plain = render_config(surveys)
    named = render_config(surveys, server_by_address=SERVERS)

    def endpoints(text):
        lbs = ConfigLoader(tmp_path).load(text[text.index("# [notify]") :]).loadbalancers
        return {lb.name: set(lb.endpoints) for lb in lbs}

    assert endpoints(named) == endpoints(plain)
    settings = [line for line in named.splitlines() if not line.startswith("#")]
    (line,) = (line for line in settings if any(a in line for a in WEB1))
    assert line == 'web1 = ["192.0.2.1", "2001:db8::1"]'
    assert list(tomllib.loads(named)["servers"]) == ["web"]
    for expected in ('["web"]', '["web1"]', '["web1", "web2.ipv6"]', '["smtp://{web.ipv4}:25"]'):
        assert expected in named
    assert "servers" not in tomllib.loads(plain)
    assert "# [servers.web]" in plain


@pytest.mark.parametrize(
    ("replies", "expected"),
    [("\n", {}), ("gone.example.org\nWEB1.example.org, web2.example.org\n", SERVERS)],
)
def test_prompt_is_offered_once_and_repeated_after_an_error(monkeypatch, replies, expected):
    monkeypatch.setattr("sys.stdin", io.StringIO(replies))
    assert prompt_for_servers([survey("a", *WEB1), survey("b", *WEB2)]) == expected
