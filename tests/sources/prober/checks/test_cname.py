"""Health checks of CNAME targets, resolved at a real `named` and sent to loopback servers."""

import json
from functools import partial

import pytest
import trio

from dnslb.model.balancers.loadbalancer import EndpointSpec, cname_endpoint
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.net.dns import resolver as resolver_module
from dnslb.net.dns.name_watcher import TTL_S_MIN, LookupFailed, LookupResult
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.dns.resolver import SystemResolver
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.cname import HostAddresses, TargetResolver, check_any_address
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed, inconclusive
from dnslb.sources.receiver.codec import WireMonitors, parse_monitors
from tests.patience import WAIT_TIMEOUT_S
from tests.system.servers.named import NamedZone, StartNamed, start_named

__all__ = ["start_named"]
WWW = "www.example.org"
ZONE_RECORDS_TEXT = """
up A 127.0.0.1
up A 127.0.0.2
closed A 127.0.0.2
www CNAME up
back CNAME www
ring CNAME ring2
ring2 CNAME ring
*.any CNAME up
alias.any CNAME up
*.own.any CNAME closed
via CNAME typo.any
"""
IPV4, OTHER_IPV4, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
DOWN_RESULT, UNCHECKED_RESULT = failed("refused"), inconclusive("no route")


def make_cname_monitor(target: str, port: int = 80, host: str = "", name: str = WWW) -> Monitor:
    monitor = Monitor("http", host or target, port)
    return cname_endpoint(name, EndpointSpec(monitor, target), target).monitor


async def record_request_and_respond_ok(requests: list[bytes], stream: trio.SocketStream) -> None:
    requests.append(bytes(await stream.receive_some()))
    await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@pytest.mark.slow
async def test_target_is_checked_at_its_addresses_and_must_resolve(
    start_named: StartNamed, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(resolver_module, "_is_unusable", lambda ip: False)
    server, requests = start_named(NamedZone("example.org", ZONE_RECORDS_TEXT)), list[bytes]()
    resolver = SystemResolver(
        ResolvConf((server.address[0],), timeout_s=WAIT_TIMEOUT_S), server.port
    )
    serve = partial(
        trio.serve_tcp, partial(record_request_and_respond_ok, requests), 0, host="127.0.0.1"
    )
    port = (await nursery.start(serve))[0].socket.getsockname()[1]
    monkeypatch.setattr("dnslb.sources.prober.checks.cname.LOOKUP_WAIT_S", WAIT_TIMEOUT_S)
    wake_sender, wake_receiver = trio.open_memory_channel[None](1)

    with CheckRunner[int](
        nursery, TrustStore(), partial(wake_sender.send_nowait, None), resolver
    ) as runner:

        async def check(target: str, **options: str) -> tuple[bool | None, str]:
            runner.start(0, make_cname_monitor(target, port, **options))
            await wake_receiver.receive()
            ((_, result),) = runner.collect()
            assert result is not None
            return result.healthy, result.reason.kind

        assert (await check("up.example.org."))[0] is True
        assert f"host: {WWW}:{port}\r\n".encode() in requests[0].lower()
        assert await check("closed.example.org.") == (False, "refused")
        assert await check("none.example.org.") == (False, "unresolved")
        assert await check("none.example.org.", host="127.0.0.1") == (False, "unresolved")
        assert (await check("closed.example.org.", host="up.example.org."))[0] is True
        assert await check("back.example.org.") == (False, "unresolved")
        assert await check("ring2.example.org.", name="ring.example.org") == (False, "unresolved")
        assert await check("refused.example.net.") == (None, "not-checked")
        assert await check("up.example.org.", host="none.example.org.") == (False, "other")

        wildcard = "*.any.example.org"
        assert await check("typo.any.example.org.", name=wildcard) == (False, "unresolved")
        assert await check("via.example.org.", name=wildcard) == (False, "unresolved")
        assert (await check("alias.any.example.org.", name=wildcard))[0] is True
        assert await check("x.own.any.example.org.", name=wildcard) == (False, "refused")


@pytest.mark.parametrize(
    ("results_by_ip", "expected_health"),
    [
        ({IPV4: None, OTHER_IPV4: PASS_RESULT, IPV6: DOWN_RESULT}, True),
        ({IPV4: DOWN_RESULT, IPV6: PASS_RESULT}, False),
        ({IPV4: DOWN_RESULT, OTHER_IPV4: UNCHECKED_RESULT, IPV6: PASS_RESULT}, None),
        ({IPV4: UNCHECKED_RESULT, IPV6: PASS_RESULT}, True),
        ({IPV4: UNCHECKED_RESULT, IPV6: DOWN_RESULT}, False),
        ({IPV4: UNCHECKED_RESULT}, None),
        ({IPV6: PASS_RESULT}, True),
        ({IPV4: DOWN_RESULT, OTHER_IPV4: DOWN_RESULT}, False),
        ({IPV4: DOWN_RESULT, IPV6: UNCHECKED_RESULT}, False),
        ({IPV4: DOWN_RESULT, OTHER_IPV4: UNCHECKED_RESULT}, None),
        ({IPV6: UNCHECKED_RESULT}, None),
    ],
)
async def test_target_is_judged_by_ipv4_if_possible(autojump_clock, results_by_ip, expected_health):
    async def check(monitor: Monitor) -> CheckResult:
        return results_by_ip[monitor.host] or await trio.sleep_forever()

    host = HostAddresses(tuple(results_by_ip))
    assert (
        await check_any_address(make_cname_monitor("a.example."), host, check)
    ).healthy is expected_health


async def test_agent_uses_its_working_ipv6_address_only_while_it_has_no_ipv4_route(autojump_clock):
    results_by_ip = {IPV4: UNCHECKED_RESULT, "2001:db8::2": None, IPV6: PASS_RESULT}
    host = HostAddresses(tuple(results_by_ip))
    monitor = make_cname_monitor("a.example.")
    checked_hosts: list[str] = []

    async def check(ip_monitor: Monitor) -> CheckResult:
        checked_hosts.append(ip_monitor.host)
        return results_by_ip[ip_monitor.host] or await trio.sleep_forever()

    await check_any_address(monitor, host, check)
    checked_hosts.clear()
    assert (await check_any_address(monitor, host, check)).healthy
    assert checked_hosts == [IPV4, IPV6]
    results_by_ip[IPV4] = None
    with pytest.raises(trio.TooSlowError), trio.fail_after(monitor.timeout_s):
        await check_any_address(monitor, host, check)


async def test_address_that_passed_is_checked_alone_until_it_hangs(autojump_clock):
    checked_hosts: list[str] = []
    healthy_ip, host, monitor = (
        IPV4,
        HostAddresses((IPV4, OTHER_IPV4)),
        make_cname_monitor("a.example."),
    )

    async def check(ip_monitor: Monitor) -> CheckResult:
        checked_hosts.append(ip_monitor.host)
        await trio.sleep(0.1 if ip_monitor.host == healthy_ip else 60)
        return PASS_RESULT

    await check_any_address(monitor, host, check)
    checked_hosts.clear()
    await check_any_address(monitor, host, check)
    assert checked_hosts == [IPV4]
    healthy_ip = OTHER_IPV4
    with trio.fail_after(monitor.timeout_s):
        await check_any_address(monitor, host, check)
    assert host.passing_by_monitor == {monitor: OTHER_IPV4}


async def test_slow_lookup_is_inconclusive_at_first_and_later_leaves_the_last_result_in_use(
    autojump_clock, nursery: trio.Nursery
):
    class SlowResolver(SystemResolver):
        async def find_public_addresses(self, name: str) -> LookupResult[str]:
            await trio.sleep(4)
            return LookupResult((IPV4,))

    target_resolver, monitor = (
        TargetResolver(nursery, SlowResolver()),
        make_cname_monitor("a.example."),
    )
    first_result = await target_resolver.lookup(monitor)
    assert isinstance(first_result, CheckResult)
    assert first_result.healthy is None
    await trio.sleep(4 + TTL_S_MIN)
    with trio.fail_after(2):
        assert await target_resolver.lookup(monitor) == HostAddresses((IPV4,))


async def test_monitor_list_may_change_while_a_lookup_is_in_flight(
    autojump_clock, nursery: trio.Nursery
):
    resolver = FailingResolver(failure_delay_s=4)
    resolver.failing_names = {"a.example."}
    target_resolver, monitor = TargetResolver(nursery, resolver), make_cname_monitor("a.example.")
    await target_resolver.lookup(monitor)
    assert target_resolver.retain({(monitor.host, monitor.port)}) == set()
    await trio.sleep(4)
    assert "SERVFAIL" in (await target_resolver.lookup(monitor)).message


class FailingResolver(SystemResolver):
    """Resolves every name, except that lookups of the names in ``failing_names`` fail."""

    def __init__(self, failure_delay_s: float = 0.0) -> None:
        super().__init__()
        self.failing_names: set[str] = set()
        self._failure_delay_s = failure_delay_s

    async def find_public_addresses(self, name: str) -> LookupResult[str]:
        if name in self.failing_names:
            await trio.sleep(self._failure_delay_s)
            raise LookupFailed("cannot be looked up (A): SERVFAIL")
        return LookupResult((IPV4,), 300 if name == "b.example." else 1)

    async def find_aliases(self, name: str) -> tuple[str, ...]:
        return ()


async def votes_on_first_target(
    target_resolver: TargetResolver, duration_s: int
) -> list[bool | None]:
    """Look up two targets of one name every second, and return the results for the first."""
    votes: list[bool | None] = []
    for _ in range(duration_s):
        lookup_result = await target_resolver.lookup(make_cname_monitor("a.example."))
        votes.append(lookup_result.healthy if isinstance(lookup_result, CheckResult) else True)
        await target_resolver.lookup(make_cname_monitor("b.example."))
        await trio.sleep(1)
    return votes


@pytest.mark.parametrize("failure_delay_s", [0, 10])
async def test_target_whose_lookups_keep_failing_is_down_while_another_target_resolves(
    autojump_clock, nursery: trio.Nursery, failure_delay_s: float
):
    resolver = FailingResolver(failure_delay_s)
    target_resolver = TargetResolver(nursery, resolver)
    await votes_on_first_target(target_resolver, 1)
    resolver.failing_names = {"a.example."}
    votes = await votes_on_first_target(target_resolver, 40)
    assert set(votes[votes.index(False) :]) == {False}
    assert votes.index(False) <= 2 * (TTL_S_MIN + failure_delay_s) + 1
    resolver.failing_names = set()
    assert (await votes_on_first_target(target_resolver, 20))[-1] is True


async def test_single_failed_lookup_is_inconclusive(autojump_clock, nursery: trio.Nursery):
    resolver = FailingResolver()
    target_resolver = TargetResolver(nursery, resolver)
    resolver.failing_names = {"a.example."}
    votes = await votes_on_first_target(target_resolver, 2)
    resolver.failing_names = set()
    assert {*votes, *await votes_on_first_target(target_resolver, 10)} == {None, True}


@pytest.mark.parametrize("failure_delay_s", [0, 10])
async def test_resolver_outage_is_inconclusive_although_another_target_is_still_cached(
    autojump_clock, nursery: trio.Nursery, failure_delay_s: float
):
    resolver = FailingResolver(failure_delay_s)
    target_resolver = TargetResolver(nursery, resolver)
    await votes_on_first_target(target_resolver, 1)
    resolver.failing_names = {"a.example.", "b.example."}
    assert set(await votes_on_first_target(target_resolver, 60)) == {True, None}
    resolver.failing_names = set()
    assert False not in await votes_on_first_target(target_resolver, 30)


def test_check_of_a_target_reaches_agents_but_not_the_go_agent():
    monitor = make_cname_monitor("a.example.", host=IPV4)
    wire_monitors = WireMonitors(MonitorList((monitor,), (0,)))
    assert json.loads(wire_monitors.legacy_body) == []
    assert parse_monitors(wire_monitors.rich_body, is_rich=True).monitors.monitors == (monitor,)
