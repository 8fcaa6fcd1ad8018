"""Failed addresses in HTTPS records, which browsers may connect to first."""

import dns.rdata
import pytest
import trio
from trio.testing import MockClock

from dnslb.model.state.notified_incidents import OpenAlert
from dnslb.net.dns.wire import DnsResponse
from dnslb.verify.dns_query import NameServer, QueryFailure, Question
from dnslb.verify.https_hints import STALE_HINT_KIND, HttpsHintChecker, hinted_ips
from tests.providers.alert_recorder import AlertRecorder
from tests.verify.expected_records import FakePublishedRecords
from tests.verify.harness import ZONE, key
from tests.verify.responses import make_response

WWW = key().name
HTTPS_RDATA = "1 . alpn=h2 port=443 ipv4hint=192.0.2.1,192.0.2.2 ipv6hint=2001:db8::1"


class FakeHttpsHintRecords(FakePublishedRecords):
    https_rdata = HTTPS_RDATA

    def __init__(self) -> None:
        super().__init__(WWW)
        self.down_ips_by_name: dict[str, set[str]] = {}

    def withdrawn_as_down(self) -> dict[str, set[str]]:
        return self.down_ips_by_name

    async def find(self, zone: str) -> tuple[NameServer, ...]:
        await trio.lowlevel.checkpoint()
        assert zone == ZONE
        return NameServer("10.0.0.1"), NameServer("10.0.0.2")

    async def exchange(
        self, server: NameServer, question: Question, limit_s: float
    ) -> DnsResponse | QueryFailure:
        await trio.lowlevel.checkpoint()
        if server.address == "10.0.0.1":
            return QueryFailure("does not respond")
        return make_response(
            question, *([f"{WWW}. 60 IN HTTPS {self.https_rdata}"] if self.https_rdata else [])
        )


async def test_down_address_in_https_hint_alerts_until_recovered_or_removed(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    records, alerts = FakeHttpsHintRecords(), AlertRecorder()
    checker = HttpsHintChecker(records.find, records, records, alerts)  # type: ignore[arg-type]
    nursery.start_soon(checker.run)
    await trio.sleep(30)
    assert alerts.alerts_by_key == {}
    records.down_ips_by_name = {WWW: {"192.0.2.2", "192.0.2.9"}}
    await trio.sleep(30)
    (((kind, subject), (_, message)),) = alerts.alerts_by_key.items()
    assert (kind, subject) == (STALE_HINT_KIND, WWW)
    assert "192.0.2.2, which is down" in message
    records.https_rdata = "1 . alpn=h2"
    await trio.sleep(30)
    assert alerts.alerts_by_key == {}
    records.https_rdata = HTTPS_RDATA
    await trio.sleep(30)
    assert alerts.alerts_by_key
    records.down_ips_by_name = {}
    await trio.sleep(30)
    assert alerts.alerts_by_key == {}


async def test_reported_hint_alerts_after_a_restart_until_it_is_checked(nursery, autojump_clock):
    records, alerts = FakeHttpsHintRecords(), AlertRecorder()
    alerts.open_by_kind[STALE_HINT_KIND] = {WWW: OpenAlert("warning", 0.0)}
    records.down_ips_by_name = {WWW: {"192.0.2.9"}}
    nursery.start_soon(HttpsHintChecker(records.find, records, records, alerts).run)
    for unknown_names, has_alert in (({WWW}, True), (set(), False), ({WWW}, False)):
        records.changing_names = unknown_names
        await trio.sleep(30)
        assert bool(alerts.alerts_by_key) == has_alert


@pytest.mark.parametrize(
    ("text", "expected_ips"),
    [
        (HTTPS_RDATA, {"192.0.2.1", "192.0.2.2", "2001:db8::1"}),
        ("0 other.example.", set()),
        ("1 www.example.org. ipv4hint=192.0.2.1", {"192.0.2.1"}),
    ],
)
def test_hints_are_read_as_dnspython_writes_them(text: str, expected_ips: set[str]) -> None:
    rdata_bytes = dns.rdata.from_text("IN", "HTTPS", text).to_wire()
    assert set(hinted_ips(rdata_bytes)) == expected_ips
    for end in range(len(rdata_bytes)):
        assert set(hinted_ips(rdata_bytes[:end])) <= expected_ips
