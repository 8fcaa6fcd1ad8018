"""Testing whether a server would accept our updates, without changing anything."""

import dns.message
import dns.opcode
import dns.rcode
import dns.update
import pytest
import trio

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.dns.records import RRsetKey
from dnslb.providers.bind.provider import Rfc2136Provider
from dnslb.providers.common.call_order import CURRENT_TURN, JobRank, Turn
from tests.providers.bind.scripted_server import HOST, PORT, ScriptedServer, encode_response
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed

ZONE = "example.org"
NAMES = [f"n{i}.{ZONE}" for i in range(450)]
GRANT_ALL = 'update-policy { grant "dnslb-key." zonesub A AAAA TXT; };'
GRANT_ALL_BUT_ONE = (
    'update-policy { deny "dnslb-key." name n321.%(zone)s.; '
    'grant "dnslb-key." zonesub A AAAA TXT; };'
)


@pytest.mark.slow
async def test_permission_check_of_hundreds_of_names_changes_nothing(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE, "n7 A 192.0.2.7\n", GRANT_ALL))
    zone_before = server.serial(ZONE), server.records(ZONE)
    provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests")
    message = await provider.rehearse(ZONE, NAMES)
    assert message == (
        "the server allows the key 'dnslb-key' to update the records of 450 names and the "
        "ownership marker"
    )
    assert (server.serial(ZONE), server.records(ZONE)) == zone_before
    await provider.aclose()


@pytest.mark.slow
async def test_failover_interrupts_the_search_for_denied_names_once(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE, "", GRANT_ALL_BUT_ONE))
    provider, turn = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests"), Turn()
    names = frozenset(NAMES[320:324])
    keys = frozenset(RRsetKey(name, "A") for name in names)
    turn.rank = JobRank.FAILOVER
    CURRENT_TURN.set(turn)
    first_read, second_read, third_read = [
        await provider.read(ZONE, names, configured=keys) for _ in range(3)
    ]
    assert not first_read.blockers
    assert [*second_read.blockers] == [*third_read.blockers] == [RRsetKey(NAMES[321], "A")]
    await provider.aclose()


@pytest.mark.slow
async def test_the_one_name_that_is_denied_is_found(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "", GRANT_ALL_BUT_ONE))
    serial_before = server.serial(ZONE)
    provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests")
    with pytest.raises(
        ProviderRefusal, match=r"^the server .* does not allow .* to update n321\.example\.org "
    ):
        await provider.rehearse(ZONE, NAMES)
    assert server.serial(ZONE) == serial_before
    await provider.aclose()


async def test_permission_check_is_a_no_op_even_if_server_ignores_prerequisites(
    nursery: trio.Nursery,
) -> None:
    """A server that ignores prerequisites changes nothing either, and is found out."""

    async def accept_any_request(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        await stream.send_all(encode_response(raw_request))

    peer = ScriptedServer(nursery, accept_any_request)
    provider = Rfc2136Provider((HOST, PORT), None, "tests", connect=peer.connect)
    with pytest.raises(ProviderError, match="not safe to use"):
        await provider.rehearse(ZONE, NAMES[:3])
    assert peer.update_count
    for raw_request in peer.requests:
        update = dns.message.from_wire(raw_request)
        assert isinstance(update, dns.update.UpdateMessage)
        (prerequisite,) = update.prerequisite
        assert (prerequisite.name.to_text(), prerequisite.rdtype, prerequisite.deleting) == (
            f"{ZONE}.",
            6,
            254,
        )
        # Each names one record to be removed; nothing is added, no RRset goes as a whole.
        assert {rrset.deleting for rrset in update.update} == {254}
    await provider.aclose()


@pytest.mark.slow
async def test_reading_reports_what_the_policy_denies(start_named: StartNamed) -> None:
    """The key may write the marker in each zone, so taking it would reveal nothing."""
    marker_policy = 'update-policy { grant "dnslb-key." name _dnslb.%(zone)s. TXT; };'
    records = "".join(f"n{i} A 192.0.2.7\n" for i in range(450))
    server = start_named(
        NamedZone(ZONE, records, GRANT_ALL_BUT_ONE),
        NamedZone("example.net", records, marker_policy),
    )
    zone_before = server.serial(ZONE), server.records(ZONE)
    provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests")
    blockers_by_key = (await provider.read(ZONE, frozenset(NAMES))).blockers
    assert list(blockers_by_key) == [(f"n321.{ZONE}", "A")]
    assert (
        f'grant "dnslb-key." name n321.{ZONE}. A AAAA;' in blockers_by_key[f"n321.{ZONE}", "A"].fix
    )
    assert (server.serial(ZONE), server.records(ZONE)) == zone_before

    names = frozenset(name.replace(ZONE, "example.net") for name in NAMES)
    # The search is limited, since the server logs each refusal.
    assert 10 < len((await provider.read("example.net", names)).blockers) < len(names)

    await trio.to_thread.run_sync(server.rndc, "freeze", ZONE)
    blockers_by_key = (await provider.read(ZONE, frozenset(NAMES))).blockers
    (blocker,) = set(blockers_by_key.values())
    assert (len(blockers_by_key), "rndc thaw" in blocker.cause) == (len(NAMES), True)
    await trio.to_thread.run_sync(server.rndc, "thaw", ZONE)
    assert (await provider.read(ZONE, frozenset(NAMES[:3]))).blockers == {}
    await provider.aclose()


@pytest.mark.slow
async def test_acl_denial_in_the_form_of_an_unknown_key_is_a_blocker(
    start_named: StartNamed, nursery: trio.Nursery
) -> None:
    """Knot 3.2 responds with BADKEY to an update that its ACL denies for one name."""
    server = start_named(NamedZone(ZONE, "n0 A 192.0.2.7\nn1 A 192.0.2.7\n", GRANT_ALL))

    async def deny_one_name(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        message = dns.message.from_wire(raw_request, keyring=False)
        update_section = message.sections[2] if message.opcode() == dns.opcode.UPDATE else []
        if any(rrset.name.labels[0] == b"n1" for rrset in update_section):
            await stream.send_all(
                encode_response(raw_request, DNSLB_TSIG_KEY, tsig_error=dns.rcode.BADKEY)
            )
            return
        async with await trio.open_tcp_stream(*server.address) as upstream:
            await upstream.send_all(len(raw_request).to_bytes(2, "big") + raw_request)
            raw_response = b""
            while len(raw_response) < 2 + int.from_bytes(raw_response[:2], "big"):
                raw_response += await upstream.receive_some()
        await stream.send_all(raw_response)

    provider = Rfc2136Provider(
        (HOST, PORT),
        DNSLB_TSIG_KEY,
        "tests",
        connect=ScriptedServer(nursery, deny_one_name).connect,
    )
    reading = await provider.read(ZONE, frozenset(NAMES[:2]))
    assert list(reading.blockers) == [(NAMES[1], "A")]
    await provider.aclose()
