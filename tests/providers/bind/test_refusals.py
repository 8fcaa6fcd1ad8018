"""Each refusal by a real BIND changes nothing, and becomes an error that names the fix."""

import math
from collections.abc import Awaitable, Callable

import dns.rcode
import pytest
import trio

from dnslb.errors import OutcomeUnknown, ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import Plan, RRset, RRsetChange
from dnslb.providers.bind import connections
from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import (
    PrimaryServer,
    TsigKey,
    query_error,
    transfer_error,
    update_error,
)
from dnslb.providers.bind.provider import Rfc2136Provider
from dnslb.providers.bind.update_messages import DynamicUpdate, address_rdata
from tests.providers.bind.harness import (
    NEXT_TOKEN,
    TOKEN,
    WWW,
    ZONE,
    ShiftedClock,
    address_rrset,
    apply_plan,
    fence_of,
    open_provider,
    read_records,
    write_rrsets,
)
from tests.providers.bind.scripted_server import ScriptedServer, respond_with
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    HOST,
    UPDATE_POLICY,
    Named,
    NamedZone,
    StartNamed,
)

OLD_RRSET, NEW_RRSET = address_rrset(WWW, "192.0.2.1"), address_rrset(WWW, "192.0.2.2")
WWW_RECORD = "www A 192.0.2.1\n"


def make_plan(
    zone: str = ZONE, new_rrset: RRset = NEW_RRSET, old_rrset: RRset | None = OLD_RRSET
) -> Plan:
    """Build a plan without reading the zone."""
    change = RRsetChange(new_rrset.key, old_rrset, new_rrset, "a test", "health")
    return Plan(zone, (change,), TOKEN.term)


async def assert_refused(
    server: Named, operation: Awaitable[object], error_type: type[ProviderError], *fragments: str
) -> None:
    records_before = await read_records(server)
    with pytest.raises(error_type) as exc_info:
        await operation
    message = str(exc_info.value)
    assert [fragment for fragment in fragments if fragment not in message] == [], message
    assert f"{HOST}:{server.port}" in message
    assert not message.endswith("."), "the error is nested in other messages"
    assert "\n" not in message
    assert await read_records(server) == records_before


@pytest.fixture(params=["rehearsed", "hurried"])
def with_and_without_dry_run(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A write that is sent without a trial update fails with the same errors."""
    skips_dry_run = request.param == "hurried"
    monkeypatch.setattr(connections, "ASSUME_ALIVE_S", math.inf if skips_dry_run else 0.0)


@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_update_to_unserved_zone_is_refused_with_server_hint(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    async with open_provider(server) as provider:
        plan = make_plan("example.net", address_rrset("www.example.net", "192.0.2.2"), None)
        operation = apply_plan(provider, plan)
        await assert_refused(
            server, operation, ProviderRefusal, "example.net (NOTAUTH)", "bind-server"
        )


@pytest.mark.slow
async def test_refused_unsigned_update_suggests_a_key_file(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    async with open_provider(server, None, uses_marker=False) as provider:
        await assert_refused(
            server,
            write_rrsets(provider, NEW_RRSET),
            ProviderRefusal,
            "an unsigned update",
            "bind-key-file",
        )


async def test_update_allowed_by_source_address_needs_no_key(start_named: StartNamed) -> None:
    options = f"allow-update {{ {HOST}; key admin-key.; }};"
    async with open_provider(
        start_named(NamedZone(ZONE, WWW_RECORD, options)), None, fence_token=TOKEN
    ) as provider:
        await write_rrsets(provider, NEW_RRSET)
        assert (await provider.read(ZONE, frozenset({WWW}))).rrsets == {NEW_RRSET.key: NEW_RRSET}


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_refusal_by_static_zone_suggests_an_update_policy(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, WWW_RECORD, ""))
    async with open_provider(server) as provider:
        policy_hint = 'update-policy includes \'grant "dnslb-key." zonesub A AAAA;'
        for operation in (apply_plan(provider, make_plan()), fence_of(provider).take(ZONE, TOKEN)):
            await assert_refused(server, operation, ProviderRefusal, policy_hint, "'dnslb-key'")


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_refusal_for_ungranted_name_suggests_the_missing_grant(
    start_named: StartNamed,
) -> None:
    options = UPDATE_POLICY.replace("zonesub A AAAA", f"name api.{ZONE} A AAAA")
    server = start_named(NamedZone(ZONE, WWW_RECORD, options))
    async with open_provider(server, fence_token=TOKEN) as provider:
        await assert_refused(
            server,
            write_rrsets(provider, NEW_RRSET),
            ProviderRefusal,
            f"does not allow the key 'dnslb-key' to update {WWW}",
            "update-policy",
        )
        grant_hint = f"add 'grant \"dnslb-key.\" name {WWW}. A AAAA;' to the update-policy"
        await assert_refused(server, write_rrsets(provider, NEW_RRSET), ProviderRefusal, grant_hint)
        await write_rrsets(provider, address_rrset(f"api.{ZONE}", "192.0.2.1"))


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
@pytest.mark.parametrize("ignores", [False, True])
async def test_invalid_hostname_is_refused_unless_check_names_is_ignored(
    start_named: StartNamed, ignores: bool
) -> None:
    options = UPDATE_POLICY + (" check-names ignore;" if ignores else "")
    server, invalid_rrset = (
        start_named(NamedZone(ZONE, WWW_RECORD, options)),
        address_rrset(f"my_app.{ZONE}", "192.0.2.1"),
    )
    async with open_provider(server, fence_token=TOKEN) as provider:
        if ignores:
            await write_rrsets(provider, invalid_rrset)
            return
        await assert_refused(
            server,
            write_rrsets(provider, invalid_rrset),
            ProviderRefusal,
            "allows the key",
            "'check-names ignore;'",
        )


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_missing_grant_is_not_misattributed_to_an_invalid_hostname(
    start_named: StartNamed,
) -> None:
    invalid_rrset = address_rrset(f"my_app.{ZONE}", "192.0.2.1")
    options = UPDATE_POLICY.replace("zonesub A AAAA", f"name {invalid_rrset.key.name} A AAAA")
    server = start_named(NamedZone(ZONE, "", f"{options} check-names ignore;"))
    async with open_provider(server, fence_token=TOKEN) as provider:
        operation = write_rrsets(provider, invalid_rrset, address_rrset(WWW, "192.0.2.1"))
        await assert_refused(server, operation, ProviderRefusal, f"name {WWW}. A AAAA;")


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_refusal_by_frozen_zone_suggests_rndc_thaw(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    async with open_provider(server, fence_token=TOKEN) as provider:
        server.rndc("freeze", ZONE)
        for operation in (
            write_rrsets(provider, NEW_RRSET),
            fence_of(provider).take(ZONE, NEXT_TOKEN),
        ):
            await assert_refused(server, operation, ProviderRefusal, f"'rndc thaw {ZONE}'")
        server.rndc("thaw", ZONE)
        await write_rrsets(provider, NEW_RRSET)


@pytest.mark.slow
async def test_zone_frozen_after_prepare_suggests_rndc_thaw(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    async with open_provider(server, fence_token=TOKEN) as provider:
        prepared_write = await provider.prepare(make_plan(), TOKEN)
        server.rndc("freeze", ZONE)
        await assert_refused(server, prepared_write.send(), ProviderRefusal, f"'rndc thaw {ZONE}'")
        await prepared_write.aclose()


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_oversized_rrset_is_refused_with_max_records_per_type_hint(
    start_named: StartNamed,
) -> None:
    """It is a refusal, so that the name is quarantined and the others in its zone continue."""
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    oversized_rrset = address_rrset(WWW, *(f"10.0.0.{i}" for i in range(101)))
    async with open_provider(server, fence_token=TOKEN) as provider:
        await assert_refused(
            server,
            write_rrsets(provider, oversized_rrset),
            ProviderRefusal,
            "SERVFAIL",
            "max-records-per-type",
        )
        await write_rrsets(provider, address_rrset(WWW, *oversized_rrset.values[:100]))


@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_notzone_error_reports_that_the_name_is_outside_the_zone(
    start_named: StartNamed,
) -> None:
    """No plan can contain such a name today, but a changed zone cut could cause this error."""
    server = start_named(NamedZone(ZONE))
    client = DnsServerClient(PrimaryServer(*server.address, DNSLB_TSIG_KEY))
    update = DynamicUpdate(ZONE)
    update.replace("www.example.net", "A", 60, [address_rdata("192.0.2.1")])
    async with client.checkout() as checkout:
        rcode = (await checkout.send_update(client.sign(update.to_wire))).rcode
    await client.aclose()
    assert rcode == dns.rcode.NOTZONE
    error = update_error(client.server, ZONE, rcode, uses_marker=True)
    assert "is outside example.org (NOTZONE)" in str(error)


async def wait_zone_served(provider: Rfc2136Provider) -> None:
    """Until a secondary has its zone."""
    for _ in range(1000):
        try:
            if (await provider.read(ZONE, frozenset({WWW}))).rrsets:
                return
        except ProviderTemporary:
            pass
        await trio.sleep(0.01)
    pytest.fail("the secondary never got its zone")


@pytest.mark.slow
@pytest.mark.usefixtures("with_and_without_dry_run")
async def test_update_to_a_secondary_is_refused(start_named: StartNamed) -> None:
    primary = start_named(NamedZone(ZONE, WWW_RECORD))
    options = f"primaries {{ {HOST} port {primary.port} key dnslb-key.; }};"
    server = start_named(NamedZone(ZONE, "", options, kind="secondary"))
    async with open_provider(server) as provider:
        await wait_zone_served(provider)
        for operation in (apply_plan(provider, make_plan()), fence_of(provider).take(ZONE, TOKEN)):
            await assert_refused(server, operation, ProviderRefusal, "not a secondary")


@pytest.mark.slow
async def test_update_through_a_forwarding_secondary_succeeds(start_named: StartNamed) -> None:
    primary = start_named(NamedZone(ZONE, WWW_RECORD))
    options = (
        f"primaries {{ {HOST} port {primary.port} key dnslb-key.; }};"
        " allow-update-forwarding { any; };"
    )
    server = start_named(NamedZone(ZONE, "", options, kind="secondary"))
    async with open_provider(server) as provider, open_provider(primary, fence_token=TOKEN):
        await wait_zone_served(provider)
        await apply_plan(provider, make_plan())
    assert "192.0.2.2" in " ".join(await read_records(primary))


# ----------------------------------------------------------------------------- keys and clocks

type ProviderOperation = Callable[[Rfc2136Provider], Awaitable[object]]
PROVIDER_OPERATIONS: dict[str, ProviderOperation] = {
    "find": lambda provider: provider.find_zone(WWW),
    "read": lambda provider: provider.read(ZONE, frozenset({WWW})),
    "fence": lambda provider: fence_of(provider).take(ZONE, NEXT_TOKEN),
    "write": lambda provider: apply_plan(provider, make_plan()),
}
WRONG_KEY_CASES = [
    (
        TsigKey("nobody", "hmac-sha256", DNSLB_TSIG_KEY.secret),
        "rejected the TSIG key 'nobody' (BADKEY)",
    ),
    (
        TsigKey(DNSLB_TSIG_KEY.name, "hmac-sha512", DNSLB_TSIG_KEY.secret),
        "of that name with algorithm hmac-sha512",
    ),
    (
        TsigKey(DNSLB_TSIG_KEY.name, DNSLB_TSIG_KEY.algorithm, b"wrong"),
        "rejected the TSIG key 'dnslb-key' (BADSIG)",
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("operation", PROVIDER_OPERATIONS.values(), ids=PROVIDER_OPERATIONS)
@pytest.mark.parametrize(("key", "message"), WRONG_KEY_CASES, ids=["name", "algorithm", "secret"])
async def test_wrong_key_is_refused_with_its_cause(
    start_named: StartNamed, key: TsigKey, message: str, operation: ProviderOperation
) -> None:
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    async with open_provider(server, key) as provider:
        await assert_refused(server, operation(provider), ProviderRefusal, message, "same")


@pytest.mark.slow
@pytest.mark.parametrize("operation", PROVIDER_OPERATIONS.values(), ids=PROVIDER_OPERATIONS)
@pytest.mark.parametrize("skew_s", [-400.0, 400.0])
async def test_clock_skew_is_a_temporary_error_that_suggests_ntp(
    start_named: StartNamed, skew_s: float, operation: ProviderOperation
) -> None:
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    async with open_provider(server, clock=ShiftedClock(wall_offset_s=skew_s)) as provider:
        await assert_refused(
            server, operation(provider), ProviderTemporary, "differ by more than 300 s", "NTP"
        )


async def test_clock_jump_after_prepare_fails_only_later_requests(start_named: StartNamed) -> None:
    """A request that was signed before the jump is accepted; later ones are not."""
    server = start_named(NamedZone(ZONE, WWW_RECORD))
    clock = ShiftedClock()
    async with open_provider(server, fence_token=TOKEN, clock=clock) as provider:
        prepared_write = await provider.prepare(make_plan(), TOKEN)
        clock.wall = 9999.0
        await prepared_write.send()
        await prepared_write.aclose()
        with pytest.raises(ProviderTemporary, match="BADTIME"):
            await write_rrsets(provider, OLD_RRSET)


# ---------------------------------------------------------------------------- every rcode there is

SERVER = PrimaryServer("ns.test", 53, DNSLB_TSIG_KEY)


@pytest.mark.parametrize("rcode", [r for r in dns.rcode.Rcode if r != dns.rcode.NOERROR])
def test_error_for_every_rcode_names_the_server_and_zone(rcode: dns.rcode.Rcode) -> None:
    for server in (SERVER, PrimaryServer("2001:db8::1", 5353, None)):
        for error in (
            query_error(server, ZONE, rcode),
            transfer_error(server, ZONE, rcode),
            update_error(server, ZONE, rcode, uses_marker=True),
            update_error(server, ZONE, rcode, uses_marker=False, rehearsed=True),
        ):
            assert isinstance(error, ProviderRefusal | ProviderTemporary)
            assert str(server) in str(error)
            assert ZONE in str(error)


@pytest.mark.parametrize("rcode", [r for r in dns.rcode.Rcode if 0 < r < 16])
async def test_error_rcode_is_never_treated_as_success_or_empty_result(
    mock_time: None, nursery: trio.Nursery, rcode: dns.rcode.Rcode
) -> None:
    peer = ScriptedServer(nursery, respond_with(rcode=rcode))
    server_address = ("ns.test", 53)
    provider = Rfc2136Provider(
        server_address, None, "tests", uses_marker=False, connect=peer.connect
    )
    operations: list[Awaitable[object]] = [
        provider.read(ZONE, frozenset({WWW})),
        apply_plan(provider, make_plan()),
    ]
    if rcode != dns.rcode.REFUSED:  # which also reports that there is no such zone
        operations.append(provider.find_zone(WWW))
    for operation in operations:
        with pytest.raises(ProviderError):
            await operation
    await provider.aclose()


async def test_lost_update_response_has_unknown_outcome(
    mock_time: None, nursery: trio.Nursery
) -> None:
    respond_noerror = respond_with(rcode=dns.rcode.NOERROR)

    async def ignore_real_updates(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, raw_request: bytes
    ) -> None:
        if raw_request[8:10] == b"\0\0":  # no changes: the rehearsal
            await respond_noerror(scripted_server, stream, raw_request)

    peer = ScriptedServer(nursery, ignore_real_updates)
    provider = Rfc2136Provider(
        ("ns.test", 53), None, "tests", uses_marker=False, connect=peer.connect
    )
    with pytest.raises(OutcomeUnknown, match="will be read again"):
        await apply_plan(provider, make_plan())
    assert peer.update_count == 2
    await provider.aclose()
