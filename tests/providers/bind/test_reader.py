"""Reading from a real BIND in cases where a response does not directly show the zone's content."""

import dns.update
import pytest
import trio

from dnslb.errors import ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.wildcards import Wildcard
from dnslb.providers.bind.connections import PARALLEL_QUERIES_MAX, DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey
from dnslb.providers.bind.provider import TRANSFER_NAMES_MIN, Rfc2136Provider
from dnslb.providers.bind.reader import PrimaryZoneReader
from tests.providers.bind.harness import (
    TOKEN,
    address_rrset,
    edit_zone,
    fence_of,
    make_plan,
    open_provider,
)
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    UPDATE_POLICY,
    Named,
    NamedZone,
    StartNamed,
)

ZONE = "example.org"
WWW, ABSENT_NAME, DELEGATED_NAME = f"www.{ZONE}", f"ghost.{ZONE}", f"a.cut.{ZONE}"
RECORDS = """\
www A 192.0.2.1
* A 192.0.2.66
* AAAA 2001:db8::66
cut NS ns1.elsewhere.test.
*.alias CNAME elsewhere.example.net.
old DNAME new.example.net.
"""


@pytest.mark.slow
async def test_wildcard_is_not_taken_for_records_of_a_name(start_named: StartNamed) -> None:
    provider = make_provider(start_named(NamedZone(ZONE, RECORDS)))
    reading = await provider.read(ZONE, frozenset({WWW, ABSENT_NAME, f"x.alias.{ZONE}"}))
    await provider.aclose()
    assert set(reading.rrsets) == {RRsetKey(WWW, "A")}
    assert dict(reading.cnames) == {}


async def test_looping_wildcard_does_not_fail_the_reading(start_named: StartNamed) -> None:
    records = "www A 192.0.2.1\n*.sub CNAME gone.sub\nmail.sub MX 10 www\n"
    provider = make_provider(start_named(NamedZone(ZONE, records)))
    reading = await provider.read(ZONE, frozenset({WWW, f"mail.sub.{ZONE}"}))
    await provider.aclose()
    assert (set(reading.rrsets), reading.wildcards) == ({RRsetKey(WWW, "A")}, {})


async def test_wildcard_itself_can_be_read(start_named: StartNamed) -> None:
    provider = make_provider(start_named(NamedZone(ZONE, RECORDS)))
    reading = await provider.read(ZONE, frozenset({f"*.{ZONE}"}))
    await provider.aclose()
    assert {key.rtype for key in reading.rrsets} == {"A", "AAAA"}


async def test_name_below_a_dname_is_shown_as_an_alias(start_named: StartNamed) -> None:
    provider = make_provider(start_named(NamedZone(ZONE, RECORDS)))
    reading = await provider.read(ZONE, frozenset({f"a.old.{ZONE}"}))
    await provider.aclose()
    assert dict(reading.cnames) == {f"a.old.{ZONE}": "a.new.example.net"}


async def test_delegated_name_does_not_belong_to_the_zone(start_named: StartNamed) -> None:
    provider = make_provider(start_named(NamedZone(ZONE, RECORDS)))
    with pytest.raises(ProviderRefusal, match=f"cut.{ZONE} is delegated by an NS or DNAME"):
        await provider.find_zone(DELEGATED_NAME)
    await provider.aclose()


DELEGATION_RECORDS = "cut NS ns1.elsewhere.test.\na.cut A 192.0.2.5\n"
SUBZONE_RECORDS = "www.sub A 192.0.2.5\n"


@pytest.mark.slow
@pytest.mark.parametrize("should_scan", [False, True], ids=["asked", "transferred"])
@pytest.mark.parametrize(
    "records",
    [
        DELEGATION_RECORDS,
        DELEGATION_RECORDS.replace("a.cut", "b.cut"),
        SUBZONE_RECORDS + "sub NS x.test.\n",
    ],
)
async def test_name_moved_to_another_zone_does_not_block_other_names(
    start_named: StartNamed, records: str, should_scan: bool
) -> None:
    """BIND would accept an address for such a name, but never serve it."""
    extra_names = tuple(f"n{i}.{ZONE}" for i in range(TRANSFER_NAMES_MIN)) if should_scan else ()
    zones = [NamedZone(ZONE, "www A 192.0.2.1\n" + records)]
    moved_name = DELEGATED_NAME
    if records.startswith(SUBZONE_RECORDS):
        moved_name = f"www.sub.{ZONE}"
        zones.append(NamedZone(f"sub.{ZONE}", "www A 192.0.2.7\n"))
    server = start_named(*zones)
    provider = make_provider(server)
    await fence_of(provider).take(ZONE, TOKEN)
    reading = await provider.read(
        ZONE, frozenset({WWW, moved_name, *extra_names}), scan=should_scan
    )
    assert set(reading.rrsets) == {RRsetKey(WWW, "A")}
    records_before = server.records(ZONE)
    with pytest.raises(ProviderRefusal, match=moved_name.replace(".", r"\.")):
        await provider.prepare(make_plan(reading, address_rrset(moved_name, "192.0.2.8")), TOKEN)
    assert server.records(ZONE) == records_before
    prepared_write = await provider.prepare(
        make_plan(reading, address_rrset(WWW, "192.0.2.8")), TOKEN
    )
    await prepared_write.send()
    await prepared_write.aclose()
    assert (await provider.read(ZONE, frozenset({WWW}))).rrsets[RRsetKey(WWW, "A")].values
    await provider.aclose()


@pytest.mark.slow
async def test_name_is_writable_again_after_its_delegation_is_removed(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE, DELEGATION_RECORDS))
    provider = make_provider(server)
    await fence_of(provider).take(ZONE, TOKEN)
    await provider.read(ZONE, frozenset({DELEGATED_NAME}))
    await edit_zone(server, lambda update: update.delete(f"cut.{ZONE}."))
    reading = await provider.read(ZONE, frozenset({DELEGATED_NAME}))
    prepared_write = await provider.prepare(
        make_plan(reading, address_rrset(DELEGATED_NAME, "192.0.2.8")), TOKEN
    )
    await prepared_write.send()
    await prepared_write.aclose()
    current_by_key = (await provider.read(ZONE, frozenset({DELEGATED_NAME}))).rrsets
    assert current_by_key[RRsetKey(DELEGATED_NAME, "A")].values == ("192.0.2.8",)
    await provider.aclose()


async def test_zone_that_is_gone_is_an_error_and_not_empty(start_named: StartNamed) -> None:
    provider = make_provider(start_named(NamedZone("org", "")))
    for names in ({WWW}, {WWW, f"x.{ZONE}"}):
        with pytest.raises(
            ProviderRefusal, match=f"no longer in {ZONE} .it is now in the zone org"
        ):
            await provider.read(ZONE, frozenset(names))
    await provider.aclose()


async def test_zone_of_an_alias_is_that_of_its_own_name(start_named: StartNamed) -> None:
    server = start_named(
        NamedZone(ZONE, "alias CNAME www.other.test.\n"),
        NamedZone("other.test", "www A 192.0.2.1\n"),
    )
    provider = make_provider(server)
    assert await provider.find_zone(f"alias.{ZONE}") == ZONE
    await provider.aclose()


@pytest.mark.slow
async def test_refused_query_is_an_error_not_a_missing_zone(start_named: StartNamed) -> None:
    options = UPDATE_POLICY + ' allow-query { key "admin-key."; };'
    provider = make_provider(start_named(NamedZone(ZONE, "", options)))
    with pytest.raises(ProviderRefusal, match="'allow-query'"):
        await provider.find_zone(WWW)
    assert await provider.find_zone("www.example.net") is None
    await provider.aclose()


async def test_zone_that_is_not_loaded_is_an_error(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "www A not-an-address\n"))
    provider = make_provider(server)
    for operation in (provider.find_zone(WWW), provider.read(ZONE, frozenset({WWW}))):
        with pytest.raises(ProviderTemporary, match="SERVFAIL"):
            await operation
    await provider.aclose()


@pytest.mark.slow
async def test_frozen_zone_can_still_be_read(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"))
    provider = make_provider(server)
    server.rndc("freeze", ZONE)
    reading = await provider.read(ZONE, frozenset({WWW}))
    await provider.aclose()
    assert set(reading.rrsets) == {RRsetKey(WWW, "A")}


WILDCARD_RECORDS = """\
@ A 192.0.2.66
same A 192.0.2.66
both A 192.0.2.66
*.both A 192.0.2.66
host.ent A 192.0.2.2
old A 192.0.2.66
mail MX 10 www
real.alias CNAME elsewhere.example.net.
*.mx MX 10 www
*.loop CNAME gone.loop
* TXT "not a marker"
"""
WILDCARD_NAMES = frozenset(
    f"{label}.{ZONE}"
    for label in (
        *("www", "same", "both", "ent", "old", "mail", "real.alias", "*", "*.both", "a.old"),
        *("ghost", "a.b.ghost", "*.ghost", "x.both", "x.www", "x.alias", "x.mx", "a.cut"),
    )
) | {ZONE}


@pytest.mark.slow
@pytest.mark.parametrize("refusal_cause", ["frozen", "static", "other key"])
@pytest.mark.parametrize("uses_transfer", [False, True])
async def test_zone_that_refuses_updates_reads_like_one_that_accepts_them(
    start_named: StartNamed, refusal_cause: str, uses_transfer: bool
) -> None:
    options_by_cause = {
        "frozen": UPDATE_POLICY,
        "static": "",
        "other key": "allow-update { 192.0.2.9; };",
    }
    servers = [
        start_named(NamedZone(ZONE, RECORDS + WILDCARD_RECORDS, policy))
        for policy in (UPDATE_POLICY, options_by_cause[refusal_cause])
    ]
    if refusal_cause == "frozen":
        servers[1].rndc("freeze", ZONE)
    assert len(WILDCARD_NAMES) >= TRANSFER_NAMES_MIN
    async with (
        open_provider(servers[0]) as accepting_provider,
        open_provider(servers[1]) as refusing_provider,
    ):
        for names in (
            [WILDCARD_NAMES] if uses_transfer else [frozenset({name}) for name in WILDCARD_NAMES]
        ):
            expected_reading, actual_reading = (
                await accepting_provider.read(ZONE, names),
                await refusing_provider.read(ZONE, names),
            )
            assert (actual_reading.rrsets, actual_reading.cnames) == (
                expected_reading.rrsets,
                expected_reading.cnames,
            )
            assert (actual_reading.wildcards, actual_reading.hidden) == (
                expected_reading.wildcards,
                expected_reading.hidden,
            )
        assert await fence_of(refusing_provider).read(ZONE) is None


@pytest.mark.slow
async def test_wildcard_is_distinguished_from_an_identical_record_in_a_frozen_zone(
    start_named: StartNamed,
) -> None:
    server, identical_name = (
        start_named(NamedZone(ZONE, RECORDS + WILDCARD_RECORDS)),
        f"same.{ZONE}",
    )
    server.rndc("freeze", ZONE)
    async with open_provider(server) as provider:
        reading = await provider.read(ZONE, frozenset({identical_name, ABSENT_NAME}))
    assert set(reading.rrsets) == {RRsetKey(identical_name, "A")}
    assert reading.wildcards == {ABSENT_NAME: Wildcard(f"*.{ZONE}", ("A", "AAAA", "TXT"))}


@pytest.mark.slow
async def test_frozen_zone_still_shows_cname_conflicts(start_named: StartNamed) -> None:
    server, mail_name = start_named(NamedZone(ZONE, RECORDS + WILDCARD_RECORDS)), f"mail.{ZONE}"
    server.rndc("freeze", ZONE)
    names = frozenset({mail_name, ABSENT_NAME, f"real.alias.{ZONE}"})
    keys = frozenset(RRsetKey(name, "CNAME") for name in names)
    async with open_provider(server) as provider:
        reading = await provider.read(ZONE, names, configured=keys)
    assert {key.name for key, blocker in reading.blockers.items() if blocker.is_conflict} == {
        mail_name
    }


@pytest.mark.slow
async def test_name_too_long_to_probe_in_a_frozen_zone_is_an_error(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, RECORDS))
    server.rndc("freeze", ZONE)
    async with open_provider(server) as provider:
        with pytest.raises(ProviderTemporary, match="cannot tell whether"):
            await provider.read(ZONE, frozenset({".".join(["a" * 59] * 4 + [ZONE])}))


@pytest.mark.slow
async def test_inline_signed_zone_is_never_read_stale(start_named: StartNamed) -> None:
    options = UPDATE_POLICY + " dnssec-policy default; inline-signing yes;"
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n", options))
    provider = make_provider(server)
    for host in range(1, 40):
        address = f"192.0.2.{host}"

        def replace_www_address(update: dns.update.UpdateMessage, value: str = address) -> None:
            update.replace(f"{WWW}.", 60, "A", value)

        await trio.to_thread.run_sync(server.change, ZONE, replace_www_address)
        reading = await provider.read(ZONE, frozenset({WWW}))
        assert reading.rrsets[RRsetKey(WWW, "A")].values == (address,)
    await provider.aclose()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "error", "message"),
    [
        (TsigKey("dnslb-key", "hmac-sha256", b"wrong"), ProviderRefusal, "BADSIG"),
        (
            TsigKey("nobody", "hmac-sha256", b"wrong"),
            ProviderRefusal,
            "'nobody' .BADKEY",
        ),
        (TsigKey("dnslb-key", "hmac-sha512", DNSLB_TSIG_KEY.secret), ProviderRefusal, "BADKEY"),
    ],
)
async def test_error_for_wrong_key_names_the_cause(
    start_named: StartNamed, key: TsigKey, error: type[ProviderError], message: str
) -> None:
    provider = Rfc2136Provider(start_named(NamedZone(ZONE)).address, key, "tests")
    for operation in (provider.find_zone(WWW), provider.read(ZONE, frozenset({WWW}))):
        with pytest.raises(error, match=message):
            await operation
    await provider.aclose()


@pytest.mark.slow
async def test_many_names_share_few_connections(start_named: StartNamed) -> None:
    names = [f"n{i}.{ZONE}" for i in range(300)]
    server = start_named(NamedZone(ZONE, "".join(f"{n}. A 192.0.2.1\n" for n in names)))
    client = DnsServerClient(PrimaryServer(*server.address, ADMIN_KEY))
    observed_records = await PrimaryZoneReader(client).read_records(
        ZONE, dict.fromkeys(names, ("A", "AAAA"))
    )
    assert all(
        observed_records.records(name, "A").rdatas == (bytes([192, 0, 2, 1]),) for name in names
    )
    assert 1 <= client.idle_count <= PARALLEL_QUERIES_MAX
    await client.aclose()


def make_provider(server: Named) -> Rfc2136Provider:
    return Rfc2136Provider(server.address, DNSLB_TSIG_KEY, "tests")
