"""Zones as resolvers see them: delegated to other servers, or with expired signatures."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.notified_incidents import OpenAlert
from dnslb.net.dns.wire import DnsResponse
from dnslb.verify.delegation import (
    DELEGATED_ELSEWHERE,
    INTERVAL_S,
    SIGNATURES_EXPIRED,
    TICK_S,
    DelegationChecker,
)
from dnslb.verify.dns_query import NameServer, Question
from dnslb.verify.public_view import PublicView
from tests.fake_clock import FakeClock
from tests.providers.alert_recorder import AlertRecorder
from tests.verify.expected_records import FakePublishedRecords
from tests.verify.harness import NEW_IPS, OLD, ZONE, key
from tests.verify.responses import make_response

OWN_SERVER = NameServer("10.0.0.1", name="ns1.example.org")
CURRENT_SERVER = NameServer("10.0.0.2", name="ns2.example.org")
"""A server whose signatures never expire."""
NOW_WALL = 1_767_225_600
DS_RECORD = f"{ZONE}. 60 IN DS 1 13 2 {'ab' * 32}"


def rrsig(valid_days: int) -> str:
    expires_at = NOW_WALL + valid_days * 86_400
    return f"{ZONE}. 60 IN RRSIG SOA 13 2 60 {expires_at} {expires_at - 86_400} 1 {ZONE}. YWJj"


class FakeDelegation:
    """A zone's delegation.

    ``parent_records`` is the response of the servers of org. ``foreign_ips`` has the addresses that
    10.0.0.9 returns, and ``resolved_ips`` those that the local resolver finds.
    """

    def __init__(self, *parent_records: str) -> None:
        self.parent_records = parent_records
        self.foreign_ips = OLD
        self.resolved_ips: tuple[str, ...] = ()
        self.soa_records = (f"{ZONE}. 60 IN SOA ns1 host 1 1 1 1 1", rrsig(5))
        self.servers: tuple[NameServer, ...] = (OWN_SERVER,)
        self.queried_ips: list[str] = []
        self.alerts = AlertRecorder()
        self.records = FakePublishedRecords(key().name)

    async def find_servers(self, zone: str) -> tuple[NameServer, ...]:
        await trio.lowlevel.checkpoint()
        return self.servers

    async def name_servers(self, zone: str) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        return ("a.org-servers.test",) if zone == "org" else ()

    async def look_up_addresses(self, host: str) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        if host == key().name:
            return self.resolved_ips
        return ("10.0.0.8",) if host == "a.org-servers.test" else ("10.0.0.9",)

    async def query(self, address: str, question: Question) -> DnsResponse | None:
        await trio.lowlevel.checkpoint()
        self.queried_ips.append(address)
        if address == "10.0.0.8":
            return make_response(question, *self.parent_records)
        if address == CURRENT_SERVER.address:
            return make_response(question, self.soa_records[0], rrsig(5))
        if address == OWN_SERVER.address:
            return make_response(question, *self.soa_records) if self.soa_records else None
        return make_response(
            question, *(f"{key().name}. 60 IN A {value}" for value in self.foreign_ips)
        )


@pytest.fixture
def fake_delegation(nursery: trio.Nursery) -> FakeDelegation:
    delegation = FakeDelegation(f"{ZONE}. 60 IN NS ns1.elsewhere.test.")
    checker = DelegationChecker(
        delegation.find_servers,
        delegation.records,
        delegation.alerts,  # type: ignore[arg-type]
        FakeClock(),
        verify_timeout_s=60,
        view=PublicView(delegation.query, delegation.name_servers, delegation.look_up_addresses),
    )
    nursery.start_soon(checker.run)
    return delegation


async def test_zone_delegated_elsewhere_alerts_until_delegation_is_fixed(
    fake_delegation: FakeDelegation, autojump_clock: MockClock
) -> None:
    await trio.sleep(TICK_S + 1)
    message = (
        f"{ZONE} is delegated to ns1.elsewhere.test, which returns {OLD[0]} (TTL 60) for {key()}. "
        "Clients do not get the records that dnslb writes, so failover has no effect"
    )
    assert fake_delegation.alerts.alerts_by_key == {
        (DELEGATED_ELSEWHERE, ZONE): ("warning", message)
    }
    fake_delegation.parent_records = (f"{ZONE}. 60 IN NS NS1.example.org.",)
    await trio.sleep(3 * TICK_S)
    assert fake_delegation.alerts.alerts_by_key == {}


@pytest.mark.parametrize("ending", ["delegation is fixed", "name is removed"])
async def test_alert_stays_while_the_records_are_unknown(
    fake_delegation: FakeDelegation, autojump_clock: MockClock, ending: str
) -> None:
    await trio.sleep(TICK_S + 1)
    fake_delegation.records.changing_names = {key().name}
    await trio.sleep(3 * TICK_S)
    assert list(fake_delegation.alerts.alerts_by_key) == [(DELEGATED_ELSEWHERE, ZONE)]
    if ending == "delegation is fixed":
        fake_delegation.parent_records = (f"{ZONE}. 60 IN NS ns1.example.org.",)
    else:
        fake_delegation.records.rrsets_by_name = {}
    await trio.sleep(3 * TICK_S)
    assert fake_delegation.alerts.alerts_by_key == {}


@pytest.mark.parametrize("scenario", ["same answer", "resolver", "not delegated", "loopback"])
async def test_legitimate_other_name_servers_raise_no_alert(
    fake_delegation: FakeDelegation, autojump_clock: MockClock, scenario: str
) -> None:
    """These are a hidden primary's secondaries, an internal zone of that name, and an
    unknown zone.
    """
    if scenario == "same answer":
        fake_delegation.foreign_ips = NEW_IPS
    elif scenario == "resolver":
        fake_delegation.resolved_ips = NEW_IPS
    elif scenario == "not delegated":
        fake_delegation.parent_records = ()
    else:
        fake_delegation.servers = (NameServer("127.0.0.1"),)
    await trio.sleep(TICK_S + 1)
    assert fake_delegation.alerts.alerts_by_key == {}
    assert (fake_delegation.queried_ips == []) == (scenario == "loopback"), (
        "nothing leaves a machine that is alone"
    )


@pytest.mark.parametrize(("resolved_ip", "has_alert"), [("10.0.0.9", False), ("10.9.9.9", True)])
async def test_cname_counts_as_served_if_the_resolver_returns_the_addresses_of_its_target(
    fake_delegation: FakeDelegation, autojump_clock: MockClock, resolved_ip: str, has_alert: bool
) -> None:
    name = key().name
    fake_delegation.records.rrsets_by_name[name] = {RRsetKey(name, "CNAME"): ("a.cdn.example.",)}
    fake_delegation.resolved_ips = (resolved_ip,)
    await trio.sleep(TICK_S + 1)
    assert ((DELEGATED_ELSEWHERE, ZONE) in fake_delegation.alerts.alerts_by_key) == has_alert


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ds_record", "valid_days", "has_alert"),
    [(DS_RECORD, -1, True), (DS_RECORD, 1, False), ("", -1, False)],
)
async def test_expired_signatures_alert_only_if_parent_has_ds_record(
    fake_delegation: FakeDelegation,
    autojump_clock: MockClock,
    ds_record: str,
    valid_days: int,
    has_alert: bool,
) -> None:
    fake_delegation.parent_records = tuple(
        filter(None, (f"{ZONE}. 60 IN NS ns1.example.org.", ds_record))
    )
    fake_delegation.soa_records = (*fake_delegation.soa_records[:1], rrsig(valid_days))
    await trio.sleep(TICK_S + 1)
    assert [kind for kind, _ in fake_delegation.alerts.alerts_by_key] == [
        SIGNATURES_EXPIRED
    ] * has_alert
    query_count = len(fake_delegation.queried_ips)
    await trio.sleep(INTERVAL_S / 2)
    assert (len(fake_delegation.queried_ips) > query_count) == has_alert


@pytest.mark.parametrize(
    ("delegated", "severity"),
    [(["ns1"], "critical"), (["ns1", "ns2"], "warning")],
    ids=["hidden primary", "second name server"],
)
async def test_expired_signatures_page_unless_a_delegated_server_has_current_ones(
    fake_delegation: FakeDelegation, autojump_clock: MockClock, delegated: list[str], severity: str
) -> None:
    ns_records = (f"{ZONE}. 60 IN NS {host}.example.org." for host in delegated)
    fake_delegation.parent_records = (*ns_records, DS_RECORD)
    fake_delegation.servers = (OWN_SERVER, CURRENT_SERVER)
    fake_delegation.soa_records = (fake_delegation.soa_records[0], rrsig(-1))
    await trio.sleep(TICK_S + 1)
    reported_severity, text = fake_delegation.alerts.alerts_by_key[SIGNATURES_EXPIRED, ZONE]
    assert reported_severity == severity
    assert ("cannot resolve" in text) == (severity == "critical")


async def test_reported_signatures_stay_expired_until_a_server_responds(
    fake_delegation: FakeDelegation, autojump_clock: MockClock
) -> None:
    fake_delegation.alerts.open_by_kind[SIGNATURES_EXPIRED] = {ZONE: OpenAlert("critical", 0.0)}
    fake_delegation.parent_records = (f"{ZONE}. 60 IN NS ns1.example.org.", DS_RECORD)
    signed_soa = fake_delegation.soa_records
    fake_delegation.soa_records = ()
    await trio.sleep(3 * TICK_S)
    assert list(fake_delegation.alerts.alerts_by_key) == [(SIGNATURES_EXPIRED, ZONE)]
    assert fake_delegation.alerts.alerts_by_key[SIGNATURES_EXPIRED, ZONE][0] == "critical"
    fake_delegation.soa_records = signed_soa
    await trio.sleep(2 * TICK_S)
    assert fake_delegation.alerts.alerts_by_key == {}
