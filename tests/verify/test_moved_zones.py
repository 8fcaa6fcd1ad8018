"""Zones that were copied to another DNS host or have expired, and setups that only look so."""

import pytest
import trio

from dnslb.errors import NameServersUnknown
from dnslb.verify.delegation import INTERVAL_S, RETRY_S, TICK_S, DelegationChecker
from dnslb.verify.dns_query import NameServer
from dnslb.verify.public_view import PublicView
from tests.fake_clock import FakeClock
from tests.providers.alert_recorder import AlertRecorder
from tests.verify import expected_records
from tests.verify.harness import NEW_IPS, ZONE
from tests.verify.responses import make_response

OWN_IP, PARENT_IP, HOST_IP = "10.0.0.1", "10.0.0.8", "10.0.0.9"
FAILED, FAILED_V6 = "192.0.2.7", "2001:db8::7"
NAMES = [f"n{index:03}.{ZONE}" for index in range(300)]
NAME = NAMES[7]
SUBZONE = f"lb.{ZONE}"


class Internet:
    """A parent zone that delegates to a copy of dnslb's zone, and a resolver that follows it."""

    def __init__(self):
        self.records = expected_records.FakePublishedRecords(*NAMES)
        self.alerts = AlertRecorder()
        self.resolvable_zones = {"org"}
        self.delegated_host = "ns.host.test"
        self.host_ip = HOST_IP
        self.copied_ips = self.resolved_ips = (*NEW_IPS, FAILED, FAILED_V6)
        self.copied_serial = 1
        self.silent_ips = ()
        self.has_resolver = True
        self.has_known_servers = True
        self.is_private = False
        self.queried_names = []
        self.denial_rcode = "NXDOMAIN"
        self._process = trio.CancelScope()

    async def run_dnslb(self):
        while True:
            checker = DelegationChecker(
                self.find_servers,
                self.records,
                self.alerts,
                FakeClock(),
                verify_timeout_s=60,
                is_private=self.provider_calls_private,
                view=PublicView(self.query, self.name_servers, self.addresses),
            )
            with trio.CancelScope() as self._process:
                await checker.run()

    def restart_dnslb(self):
        self._process.cancel()
        self.alerts.restart()

    @property
    def messages(self):
        return [message for _, message in self.alerts.alerts_by_key.values()]

    def change(self, changes):
        for field, value in changes.items():
            assert hasattr(self, field)
            setattr(self, field, value)

    def remove_delegation(self):
        self.delegated_host = ""
        self.resolved_ips = ()

    async def withdraw(self, address=FAILED):
        self.records.withdrawn_by_name[NAME] = {address}
        await trio.sleep(2 * TICK_S + 1)

    async def provider_calls_private(self, zone):
        return self.is_private

    async def find_servers(self, zone):
        if not self.has_known_servers:
            raise NameServersUnknown("no name servers are known")
        return (NameServer(OWN_IP, name="ns.own.test"),)

    async def name_servers(self, zone):
        if not self.has_resolver:
            raise NameServersUnknown("the query timed out")
        return ("ns.parent.test",) if zone in self.resolvable_zones else ()

    async def addresses(self, host):
        hosts = {"ns.parent.test": (PARENT_IP,), "ns.host.test": (self.host_ip,)}
        return hosts.get(host, self.resolved_ips)

    async def query(self, address, question):
        prefix = f"{question.name}. 60 IN {question.rtype}"
        if address in self.silent_ips:
            return None
        if address == PARENT_IP and not self.delegated_host:
            return make_response(question, rcode=self.denial_rcode)
        if address == PARENT_IP:
            return make_response(question, f"{prefix} {self.delegated_host}.", has_aa_flag=False)
        if question.rtype == "SOA":
            serial = 2 if address == OWN_IP else self.copied_serial
            return make_response(question, f"{prefix} ns host {serial} 1 1 1 1")
        self.queried_names.append(question.name)
        ips = (ip for ip in self.copied_ips if (":" in ip) == (question.rtype == "AAAA"))
        return make_response(question, *(f"{prefix} {ip}" for ip in ips))


@pytest.fixture
def internet(nursery):
    world = Internet()
    nursery.start_soon(world.run_dnslb)
    return world


@pytest.mark.parametrize("address", [FAILED, FAILED_V6])
async def test_withdrawal_reveals_a_copy_of_the_zone(internet, autojump_clock, address):
    await trio.sleep(5 * TICK_S + 1)
    assert not internet.messages
    await internet.withdraw(address)
    (message,) = internet.messages
    assert f"to ns.host.test, which kept returning {address} for {NAME} after" in message


@pytest.mark.parametrize(("ttl", "wait_s"), [(0, 60), (600, 600)])
async def test_check_waits_for_the_verify_timeout_and_the_ttl(
    internet, autojump_clock, ttl, wait_s
):
    internet.records.ttl = ttl
    internet.records.withdrawn_by_name[NAME] = {FAILED}
    await trio.sleep(wait_s - 1)
    assert not internet.queried_names
    await trio.sleep(12)
    assert internet.messages


async def test_failure_of_a_shared_server_costs_one_query(internet, autojump_clock):
    internet.copied_ips = NEW_IPS
    internet.records.withdrawn_by_name = {name: {FAILED} for name in NAMES}
    await trio.sleep(10 * TICK_S)
    assert len(internet.queried_names) == 1


async def test_rechecks_use_the_name_that_revealed_the_copy(internet, autojump_clock):
    await internet.withdraw()
    internet.records.withdrawn_by_name[NAMES[0]] = {"192.0.2.99"}
    await trio.sleep(5 * TICK_S)
    assert internet.messages
    assert set(internet.queried_names) == {NAME}
    internet.copied_ips = NEW_IPS
    await trio.sleep(TICK_S)
    assert not internet.messages


@pytest.mark.parametrize("fix", [{"delegated_host": "ns.own.test"}, {"copied_serial": 2}])
async def test_alert_outlasts_the_recovery_of_the_server(internet, autojump_clock, fix):
    await internet.withdraw()
    internet.records.withdrawn_by_name.clear()
    await trio.sleep(5 * TICK_S)
    assert internet.messages
    internet.change(fix)
    await trio.sleep(TICK_S)
    assert not internet.messages


@pytest.mark.parametrize("silent_ip", [PARENT_IP, HOST_IP])
async def test_unanswered_check_is_retried_and_resolves_nothing(
    internet, autojump_clock, silent_ip
):
    internet.silent_ips = (silent_ip,)
    await internet.withdraw()
    internet.silent_ips = ()
    await trio.sleep(RETRY_S)
    internet.silent_ips = (silent_ip,)
    await trio.sleep(RETRY_S)
    assert internet.messages


async def test_address_that_may_be_returning_to_dns_proves_nothing(internet, autojump_clock):
    internet.records.withdrawn_by_name[NAME] = {FAILED}
    await trio.sleep(TICK_S + 1)
    internet.records.changing_names = {NAME}
    await trio.sleep(RETRY_S)
    assert not internet.messages


@pytest.mark.parametrize(
    "setup",
    [
        pytest.param({"resolved_ips": NEW_IPS}, id="split view"),
        pytest.param({"copied_ips": NEW_IPS}, id="hidden primary with current secondaries"),
        pytest.param({"delegated_host": "ns.own.test"}, id="verified server"),
        pytest.param({"host_ip": OWN_IP}, id="verified server under another name"),
        pytest.param({"is_private": True}, id="private zone"),
        pytest.param({"has_resolver": False}, id="no internet access"),
        pytest.param({"silent_ips": (PARENT_IP, HOST_IP)}, id="only the resolver is reachable"),
    ],
)
async def test_withdrawal_raises_no_alert_in_a_legitimate_setup(internet, autojump_clock, setup):
    internet.change(setup)
    await internet.withdraw()
    assert not internet.messages


@pytest.mark.parametrize("has_known_servers", [True, False])
async def test_expired_domain_warns_until_it_is_renewed(
    internet, autojump_clock, has_known_servers
):
    internet.remove_delegation()
    internet.has_known_servers = has_known_servers
    await trio.sleep(TICK_S + 1)
    (message,) = internet.messages
    assert f"{ZONE} may have expired" in message
    internet.delegated_host = "ns.own.test"
    await trio.sleep(TICK_S)
    assert not internet.messages


@pytest.mark.parametrize(
    ("zone", "setup"),
    [
        pytest.param(SUBZONE, {"resolvable_zones": {ZONE, "org"}}, id="private subzone"),
        pytest.param(ZONE, {"is_private": True}, id="private at the provider"),
        pytest.param(ZONE, {"resolvable_zones": {ZONE, "org"}}, id="resolver has the zone"),
        pytest.param(ZONE, {"resolved_ips": NEW_IPS}, id="resolver has the name"),
        pytest.param("lab.test", {"resolvable_zones": {"test"}}, id="reserved domain"),
        pytest.param(ZONE, {"has_resolver": False}, id="no internet access"),
        pytest.param(ZONE, {"resolvable_zones": set()}, id="resolver denies everything"),
        pytest.param(ZONE, {"silent_ips": (PARENT_IP,)}, id="parent is unreachable"),
    ],
)
async def test_undelegated_zone_is_not_called_expired(
    internet, autojump_clock, monkeypatch, zone, setup
):
    monkeypatch.setattr(expected_records, "ZONE", zone)
    internet.remove_delegation()
    internet.change(setup)
    await internet.withdraw()
    assert not internet.messages


@pytest.mark.slow
async def test_subzone_warns_if_its_delegation_disappears(internet, autojump_clock, monkeypatch):
    monkeypatch.setattr(expected_records, "ZONE", SUBZONE)
    internet.resolvable_zones.add(ZONE)
    await trio.sleep(TICK_S + 1)
    internet.remove_delegation()
    await trio.sleep(INTERVAL_S)
    (message,) = internet.messages
    assert f"{ZONE} no longer delegates {SUBZONE}: the name servers of {ZONE} and" in message


PARKED = {"delegated_host": "", "denial_rcode": "NOERROR", "resolved_ips": ("192.0.2.99",)}
ERRORS = [
    {"silent_ips": (PARENT_IP,)},
    {"denial_rcode": "SERVFAIL"},
    {"has_resolver": False},
    {"resolvable_zones": set()},
]


@pytest.fixture
async def subzone(internet, monkeypatch):
    """The internet, after dnslb has seen the delegation of a subzone."""
    monkeypatch.setattr(expected_records, "ZONE", SUBZONE)
    internet.records.rrsets_by_name = {NAME: internet.records.rrsets_by_name[NAME]}
    internet.resolvable_zones.add(ZONE)
    await trio.sleep(TICK_S + 1)
    return internet


@pytest.mark.parametrize(
    "parent",
    [
        pytest.param({}, id="wildcard"),
        pytest.param({"resolved_ips": ()}, id="compact denial"),
        pytest.param({"denial_rcode": "NXDOMAIN"}, id="resolver rewrites NXDOMAIN"),
    ],
)
async def test_lost_delegation_warns_through_a_restart_until_it_is_restored(
    subzone, autojump_clock, parent
):
    subzone.change(PARKED | parent)
    await subzone.withdraw()
    (message,) = subzone.messages
    assert message.startswith(f"{ZONE} no longer delegates {SUBZONE}")
    subzone.restart_dnslb()
    await trio.sleep(1)
    assert subzone.messages == [message]
    subzone.delegated_host = "ns.own.test"
    await trio.sleep(2 * TICK_S)
    assert not subzone.messages


@pytest.mark.parametrize("setup", [*ERRORS, {"is_private": True}])
async def test_error_or_private_zone_is_no_lost_delegation(subzone, autojump_clock, setup):
    subzone.change(PARKED | setup)
    await subzone.withdraw()
    assert not subzone.messages


async def test_lost_delegation_warns_soon_after_it_leaves_the_resolvers_cache(
    subzone, autojump_clock
):
    subzone.change(PARKED | {"resolved_ips": NEW_IPS})
    await subzone.withdraw()
    assert not subzone.messages
    subzone.change(PARKED)
    await trio.sleep(RETRY_S + TICK_S)
    assert subzone.messages


@pytest.mark.parametrize("error", ERRORS)
async def test_error_after_a_restart_does_not_resolve_a_lost_delegation(
    subzone, autojump_clock, error
):
    subzone.change(PARKED)
    await subzone.withdraw()
    subzone.change(error)
    subzone.restart_dnslb()
    await trio.sleep(RETRY_S)
    (message,) = subzone.messages
    assert "no check has confirmed a fix" in message


@pytest.mark.parametrize("fix", [{"delegated_host": "ns.own.test"}, {"copied_serial": 2}])
async def test_new_leader_continues_the_alert_about_a_copy(internet, autojump_clock, fix):
    await internet.withdraw()
    records = internet.records
    records.withdrawn_by_name.clear()
    leader_records, records.rrsets_by_name = records.rrsets_by_name, {}
    internet.restart_dnslb()
    await trio.sleep(TICK_S + 1)
    assert not internet.messages, "a follower verifies no names"
    records.rrsets_by_name = leader_records
    await trio.sleep(10)
    assert internet.messages
    internet.change(fix)
    await trio.sleep(2 * TICK_S)
    assert not internet.messages
