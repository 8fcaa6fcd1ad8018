"""The reference installation has the inconveniences that the ordinary days rely on."""

import dns.message
import dns.query
import pytest

from tests.system.ports import HOST
from tests.system.reference.clients import Clients
from tests.system.reference.installation import reference_installation

pytestmark = pytest.mark.slow


def test_resolver_caches_a_missing_record_for_an_hour(tmp_path):
    with reference_installation(tmp_path, has_ipv6=False) as site, site.netns.inside():
        response = dns.query.udp(dns.message.make_query(site.names[0], "AAAA"), HOST, timeout=60)
    assert response.answer == []
    assert response.resolve_chaining().minimum_ttl == pytest.approx(3600, abs=60)


def test_application_returns_502_while_it_starts(tmp_path):
    with reference_installation(tmp_path, has_application=True) as site:
        clients = Clients(site)
        assert clients.request_all_names() == []
        site.servers[2].start(startup_s=3600)
        failures = clients.request_all_names()
    assert {failure.name for failure in failures} == set(site.shared_names)
    assert all("502" in failure.cause for failure in failures)


@pytest.mark.parametrize("member_count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_failure_that_agents_report_reaches_each_zone_of_the_secondary(tmp_path, member_count):
    with reference_installation(
        tmp_path, member_count=member_count, agent_count=2, zone_per_name=True, ttl_s=5
    ) as site:
        site.config["agents"] = [agent.name for agent in site.agents]
        site.start()
        site.wait_until_healthy()
        server = site.servers[0]

        def secondary_has_the_server():
            records = [record for name in site.names for record in site.dns.secondary.records(name)]
            return any(record.split()[-1] in server.addresses for record in records)

        site.wait(secondary_has_the_server)
        server.stop()
        site.wait(lambda: not secondary_has_the_server())
        site.wait(lambda: Clients(site).request_all_names() == [])
