"""Persistent connections that close, hang or return garbage, and which requests are retried."""

from functools import partial

import dns.rcode
import pytest
import trio
import trio.testing

from dnslb.errors import OutcomeUnknown, ProviderRefusal, ProviderTemporary
from dnslb.net.dns.wire import encode_query
from dnslb.providers.bind.connections import (
    ASSUME_ALIVE_S,
    CONNECT_TIMEOUT_S,
    IDLE_TIMEOUT_S,
    RESPONSE_S_MAX,
    UPDATE_TIMEOUT_S,
    DnsServerClient,
)
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey
from dnslb.providers.bind.update_messages import DynamicUpdate
from tests.providers.bind.scripted_server import (
    HOST,
    PORT,
    MessageHandler,
    ScriptedServer,
    close_connection,
    encode_response,
    never_respond,
    respond,
    respond_and_close,
    respond_bytewise,
    respond_twice,
    respond_with,
    socket_stream_pair,
)
from tests.system.ports import free_port
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed

ZONE = "example.org"
ENCODE_SOA_QUERY = partial(encode_query, ZONE, "SOA")
ENCODE_UPDATE = DynamicUpdate(ZONE).to_wire
OTHER_KEY = TsigKey(
    DNSLB_TSIG_KEY.name, DNSLB_TSIG_KEY.algorithm, b"another secret, of anybody at all"
)


@pytest.fixture
def scripted_server(mock_time: None, nursery: trio.Nursery) -> ScriptedServer:
    return ScriptedServer(nursery)


async def test_sequential_queries_reuse_one_connection(scripted_server: ScriptedServer) -> None:
    client = scripted_server.make_client()
    for _ in range(5):
        assert (await client.query(ENCODE_SOA_QUERY)).rcode == dns.rcode.NOERROR
    assert (scripted_server.connect_count, len(scripted_server.requests), client.idle_count) == (
        1,
        5,
        1,
    )
    await client.aclose()
    await trio.testing.wait_all_tasks_blocked()
    assert (scripted_server.open_connection_count, client.idle_count) == (0, 0)


async def test_fragmented_response_is_reassembled(scripted_server: ScriptedServer) -> None:
    scripted_server.handler = respond_bytewise
    client = scripted_server.make_client()
    await client.query(ENCODE_SOA_QUERY)
    await client.query(ENCODE_SOA_QUERY)
    assert scripted_server.connect_count == 1
    await client.aclose()


async def test_query_is_retried_on_new_connection_if_server_closed_the_idle_one(
    scripted_server: ScriptedServer,
) -> None:
    scripted_server.handler = respond_and_close
    client = scripted_server.make_client()
    await client.query(ENCODE_SOA_QUERY)
    await client.query(ENCODE_SOA_QUERY)
    assert (scripted_server.connect_count, len(scripted_server.requests)) == (2, 2)
    await client.aclose()


@pytest.mark.parametrize(
    ("handler", "idle_s", "is_assumed_alive"),
    [(respond, 0.0, True), (respond, ASSUME_ALIVE_S, False), (respond_and_close, 0.0, False)],
)
async def test_connection_is_assumed_alive_shortly_after_a_response(
    scripted_server: ScriptedServer, handler: MessageHandler, idle_s: float, is_assumed_alive: bool
) -> None:
    scripted_server.handler, scripted_server.make_stream_pair = handler, socket_stream_pair
    client = scripted_server.make_client()
    await client.query(ENCODE_SOA_QUERY)
    await trio.testing.wait_all_tasks_blocked()
    await trio.sleep(idle_s)
    async with client.checkout() as checkout:
        assert checkout.is_assumed_alive is is_assumed_alive
    await client.aclose()


async def test_query_that_fails_on_a_new_connection_is_not_retried(
    scripted_server: ScriptedServer,
) -> None:
    scripted_server.handler = close_connection
    client = scripted_server.make_client()
    with pytest.raises(ProviderTemporary, match=r"gave no answer \(it closed the connection"):
        await client.query(ENCODE_SOA_QUERY)
    assert (scripted_server.connect_count, client.idle_count) == (1, 0)


async def test_connection_idle_for_too_long_is_not_reused(scripted_server: ScriptedServer) -> None:
    client = scripted_server.make_client()
    await client.query(ENCODE_SOA_QUERY)
    await trio.sleep(IDLE_TIMEOUT_S - 1)
    await client.query(ENCODE_SOA_QUERY)
    assert scripted_server.connect_count == 1
    await trio.sleep(IDLE_TIMEOUT_S + 1)
    await client.query(ENCODE_SOA_QUERY)
    assert scripted_server.connect_count == 2
    await trio.testing.wait_all_tasks_blocked()
    assert scripted_server.open_connection_count == 1
    await client.aclose()


@pytest.mark.parametrize("is_reused", [False, True])
async def test_an_update_is_never_sent_twice(
    scripted_server: ScriptedServer, is_reused: bool
) -> None:
    client = scripted_server.make_client()
    if is_reused:
        await client.query(ENCODE_SOA_QUERY)
    scripted_server.handler = close_connection
    async with client.checkout() as checkout:
        with pytest.raises(OutcomeUnknown, match="did not respond to an update"):
            await checkout.send_update(client.sign(ENCODE_UPDATE))
    assert (scripted_server.update_count, scripted_server.connect_count, client.idle_count) == (
        1,
        1,
        0,
    )


async def test_update_that_times_out_has_unknown_outcome(scripted_server: ScriptedServer) -> None:
    scripted_server.handler = never_respond
    client = scripted_server.make_client()
    start_time = trio.current_time()
    async with client.checkout() as checkout:
        with pytest.raises(OutcomeUnknown, match=r"after 10 s.*will be read again"):
            await checkout.send_update(client.sign(ENCODE_UPDATE))
    assert trio.current_time() - start_time == pytest.approx(UPDATE_TIMEOUT_S)
    assert (scripted_server.update_count, client.idle_count) == (1, 0)


async def test_query_without_response_times_out(scripted_server: ScriptedServer) -> None:
    scripted_server.handler = never_respond
    client = scripted_server.make_client()
    start_time = trio.current_time()
    with pytest.raises(ProviderTemporary, match="timed out after 5 s"):
        await client.query(ENCODE_SOA_QUERY)
    assert trio.current_time() - start_time == pytest.approx(RESPONSE_S_MAX)
    assert client.idle_count == 0


@pytest.mark.parametrize("method", ["ask", "send"])
async def test_connection_of_a_cancelled_query_is_discarded(
    scripted_server: ScriptedServer, method: str
) -> None:
    client = scripted_server.make_client()
    await client.query(ENCODE_SOA_QUERY)
    scripted_server.handler = never_respond
    with trio.move_on_after(1) as scope:
        async with client.checkout() as checkout:
            if method == "ask":
                await checkout.query(ENCODE_SOA_QUERY)
            else:
                await checkout.send_update(client.sign(ENCODE_UPDATE))
    assert scope.cancelled_caught
    assert client.idle_count == 0
    scripted_server.handler = respond
    await client.query(ENCODE_SOA_QUERY)
    assert scripted_server.connect_count == 2
    await client.aclose()


async def test_leftover_data_is_not_mistaken_for_the_next_response(
    scripted_server: ScriptedServer,
) -> None:
    scripted_server.handler = respond_twice
    client = scripted_server.make_client()
    for _ in range(3):
        await client.query(ENCODE_SOA_QUERY)
    assert (scripted_server.connect_count, client.idle_count) == (3, 0)


MISMATCHED_RESPONDERS: list[MessageHandler] = [
    respond_with(id_change=1),
    respond_with(flags=0),
]


@pytest.mark.parametrize("handler", MISMATCHED_RESPONDERS, ids=["another id", "no response"])
async def test_response_that_does_not_match_the_request_is_discarded(
    scripted_server: ScriptedServer, handler: MessageHandler
) -> None:
    scripted_server.handler = handler
    client = scripted_server.make_client()
    with pytest.raises(ProviderTemporary, match="response does not match the request"):
        await client.query(ENCODE_SOA_QUERY)
    async with client.checkout() as checkout:
        with pytest.raises(OutcomeUnknown, match="response does not match the request"):
            await checkout.send_update(client.sign(ENCODE_UPDATE))
    assert (client.idle_count, scripted_server.update_count) == (0, 1)


async def respond_raw(
    raw_response: bytes,
    scripted_server: ScriptedServer,
    stream: trio.abc.Stream,
    raw_request: bytes,
) -> None:
    await stream.send_all(len(raw_response).to_bytes(2, "big") + raw_response)


@pytest.mark.parametrize("raw_response", [b"", b"x", b"\0" * 12, b"\xff" * 300])
async def test_malformed_response_is_discarded(
    scripted_server: ScriptedServer, raw_response: bytes
) -> None:
    scripted_server.handler = partial(respond_raw, raw_response)
    client = scripted_server.make_client()
    with pytest.raises(ProviderTemporary, match="discarded an untrusted response"):
        await client.query(ENCODE_SOA_QUERY)
    async with client.checkout() as checkout:
        with pytest.raises(OutcomeUnknown):
            await checkout.send_update(client.sign(ENCODE_UPDATE))


async def respond_unsigned(
    scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
) -> None:
    await stream.send_all(encode_response(raw_request, rcode=dns.rcode.REFUSED))


async def respond_like_nsd(
    scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
) -> None:
    await stream.send_all(encode_response(raw_request, rcode=dns.rcode.NOTIMP))


async def respond_with_stale_signature(
    scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
) -> None:
    await stream.send_all(
        encode_response(
            scripted_server.requests[0],
            DNSLB_TSIG_KEY,
            id_change=id_difference(raw_request, scripted_server.requests[0]),
        )
    )


def id_difference(raw_request: bytes, other_request: bytes) -> int:
    return int.from_bytes(raw_request[:2], "big") - int.from_bytes(other_request[:2], "big")


async def test_unsigned_notauth_is_reported_as_a_rejected_key(
    scripted_server: ScriptedServer,
) -> None:
    async def respond_like_powerdns(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        await stream.send_all(encode_response(raw_request, rcode=dns.rcode.NOTAUTH))

    client, scripted_server.handler = (
        scripted_server.make_client(DNSLB_TSIG_KEY),
        respond_like_powerdns,
    )
    with pytest.raises(ProviderRefusal, match="an unknown key or a wrong secret"):
        await client.query(ENCODE_SOA_QUERY)


async def test_response_is_accepted_only_with_a_valid_signature(
    scripted_server: ScriptedServer,
) -> None:
    client, scripted_server.key = scripted_server.make_client(DNSLB_TSIG_KEY), DNSLB_TSIG_KEY
    assert (await client.query(ENCODE_SOA_QUERY)).signed_wall
    for handler, reason in (
        (respond_unsigned, r"not signed \(rcode REFUSED"),
        (respond_like_nsd, r"rcode NOTIMP: .* provider = .file"),
        (respond_with_stale_signature, "fails to verify|does not match the request"),
    ):
        scripted_server.handler = handler
        with pytest.raises(ProviderTemporary, match=reason):
            await client.query(ENCODE_SOA_QUERY)
        async with client.checkout() as checkout:
            with pytest.raises(OutcomeUnknown, match=reason):
                await checkout.send_update(client.sign(ENCODE_UPDATE))
    assert client.idle_count == 0


async def test_response_signed_with_another_secret_is_discarded(
    scripted_server: ScriptedServer,
) -> None:
    async def respond_forged(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        await stream.send_all(encode_response(raw_request, DNSLB_TSIG_KEY, signing_key=OTHER_KEY))

    scripted_server.handler = respond_forged
    with pytest.raises(ProviderTemporary, match="discarded an untrusted response"):
        await scripted_server.make_client(DNSLB_TSIG_KEY).query(ENCODE_SOA_QUERY)


async def test_badkey_response_to_an_update_has_unknown_outcome(
    scripted_server: ScriptedServer,
) -> None:
    """That refusal carries no signature, so it proves nothing about what was sent before."""
    client, scripted_server.key = scripted_server.make_client(DNSLB_TSIG_KEY), DNSLB_TSIG_KEY
    scripted_server.handler = respond_with(tsig_error=dns.rcode.BADKEY)
    with pytest.raises(ProviderRefusal, match="has no key of that name"):
        await client.query(ENCODE_SOA_QUERY)
    async with client.checkout() as checkout:
        with pytest.raises(OutcomeUnknown, match="has no key of that name"):
            await checkout.send_update(client.sign(ENCODE_UPDATE))


async def test_connect_timeout_is_reported_as_unreachable(mock_time: None) -> None:
    async def hanging_connect(host: str, port: int) -> trio.abc.Stream:
        await trio.sleep_forever()
        raise AssertionError

    client = DnsServerClient(PrimaryServer(HOST, PORT, None), connect=hanging_connect)
    start_time = trio.current_time()
    with pytest.raises(ProviderTemporary, match=r"ns\.test:53 cannot be reached.*after 3 s"):
        await client.query(ENCODE_SOA_QUERY)
    assert trio.current_time() - start_time == pytest.approx(CONNECT_TIMEOUT_S)


async def test_a_closed_port_is_unreachable() -> None:
    with pytest.raises(
        ProviderTemporary, match=r"connection refused\); check that named is running"
    ):
        await DnsServerClient(PrimaryServer("127.0.0.1", free_port(), None)).query(ENCODE_SOA_QUERY)


@pytest.mark.slow
async def test_a_restart_of_named_between_requests_is_not_noticed(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    client = DnsServerClient(PrimaryServer(*server.address, DNSLB_TSIG_KEY))
    first_response = await client.query(ENCODE_SOA_QUERY)
    assert client.idle_count == 1
    await trio.to_thread.run_sync(server.stop)
    await trio.to_thread.run_sync(server.start)
    assert (await client.query(ENCODE_SOA_QUERY)).answer == first_response.answer
    await trio.to_thread.run_sync(server.stop)
    with pytest.raises(ProviderTemporary, match="cannot be reached"):
        await client.query(ENCODE_SOA_QUERY)
    assert client.idle_count == 0
