"""A proper reply from one server of a name raises the bar for the name's other servers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import dns.flags
import dns.message
import dns.rrset
import pytest
import trio

from dnslb.cli.check.endpoints import check_endpoints_once
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.agent_memory import AgentMemory
from dnslb.sources.prober.checks import spoken_protocols
from dnslb.sources.prober.checks.spoken_protocols import ReplyHistory, SeenProtocolStore
from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.result import PASS_RESULT
from dnslb.sources.receiver.codec import WireMonitors, parse_monitors
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)

NAME = "db.example.org"
NO_RECORDS = "the query for a.example returned no records"


def balancer_of(*monitors: Monitor) -> LoadBalancer:
    return LoadBalancer(NAME, tuple(EndpointSpec(monitor, monitor.host) for monitor in monitors))


def smtp_monitor(host: str, port: int) -> Monitor:
    return Monitor("tcp", host, port, service="smtp")


@pytest.mark.parametrize("service", ["redis", "mysql"])
async def test_silent_server_fails_once_another_server_of_its_name_has_replied(service) -> None:
    checker = OneOffChecker(AgentMemory())
    async with endpoints.run_endpoint(ScriptedServer(*RECORDED_EXCHANGES[service])) as port:
        working = Monitor("tcp", HOST, port, service=service, timeout_s=TIMEOUT_S)
        assert await checker.run(working, [NAME]) == PASS_RESULT
    with endpoints.listening_port() as port:
        silent = Monitor("tcp", HOST, port, service=service, timeout_s=0.05)
        assert (await checker.run(silent, ["a.example", NAME])).reason.kind == "timeout"


def test_reply_counts_only_for_its_name_and_protocol() -> None:
    store, other_server = SeenProtocolStore(), smtp_monitor("192.0.2.2", 25)
    ReplyHistory(store, smtp_monitor("192.0.2.1", 25), [NAME]).record_reply()
    assert ReplyHistory(store, other_server, [NAME]).has_reply
    assert not ReplyHistory(store, other_server, ["a.example"]).has_reply
    assert not ReplyHistory(store, Monitor("tcp", HOST, 25, service="imap"), [NAME]).has_reply


@pytest.mark.parametrize(
    ("second_host", "names"),
    [("192.0.2.2", ((NAME,), (NAME,))), ("192.0.2.1", ((f"{NAME}:25",), (f"{NAME}:465",)))],
)
def test_agents_get_peers_by_port_only_if_a_server_has_several_ports(second_host, names) -> None:
    lb = balancer_of(smtp_monitor("192.0.2.1", 25), smtp_monitor(second_host, 465))
    body = WireMonitors(MonitorList.of([lb])).rich_body
    assert parse_monitors(body, is_rich=True).monitors.names == names


async def test_only_the_first_check_waits_for_other_servers(autojump_clock) -> None:
    history = ReplyHistory(SeenProtocolStore(), smtp_monitor(HOST, 25), [NAME])
    started_at = trio.current_time()
    for _ in range(3):
        await history.wait_for_peers(started_at + 60)
    assert trio.current_time() - started_at == pytest.approx(spoken_protocols._PEER_WAIT_S)


@asynccontextmanager
async def name_server(host: str, addresses: list[str], flags: int) -> AsyncIterator[Monitor]:
    """Serve the current ``addresses`` for any name, and yield a check of this server."""

    async def serve() -> None:
        while True:
            query, client = await sock.recvfrom(512)
            response = dns.message.make_response(dns.message.from_wire(query))
            response.flags |= flags
            response.answer = [
                dns.rrset.from_text("a.example.", 9, "IN", "A", a) for a in addresses
            ]
            await sock.sendto(response.to_wire(), client)

    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as sock:
        await sock.bind((host, 0))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            yield Monitor("dns", host, sock.getsockname()[1], "/a.example", timeout_s=TIMEOUT_S)
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("flags", [dns.flags.AA, dns.flags.RA])
async def test_empty_answer_fails_once_the_server_has_returned_a_record(flags: int) -> None:
    checker, addresses = OneOffChecker(AgentMemory()), list[str]()
    async with name_server(HOST, addresses, flags) as monitor:
        assert await checker.run(monitor, ()) == PASS_RESULT
        addresses.append("192.0.2.1")
        assert await checker.run(monitor, ()) == PASS_RESULT
        addresses.clear()
        assert (await checker.run(monitor, ())).message == NO_RECORDS


async def test_dnslb_check_fails_an_empty_answer_if_the_agent_has_seen_a_record() -> None:
    memory = AgentMemory()
    async with name_server(HOST, [], dns.flags.AA) as empty:
        lbs = [balancer_of(empty)]
        assert (await check_endpoints_once(lbs, memory=memory)).failures == ()
        ReplyHistory(memory.seen_protocols, empty, [NAME]).record_reply()
        (failure,) = (await check_endpoints_once(lbs, memory=memory)).failures
    assert failure.sentence == NO_RECORDS


async def test_first_empty_answer_fails_if_another_server_returns_a_record() -> None:
    async with (
        name_server(HOST, [], dns.flags.AA) as empty,
        name_server("127.0.0.2", ["192.0.2.1"], dns.flags.AA) as working,
    ):
        summary = await check_endpoints_once([balancer_of(empty, working)])
    assert [(f.endpoint, f.sentence) for f in summary.failures] == [(empty.url, NO_RECORDS)]
