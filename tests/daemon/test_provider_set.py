"""The name servers that each open provider's verifier queries, and what it reports about them."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
from trio.testing import MockClock

from dnslb.config.load import load_config
from dnslb.daemon.provider_set import ProviderSet
from dnslb.model.dns.records import ExpectedRRset, RRset, RRsetKey, VerificationReport
from dnslb.net.dns.wire import DnsResponse
from dnslb.verify import dns_query
from dnslb.verify.dns_query import NameServer, Question
from tests.fake_clock import FakeClock
from tests.providers.alert_recorder import AlertRecorder
from tests.system.servers.named import DNSLB_TSIG_KEY, key_statement
from tests.verify.responses import make_response

pytestmark = pytest.mark.usefixtures("name_servers")

SERVER_A = "10.0.0.1"
SERVER_B = "10.0.0.2"
SERVER_WITHOUT_ROUTE = "10.9.0.2"
OLD_IP = "192.0.2.11"
NEW_IP = "192.0.2.12"


@pytest.fixture
def name_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate two primaries whose NS records list both. Only `SERVER_A` has the new address."""

    async def exchange(server: NameServer, question: Question, *_: object) -> DnsResponse:
        await trio.lowlevel.checkpoint()
        if server.address == SERVER_WITHOUT_ROUTE:
            raise OSError(errno.ENETUNREACH, "Network is unreachable")
        values = {
            ("example.org", "NS"): ["ns1.example.org.", "ns2.example.org."],
            ("ns1.example.org", "A"): [SERVER_A],
            ("ns2.example.org", "A"): [SERVER_B],
            ("www.example.org", "A"): [NEW_IP if server.address == SERVER_A else OLD_IP],
        }.get((question.name, question.rtype), [])
        prefix = f"{question.name}. 60 IN {question.rtype}"
        return make_response(question, *(f"{prefix} {value}" for value in values))

    monkeypatch.setattr(dns_query, "_exchange", exchange)


async def verify_change(
    tmp_path: Path, provider: str, setting_of_a: str = ""
) -> VerificationReport:
    """Return the last report about a change that ``provider`` has accepted."""
    key_file = tmp_path / "key"
    key_file.write_text(key_statement(DNSLB_TSIG_KEY))
    config_file = tmp_path / "dnslb.toml"
    config_file.write_text(f"""
        election = "singleton"
        owner-id = "example"
        verify-timeout = 10
        [provider.a]
        type = "bind"
        bind-server = "{SERVER_A}"
        bind-key-file = "{key_file}"
        {setting_of_a}
        [provider.b]
        type = "bind"
        bind-server = "{SERVER_B}"
        bind-key-file = "{key_file}"
        [lb]
        "www.example.org" = ["tcp://{NEW_IP}:80"]
    """)
    clock = FakeClock()
    providers = ProviderSet(clock, may_share_with_daemon=True)
    providers.open(load_config(["--config", str(config_file)], {}))
    verifier = providers.verifiers_by_provider[provider]
    key = RRsetKey("www.example.org", "A")
    now = clock.now()
    expected = ExpectedRRset(key, RRset(key, 60, (NEW_IP,)), "plan", now.mono, now.wall)
    verifier.expect_nowait("example.org", {key: expected})
    reports: list[VerificationReport] = []
    nothing_published = Mock(
        names=list, watched_names=list, withdrawn_as_down=dict, withdrawals=list
    )
    with trio.move_on_after(15):
        await verifier.run(reports.append, nothing_published, AlertRecorder())
    return reports[-1]


async def test_change_is_published_although_the_other_providers_server_lacks_it(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    report = await verify_change(tmp_path, "a")
    assert report.queried_servers == (f"ns1.example.org ({SERVER_A})",)
    assert len(report.seen) == 1


@pytest.mark.slow
async def test_only_the_providers_own_server_is_reported_as_outdated(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    report = await verify_change(tmp_path, "b")
    assert report.queried_servers == (f"ns2.example.org ({SERVER_B})",)
    assert [lag.overdue for lag in report.lagging] == [True]


async def test_configured_address_without_a_route_keeps_a_change_unpublished(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    setting = f'verify-servers = ["{SERVER_A}", "{SERVER_WITHOUT_ROUTE}"]'
    report = await verify_change(tmp_path, "a", setting)
    (lag,) = report.lagging
    assert lag.server == SERVER_WITHOUT_ROUTE
    assert lag.silent
    assert lag.overdue
    assert not report.seen
