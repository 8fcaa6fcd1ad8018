"""A refused query neither starves other websites, nor gets a machine with many addresses to ban."""

import pytest

from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.votes.health import DOWN
from dnslb.sources.prober.refusals import REFUSAL_GAP_S
from dnslb.sources.prober.result import PASS_RESULT
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.guarded_sim import result_of
from tests.sources.prober.hosting_sim import HTTPS
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

pytestmark = pytest.mark.slow

A, B = "192.0.2.1", "192.0.2.2"
HANG = "hang"


class NetworkSim(ScheduleSim):
    """``websites`` are (name, address) pairs behind caches, which answer every plain GET.

    ``statuses`` has the responses to a query that are not 200, and ``broken`` those to any request.
    """

    def __init__(self, websites, statuses=(), memory=None):
        self.statuses = dict(statuses)
        self.broken = {}
        self.refusal_times = []
        self.latency_s = 0.01
        self.queried = set()
        servers = [template_endpoint(name, address, interval_s=10.0) for name, address in websites]
        monitors = dict.fromkeys(e.monitor for s in servers for e in expand_check(s, HTTPS))
        super().__init__(
            monitor_list(*monitors), self._respond, accepts_connections=True, memory=memory
        )

    def _respond(self, monitor, now):
        if monitor.protocol == "tcp":
            return PASS_RESULT, 0.01
        website = monitor.host_header, monitor.host
        status = self.broken.get(website, 200)
        if monitor.bypasses_caches:
            self.queried.add(website)
            status = self.statuses.get(website, status)
        if status == 403:
            self.refusal_times.append(now)
        return None if status == HANG else (result_of(monitor, status), self.latency_s)

    def run(self, seconds):
        self.queried.clear()
        self.run_until(self.now + seconds)
        return self

    @property
    def down(self):
        probes = self.schedule.probes.items()
        return {(m.host_header, m.host) for m, probe in probes if probe.vote.value == DOWN}

    @property
    def most_refusals_in_ten_minutes(self):
        times = self.refusal_times
        return max(sum(start <= at < start + 600 for at in times) for start in times)


def name(number):
    return f"s{number}.example.org"


def shared_servers():
    return [(name(n), address) for n in range(6) for address in (A, B)]


def one_address_each(count, pattern="192.0.2.{}"):
    return [(name(n), pattern.format(10 + n)) for n in range(count)]


def refusing(websites):
    return dict.fromkeys(websites, 403)


@pytest.mark.parametrize("when", ["start", "later", "before a restart"])
@pytest.mark.parametrize("strict", range(6))
def test_neighbours_of_a_strict_website_lose_the_query_at_most_once(strict, when):
    websites, memory = shared_servers(), WebsiteMemory({}, {})
    rule = refusing((name(strict), address) for address in (A, B))
    sim = NetworkSim(websites, memory=memory)
    if when == "later":
        sim.run(45)
    sim.statuses |= rule
    sim.run(30)
    if when == "before a restart":
        sim = NetworkSim(websites, rule, memory)
    sim.run(REFUSAL_GAP_S + 15)
    neighbours = set(websites) - set(rule)
    for _ in range(50):
        assert sim.run(15).queried >= neighbours
    failed = {website for website in neighbours if website[1] == B}
    sim.statuses |= dict.fromkeys(failed, 502)
    assert sim.run(20).down == failed


def test_new_rule_for_one_name_costs_only_one_of_its_servers_the_query():
    sim = NetworkSim(shared_servers()).run(45)
    sim.statuses = refusing((name(1), address) for address in (A, B))
    assert len(sim.run(60).run(15).queried) == 5


@pytest.mark.parametrize("latency_s", [0.01, 0.5])
@pytest.mark.parametrize("start_s", range(40, 50))
def test_new_rule_for_all_websites_gets_one_refusal_from_each_server(start_s, latency_s):
    sim = NetworkSim(shared_servers())
    sim.latency_s = latency_s
    sim.run(start_s).statuses = refusing(shared_servers())
    assert len(sim.run(100).refusal_times) == 2


def test_refusal_on_another_server_does_not_end_a_failure():
    sim = NetworkSim(shared_servers()).run(45)
    sim.statuses[name(1), B] = 502
    sim.run(20).statuses[name(1), A] = 403
    assert all(sim.run(2).down == {(name(1), B)} for _ in range(30))


def test_name_that_one_server_refuses_soon_has_the_query_on_the_other():
    sim = NetworkSim(shared_servers()).run(45)
    sim.statuses = refusing([(name(1), A)])
    assert (name(1), B) in sim.run(35).run(15).queried


@pytest.mark.parametrize("status", [404, 429, 502, HANG])
def test_broken_neighbour_does_not_keep_a_refused_website_from_its_next_trial(status):
    sim = NetworkSim(shared_servers()).run(45)
    sim.statuses = refusing([(name(1), A)])
    sim.run(30).statuses.clear()
    sim.broken[name(2), A] = status
    assert (name(1), A) in sim.run(REFUSAL_GAP_S + 60).queried


@pytest.mark.parametrize("when", ["start", "later"])
@pytest.mark.parametrize("pattern", ["192.0.2.{}", "2001:db8::{}"])
@pytest.mark.parametrize("count", [5, 12])
def test_machine_with_many_addresses_stays_below_the_stock_jails(count, pattern, when):
    websites, memory = one_address_each(count, pattern), WebsiteMemory({}, {})
    sim = NetworkSim(websites, memory=memory)
    if when == "later":
        sim.run(45)
    sim.statuses = refusing(websites)
    assert sim.run(1500).most_refusals_in_ten_minutes < 5
    assert not sim.down
    assert not NetworkSim(websites, refusing(websites), memory).run(600).refusal_times


def test_website_that_all_of_its_servers_refuse_does_not_stop_the_trials_of_others():
    strict = [("a.example.org", f"192.0.2.{n}") for n in range(1, 9)]
    others = one_address_each(8)
    sim = NetworkSim(strict + others, refusing(strict))
    assert sim.run(25).queried >= set(others)


def test_servers_of_one_name_all_get_the_query_in_their_first_check():
    websites = [(name(0), f"192.0.2.{n}") for n in range(1, 9)]
    assert NetworkSim(websites).run(2).queried == set(websites)


def test_hung_servers_do_not_stop_the_trials_of_others():
    websites = one_address_each(12)
    sim = NetworkSim(websites)
    sim.broken = dict.fromkeys(websites[:4], HANG)
    assert sim.run(35).queried >= set(websites[4:])


def test_three_strict_servers_delay_only_their_own_network_and_only_once():
    websites, elsewhere = one_address_each(9), one_address_each(3, "198.51.100.{}")
    sim = NetworkSim(websites + elsewhere, refusing(websites[:3]))
    assert sim.run(25).queried >= set(elsewhere)
    assert sim.run(REFUSAL_GAP_S).run(15).queried >= set(websites[3:])
