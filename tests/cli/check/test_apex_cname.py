"""``dnslb check`` finds CNAME load balancers at a zone's apex by querying a real `named`."""

import pytest

from dnslb.cli.check import apex_cname_warning
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.dns.resolver import SystemResolver
from tests.patience import WAIT_TIMEOUT_S
from tests.system.servers.named import NamedZone, StartNamed, start_named

__all__ = ["start_named"]


async def test_only_a_name_with_its_own_ns_records_is_an_apex(
    start_named: StartNamed, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(apex_cname_warning, "LOOKUP_S_MAX", WAIT_TIMEOUT_S)
    server = start_named(NamedZone("example.org", "www CNAME example.org.\n"))
    resolver = SystemResolver(
        ResolvConf((server.address[0],), timeout_s=WAIT_TIMEOUT_S), server.port
    )
    names = ["www.example.org", "example.org", "new.example.org", "refused.example.net"]
    assert await apex_cname_warning.find_apexes(names, resolver) == ["example.org"]
