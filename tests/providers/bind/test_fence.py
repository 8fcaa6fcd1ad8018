"""Taking the marker at a real BIND: who may take it, concurrent attempts, and obstacles."""

from collections.abc import Awaitable, Callable
from functools import partial

import dns.update
import pytest
import trio

from dnslb.errors import (
    FenceLost,
    InvalidValue,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.ports import Fence
from dnslb.providers.bind.fence import Rfc2136Fence
from dnslb.providers.bind.provider import Rfc2136Provider
from dnslb.providers.bind.reader import PrimaryZoneReader
from dnslb.providers.bind.update_messages import DynamicUpdate
from dnslb.providers.common import marker
from tests.providers.bind.harness import (
    API,
    NEXT_TOKEN,
    TOKEN,
    WWW,
    ZONE,
    FrozenClock,
    address_rrset,
    edit_zone,
    fence_of,
    open_provider,
    read_records,
    write_rrsets,
)
from tests.providers.bind.scripted_server import ScriptedServer
from tests.system.servers.named import DNSLB_TSIG_KEY, UPDATE_POLICY, Named, NamedZone, StartNamed

MARKER_NAME = f"_dnslb.{ZONE}"
FOREIGN_TOKEN = FencingToken("theirs", 9, 9, "their-nonce")


async def read_marker_records(server: Named) -> list[str]:
    """Return the records at the marker's name, of any type except signatures."""
    marker_lines = (
        line for line in await read_records(server) if line.startswith(f"{MARKER_NAME}. ")
    )
    return [" ".join(line.split()[3:]) for line in marker_lines if " RRSIG " not in line]


async def query_server(server: Named, raw_request: bytes) -> bytes:
    """Return the server's length-prefixed response."""
    async with await trio.open_tcp_stream(*server.address) as upstream:
        await upstream.send_all(len(raw_request).to_bytes(2, "big") + raw_request)
        return bytes(await upstream.receive_some())


async def forward_to_server(server: Named, stream: trio.abc.Stream, raw_request: bytes) -> None:
    await stream.send_all(await query_server(server, raw_request))


def is_modifying_update(raw_request: bytes) -> bool:
    """Return whether the message is an update with more than prerequisites."""
    return raw_request[2] >> 3 & 15 == 5 and raw_request[8:10] != b"\0\0"


def marker_records_for(token: FencingToken) -> list[str]:
    return [f'TXT "{marker.format_marker(token)}"']


@pytest.mark.slow
async def test_a_marker_is_taken_read_and_reset(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"))
    records_before = await read_records(server)
    async with open_provider(server) as provider:
        fence = fence_of(provider)
        assert await fence.read(ZONE) is None
        await fence.take(ZONE, TOKEN)
        assert await read_marker_records(server) == marker_records_for(TOKEN)
        assert await fence.read(ZONE) == TOKEN
        await fence.reset(ZONE)
        await fence.reset(ZONE)
        assert await fence.read(ZONE) is None
    assert await read_records(server) == records_before


@pytest.mark.slow
async def test_marker_already_owned_is_not_rewritten(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    async with open_provider(server, fence_token=TOKEN) as provider:
        serial = server.serial(ZONE)
        await fence_of(provider).take(ZONE, TOKEN)
        assert server.serial(ZONE) == serial


SUCCESSION_CASES = [
    (TOKEN, NEXT_TOKEN, True),
    (TOKEN, TOKEN._replace(epoch=2, term=0), True),
    (TOKEN, TOKEN._replace(nonce="another"), False),
    (NEXT_TOKEN, TOKEN, False),
    (TOKEN._replace(epoch=2, term=0), NEXT_TOKEN, False),
    (TOKEN._replace(term=0), TOKEN._replace(term=0, nonce="next run"), True),
]


@pytest.mark.slow
@pytest.mark.parametrize(("stored_token", "token", "is_newer"), SUCCESSION_CASES)
async def test_marker_is_replaced_only_by_a_newer_token(
    start_named: StartNamed, stored_token: FencingToken, token: FencingToken, is_newer: bool
) -> None:
    server = start_named(NamedZone(ZONE))
    async with open_provider(server, fence_token=stored_token) as provider:
        if is_newer:
            await fence_of(provider).take(ZONE, token)
        else:
            with pytest.raises(FenceLost):
                await fence_of(provider).take(ZONE, token)
        assert await read_marker_records(server) == marker_records_for(
            token if is_newer else stored_token
        )


@pytest.mark.slow
async def test_foreign_owner_is_refused_unless_named_in_takeover(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"))
    async with open_provider(server, fence_token=FOREIGN_TOKEN) as provider:
        fence = fence_of(provider)
        for previous_owner in (None, "others", "tests"):
            with pytest.raises(ProviderRefusal, match=r"'theirs'.*dnslb adopt example\.org"):
                await fence.take(ZONE, TOKEN, Takeover(previous_owner=previous_owner))
        with pytest.raises(ProviderRefusal, match="'theirs'"):
            await write_rrsets(provider, address_rrset(WWW, "192.0.2.2"))
        assert await read_marker_records(server) == marker_records_for(FOREIGN_TOKEN)
        await fence.take(ZONE, TOKEN, Takeover(previous_owner="theirs"))
        assert await read_marker_records(server) == marker_records_for(TOKEN)
        await write_rrsets(provider, address_rrset(WWW, "192.0.2.2"))


@pytest.mark.slow
@pytest.mark.parametrize("stored_token", [None, TOKEN])
async def test_exactly_one_of_many_concurrent_takes_succeeds(
    start_named: StartNamed, stored_token: FencingToken | None
) -> None:
    server = start_named(NamedZone(ZONE))
    tokens = [NEXT_TOKEN._replace(nonce=f"n{i}") for i in range(8)]
    winning_tokens = []

    async def take_marker(token: FencingToken) -> None:
        async with open_provider(server) as provider:
            try:
                await fence_of(provider).take(ZONE, token)
            except FenceLost:
                return
            winning_tokens.append(token)

    if stored_token is not None:
        async with open_provider(server, fence_token=stored_token):
            pass
    async with trio.open_nursery() as nursery:
        for token in tokens:
            nursery.start_soon(take_marker, token)
    assert len(winning_tokens) == 1
    assert await read_marker_records(server) == marker_records_for(winning_tokens[0])


type AsyncAction = Callable[[], Awaitable[None]]


def inject_before_write(fence: Fence, action: AsyncAction, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run ``action`` between the fence's read and its write."""
    assert isinstance(fence, Rfc2136Fence)

    async def skip_fast_path(*_: object) -> None:
        return None

    monkeypatch.setattr(fence, "_take_fast_path", skip_fast_path)
    real_try_update = fence._try_update

    async def delayed_update(zone: str, update: DynamicUpdate) -> bool:
        await action()
        return await real_try_update(zone, update)

    monkeypatch.setattr(fence, "_try_update", delayed_update)


@pytest.mark.slow
async def test_a_marker_that_changes_after_it_was_read_is_not_overwritten(
    start_named: StartNamed, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = start_named(NamedZone(ZONE))
    newest_token = NEXT_TOKEN._replace(term=3)
    async with (
        open_provider(server, fence_token=TOKEN) as rival_provider,
        open_provider(server) as provider,
    ):
        fence, rival_fence = fence_of(provider), fence_of(rival_provider)
        with monkeypatch.context() as patch:
            inject_before_write(fence, partial(rival_fence.take, ZONE, NEXT_TOKEN), patch)
            with pytest.raises(FenceLost, match=r"acquired the ownership marker .* first"):
                await fence.take(ZONE, newest_token)
        inject_before_write(fence, partial(rival_fence.take, ZONE, newest_token), monkeypatch)
        with pytest.raises(ProviderConflict, match="was not removed"):
            await fence.reset(ZONE)
    assert await read_marker_records(server) == marker_records_for(newest_token)


@pytest.mark.slow
@pytest.mark.parametrize("rival_token", [NEXT_TOKEN, NEXT_TOKEN._replace(term=5), FOREIGN_TOKEN])
async def test_marker_changed_between_query_and_update_is_reevaluated(
    nursery: trio.Nursery, start_named: StartNamed, rival_token: FencingToken
) -> None:
    """Another writer takes it between the query and the update, so the new marker is
    evaluated too.
    """
    server, rival_take_count = start_named(NamedZone(ZONE)), 0

    async def forward_after_rival_take(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        nonlocal rival_take_count
        if is_modifying_update(raw_request) and not rival_take_count:
            rival_take_count += 1
            await fence_of(rival_provider).take(
                ZONE, rival_token, Takeover(previous_owner=TOKEN.owner_id)
            )
        await forward_to_server(server, stream, raw_request)

    newest_token = NEXT_TOKEN._replace(term=3)
    async with open_provider(
        server, owner_id=rival_token.owner_id, fence_token=TOKEN
    ) as rival_provider:
        client = ScriptedServer(nursery, forward_after_rival_take).make_client(DNSLB_TSIG_KEY)
        fence = Rfc2136Fence(client, PrimaryZoneReader(client))
        if rival_token == NEXT_TOKEN:
            await fence.take(ZONE, newest_token)
        else:
            with pytest.raises((FenceLost, ProviderRefusal)):
                await fence.take(ZONE, newest_token)
        await client.aclose()
    assert rival_take_count == 1
    assert await read_marker_records(server) == marker_records_for(
        newest_token if rival_token == NEXT_TOKEN else rival_token
    )


@pytest.mark.slow
async def test_a_marker_is_taken_in_two_exchanges(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    server = start_named(NamedZone(ZONE))

    async def forward_request(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        await forward_to_server(server, stream, raw_request)

    peer = ScriptedServer(nursery, forward_request)
    client = peer.make_client(DNSLB_TSIG_KEY)
    for request_count, token in ((2, TOKEN), (4, NEXT_TOKEN)):
        await Rfc2136Fence(client, PrimaryZoneReader(client)).take(ZONE, token)
        assert len(peer.requests) == request_count
        assert await read_marker_records(server) == marker_records_for(token)
    await client.aclose()


TAKEOVER = Takeover(names=(API, WWW))
BOTH_NAMES = frozenset(TAKEOVER.names)


@pytest.mark.slow
async def test_records_are_read_along_with_the_marker(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    """They are used once, only for the requested names, and only while they are recent."""
    server = start_named(
        NamedZone(ZONE, "www A 192.0.2.1\nwww A 192.0.2.2\napi AAAA 2001:db8::1\n")
    )

    async def forward_request(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        await forward_to_server(server, stream, raw_request)

    peer, clock = ScriptedServer(nursery, forward_request), FrozenClock()
    provider = Rfc2136Provider(
        ("ns.test", 53), DNSLB_TSIG_KEY, "tests", clock=clock, connect=peer.connect
    )
    for term, (names, delay_s, is_cached) in enumerate(
        ((BOTH_NAMES, 0, True), (frozenset({WWW}), 0, False), (BOTH_NAMES, 60, False))
    ):
        await fence_of(provider).take(ZONE, NEXT_TOKEN._replace(term=term + 1), TAKEOVER)
        request_count = len(peer.requests)
        clock.mono += delay_s
        first_reading = await provider.read(ZONE, names)
        # A kept reading needs only the permission probe, and once the server's version.
        requests = [r for r in peer.requests[request_count:] if b"\7version\4bind" not in r]
        assert (len(requests) == 1) == is_cached
        request_count = len(peer.requests)
        assert await provider.read(ZONE, names) == first_reading
        assert len(peer.requests) > request_count + 1
        assert first_reading.replica_cache_s == 0
        assert first_reading.rrsets[RRsetKey(WWW, "A")] == address_rrset(
            WWW, "192.0.2.1", "192.0.2.2"
        )
    await provider.aclose()
    assert sum(b"\7version\4bind" in request for request in peer.requests) == 1


@pytest.mark.slow
async def test_take_does_not_prefetch_wildcard_or_child_zone_answers(
    start_named: StartNamed,
) -> None:
    """A wildcard covers one name, and the other is in another zone."""
    server = start_named(NamedZone(ZONE, "* A 192.0.2.7\n"), NamedZone(API, "@ A 192.0.2.8\n"))
    async with open_provider(server) as provider:
        await fence_of(provider).take(ZONE, TOKEN, TAKEOVER)
        assert await fence_of(provider).read(ZONE) == TOKEN
        reading = await provider.read(ZONE, BOTH_NAMES)
    assert not reading.rrsets
    assert reading.hidden == {API}


INVALID_MARKERS = [
    ["v=spf1 -all"],
    [""],
    ["dnslb owner=tests epoch=1"],
    [marker.format_marker(TOKEN), marker.format_marker(NEXT_TOKEN)],
]


@pytest.mark.slow
@pytest.mark.parametrize("marker_texts", INVALID_MARKERS, ids=["foreign", "empty", "cut", "two"])
async def test_invalid_marker_is_not_treated_as_absent(
    start_named: StartNamed, marker_texts: list[str]
) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"))

    def add_invalid_marker(update: dns.update.UpdateMessage) -> None:
        update.add(f"{MARKER_NAME}.", 60, "TXT", *(f'"{text}"' for text in marker_texts))

    await edit_zone(server, add_invalid_marker)
    records_before = await read_records(server)
    async with open_provider(server) as provider:
        fence = fence_of(provider)
        for operation in (
            fence.read(ZONE),
            fence.take(ZONE, TOKEN),
            fence.take(ZONE, TOKEN, Takeover(previous_owner="theirs")),
            write_rrsets(provider, address_rrset(WWW, "192.0.2.2")),
        ):
            with pytest.raises(ProviderRefusal, match=r"dnslb fence reset example\.org"):
                await operation
        assert await read_records(server) == records_before
        await fence.reset(ZONE)
        await fence.take(ZONE, TOKEN)
    assert await read_marker_records(server) == marker_records_for(TOKEN)


@pytest.mark.slow
async def test_cname_or_delegation_at_the_marker_name_is_refused(start_named: StartNamed) -> None:
    server = start_named(
        NamedZone(ZONE, "_dnslb CNAME elsewhere.test.\n"),
        NamedZone("example.net", "_dnslb NS elsewhere.test.\n"),
        NamedZone("example.com", "* CNAME elsewhere.test.\n"),
    )
    async with open_provider(server) as provider:
        fence = fence_of(provider)
        with pytest.raises(ProviderRefusal, match=r"alias of elsewhere\.test.*remove the CNAME"):
            await fence.take(ZONE, TOKEN)
        with pytest.raises(
            ProviderRefusal, match=r"cannot store an ownership marker in example\.net"
        ):
            await fence.take("example.net", TOKEN)
        # The responses come from a wildcard, which is not an obstacle.
        await fence.take("example.com", TOKEN)
        assert await fence.read("example.com") == TOKEN


async def test_policy_without_the_marker_reports_the_missing_grant(start_named: StartNamed) -> None:
    options = 'update-policy { grant "dnslb-key." zonesub A AAAA; };'
    async with open_provider(start_named(NamedZone(ZONE, "", options))) as provider:
        with pytest.raises(
            ProviderRefusal,
            match=r'marker .* add .grant "dnslb-key." name _dnslb.example.org. TXT;',
        ):
            await fence_of(provider).take(ZONE, TOKEN)


@pytest.mark.slow
async def test_marker_in_inline_signed_zone_is_never_read_stale(start_named: StartNamed) -> None:
    options = UPDATE_POLICY + " dnssec-policy default; inline-signing yes;"
    server = start_named(NamedZone(ZONE, "", options))
    async with open_provider(server) as provider:
        for term in range(1, 30):
            token = NEXT_TOKEN._replace(term=term)
            await fence_of(provider).take(ZONE, token)
            assert await fence_of(provider).read(ZONE) == token


@pytest.mark.slow
async def test_lost_response_to_marker_update_has_unknown_outcome(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    """named applies the marker's update, but its response is lost."""
    server = start_named(NamedZone(ZONE))

    async def drop_update_response(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        raw_response = await query_server(server, raw_request)
        if is_modifying_update(raw_request):
            await stream.aclose()
        else:
            await stream.send_all(raw_response)

    client = ScriptedServer(nursery, drop_update_response).make_client(DNSLB_TSIG_KEY)
    with pytest.raises(OutcomeUnknown, match="will be read again"):
        await Rfc2136Fence(client, PrimaryZoneReader(client)).take(ZONE, TOKEN)
    assert await read_marker_records(server) == marker_records_for(TOKEN)


async def test_unreachable_server_is_an_error_not_an_absent_marker(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    async with open_provider(server, fence_token=TOKEN) as provider:
        await trio.to_thread.run_sync(server.stop)
        for operation in (fence_of(provider).read(ZONE), fence_of(provider).take(ZONE, NEXT_TOKEN)):
            with pytest.raises(ProviderTemporary, match="cannot be reached"):
                await operation


def test_empty_or_overlong_owner_id_is_rejected_at_construction() -> None:
    for owner_id in ("", "x" * 200):
        with pytest.raises(InvalidValue):
            Rfc2136Provider(("127.0.0.1", 53), DNSLB_TSIG_KEY, owner_id)
        Rfc2136Provider(("127.0.0.1", 53), DNSLB_TSIG_KEY, owner_id, uses_marker=False)


@pytest.mark.slow
async def test_fence_operations_fail_for_a_zone_the_server_does_not_serve(
    start_named: StartNamed,
) -> None:
    async with open_provider(start_named(NamedZone(ZONE))) as provider:
        for operation in (
            fence_of(provider).read("example.net"),
            fence_of(provider).take("example.net", TOKEN),
            fence_of(provider).reset("example.net"),
        ):
            with pytest.raises(ProviderError, match=r"example\.net"):
                await operation
