"""What each provider does about CNAME records beyond the conformance suite."""

from pathlib import Path
from typing import Any

import pytest

from dnslb.errors import ProviderConflict, ProviderRefusal
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.conformance.bind_harness import BindHarness
from tests.conformance.cname import CNAME_KEY, TARGET_A, TARGET_B, cname_rrset, read_cnames
from tests.conformance.octodns_harness import start_octodns_bind_harness
from tests.conformance.powerdns_harness import PowerDnsHarness
from tests.conformance.provider import NEW_NAME, TOKEN, ZONE, apply_plan, plan_for
from tests.conformance.zonefile_harness import ZoneFileHarness
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.hosted.hetzner import Hetzner
from tests.providers.bind.harness import open_provider
from tests.providers.octodns.hosted_harness import Host, service_host
from tests.system.servers.named import CNAME_UPDATE_POLICY, NamedZone, StartNamed, start_named
from tests.system.servers.pdns import start_pdns

__all__ = ["service_host", "start_named"]

ZONE_HEADER = "$TTL 300\n@ SOA ns hostmaster 1 2 3 4 5\n@ NS ns\nns A 192.0.2.53\n"

# ------------------------------------------------------------------------------- dynamic updates


async def test_missing_cname_grant_is_reported_with_the_rule_to_add(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE, f"new CNAME {TARGET_A}\nwww CNAME theirs.example.\n"))
    async with open_provider(server, fence_token=TOKEN) as provider:
        reading = await read_cnames(provider, NEW_NAME)
        assert set(reading.blockers) == {CNAME_KEY}
        rule = f'grant "dnslb-key." name {NEW_NAME}. CNAME;'
        assert rule in reading.blockers[CNAME_KEY].fix
        assert not reading.blockers[CNAME_KEY].is_conflict
        with pytest.raises(ProviderRefusal) as exc_info:
            await apply_plan(provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B)}))
        assert rule in str(exc_info.value)


@pytest.mark.slow
async def test_bind_distinguishes_conflicts_from_wildcards_and_names_below(
    start_named: StartNamed,
) -> None:
    records_text = (
        "* CNAME theirs.example.\nbelow.new A 192.0.2.1\nmail MX 10 ns1\nmail A 192.0.2.2\n"
        f"ssh SSHFP 1 1 {'ab' * 20}\nold DNAME example.net.\nsub NS ns.example.net.\n"
    )
    causes_by_name = {
        f"mail.{ZONE}": "has A and MX records",
        f"ssh.{ZONE}": "has other records",
        f"x.old.{ZONE}": "DNAME record",
        f"sub.{ZONE}": "NS or DNAME record",
    }
    server = start_named(NamedZone(ZONE, records_text, CNAME_UPDATE_POLICY))
    async with open_provider(server, fence_token=TOKEN) as provider:
        # With 16 names or more, the zone is read by a transfer.
        for extra_names in ([], [f"n{i}.{ZONE}" for i in range(16)]):
            reading = await read_cnames(
                provider, NEW_NAME, f"_covered.{ZONE}", *causes_by_name, *extra_names
            )
            assert {key.name for key in reading.blockers} == set(causes_by_name)
            for key, blocker in reading.blockers.items():
                assert blocker.is_conflict
                assert causes_by_name[key.name] in blocker.cause
            assert not [key for key in reading.rrsets if key.rtype == "CNAME"]
        desired_by_key = {
            rrset.key: rrset
            for rrset in (cname_rrset(TARGET_A), cname_rrset(TARGET_A, f"_covered.{ZONE}"))
        }
        await apply_plan(provider, plan_for(reading, desired_by_key))
        assert (await read_cnames(provider, NEW_NAME, f"_covered.{ZONE}")).rrsets == desired_by_key


@pytest.mark.long
class TestOctodnsWithDynamicUpdates:
    @pytest.fixture
    def provider_harness(self, start_named: StartNamed) -> BindHarness:
        return start_octodns_bind_harness(start_named)

    async def test_cname_is_refused_in_favour_of_the_native_provider(
        self, provider_harness: BindHarness
    ) -> None:
        reading = await read_cnames(provider_harness.provider, NEW_NAME)
        assert set(reading.blockers) == {CNAME_KEY}
        assert 'provider = "bind"' in reading.blockers[CNAME_KEY].fix
        with pytest.raises(ProviderConflict, match="deletes the old CNAME before"):
            await apply_plan(
                provider_harness.provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_A)})
            )


# ------------------------------------------------------------------------------------- PowerDNS


@pytest.mark.long
@pytest.mark.parametrize(
    ("rtype", "content", "is_disabled", "cause"),
    [
        ("TXT", '"text"', False, "has TXT records"),
        ("TXT", '"text"', True, None),
        ("CNAME", "old.example", True, "has a disabled CNAME record"),
        ("SRV", "not a service", False, "has a malformed record"),
    ],
)
async def test_powerdns_record_written_to_the_database_beside_a_cname(
    tmp_path: Path, rtype: str, content: str, is_disabled: bool, cause: str | None
) -> None:
    server = start_pdns(tmp_path, "dnsupdate=yes")
    rfc2136_provider = Rfc2136Provider(("127.0.0.1", server.port), None, "tests", uses_marker=False)
    try:
        harness = PowerDnsHarness(server)
        await harness.edit(CNAME_KEY, cname_rrset(TARGET_A))
        row = {
            "name": NEW_NAME,
            "type": rtype,
            "content": content,
            "ttl": 60,
            "disabled": is_disabled,
        }
        server.insert_row("records", ZONE, **row)
        reading = await read_cnames(harness.provider, NEW_NAME)
        if cause is None:
            assert reading.blockers == {}
            await apply_plan(
                harness.provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B)})
            )
        else:
            assert set(reading.blockers) == {CNAME_KEY}
            assert cause in reading.blockers[CNAME_KEY].cause
        if rtype == "TXT":
            assert (await read_cnames(rfc2136_provider, NEW_NAME)).blockers == reading.blockers
    finally:
        await rfc2136_provider.aclose()
        server.stop()


# ----------------------------------------------------------------------------------- zone files


@pytest.mark.parametrize(
    ("old_text", "new_text"),
    [
        ("new  60  IN  CNAME  relative\n", f"new  60  IN  CNAME  {TARGET_B}\n"),
        ("NEW CNAME @\nmail MX 10 ns\n", f"new\t60\tIN\tCNAME\t{TARGET_B}\nmail MX 10 ns\n"),
    ],
)
async def test_zone_file_cname_is_replaced_on_its_own_line(
    tmp_path: Path, old_text: str, new_text: str
) -> None:
    harness = ZoneFileHarness(tmp_path, ZONE_HEADER + old_text)
    reading = await read_cnames(harness.provider, NEW_NAME)
    assert reading.rrsets[CNAME_KEY].values[0].endswith(f"{ZONE}.")
    await apply_plan(harness.provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B)}))
    assert harness.zone_path.read_text() == ZONE_HEADER.replace(" 1 2 ", " 2 2 ") + new_text


@pytest.mark.parametrize(
    ("line", "included_text", "cause"),
    [
        ("$INCLUDE more", 'n1 TXT "text"\n', "has TXT records"),
        ('$GENERATE 1-2 n$ TXT "text"', "", "has TXT records"),
        ("$INCLUDE more", f"n1 CNAME {TARGET_A}\n", "comes from the included file more"),
        (f"$GENERATE 1-2 n$ CNAME {TARGET_A}", "", "comes from $GENERATE"),
    ],
)
async def test_included_or_generated_record_blocks_a_zone_file_cname(
    tmp_path: Path, line: str, included_text: str, cause: str
) -> None:
    (tmp_path / "more").write_text(included_text)
    harness = ZoneFileHarness(tmp_path, f"{ZONE_HEADER}{line}\n")
    blockers_by_key = (await read_cnames(harness.provider, f"n1.{ZONE}", NEW_NAME)).blockers
    assert [(key, cause in blocker.cause) for key, blocker in blockers_by_key.items()] == [
        ((f"n1.{ZONE}", "CNAME"), True)
    ]


async def test_zone_file_accepts_a_cname_at_a_name_with_an_underscore(tmp_path: Path) -> None:
    provider, new_cname = (
        ZoneFileHarness(tmp_path, ZONE_HEADER).provider,
        cname_rrset(TARGET_A, f"_api.{ZONE}"),
    )
    reading = await read_cnames(provider, new_cname.key.name)
    await apply_plan(provider, plan_for(reading, {new_cname.key: new_cname}))
    assert (await read_cnames(provider, new_cname.key.name)).rrsets == {new_cname.key: new_cname}


# -------------------------------------------------------------------------------------- octoDNS


async def test_cloudflare_cname_is_switched_in_place_and_keeps_its_comment(
    service_host: Host[Any],
) -> None:
    harness = service_host(Cloudflare())
    harness.api.add(NEW_NAME, TARGET_A[:-1], type="CNAME", ttl=60, comment="ours")
    old_record_ids = set(harness.api.records_by_id)
    reading = await read_cnames(harness.provider, NEW_NAME)
    await apply_plan(harness.provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B)}))
    assert set(harness.api.records_by_id) == old_record_ids
    assert list(harness.api.fields_at(NEW_NAME, "comment").values()) == [("ours",)]
    assert (await read_cnames(harness.provider, NEW_NAME)).rrsets[CNAME_KEY] == cname_rrset(
        TARGET_B
    )


async def test_cloudflare_cname_stays_proxied(service_host: Host[Any]) -> None:
    harness = service_host(Cloudflare())
    harness.api.add(NEW_NAME, TARGET_A[:-1], type="CNAME", ttl=1, proxied=True)
    reading = await read_cnames(harness.provider, NEW_NAME)
    assert (reading.proxied, reading.blockers) == ({NEW_NAME}, {})
    await apply_plan(harness.provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B)}))
    new_reading = await read_cnames(harness.provider, NEW_NAME)
    assert (new_reading.proxied, new_reading.rrsets[CNAME_KEY].values) == (
        {NEW_NAME},
        (TARGET_B,),
    )


@pytest.mark.slow
async def test_zone_wide_blocker_is_reported_for_the_cname(service_host: Host[Any]) -> None:
    harness = service_host(Hetzner())
    await harness.edit(CNAME_KEY, cname_rrset(TARGET_A))
    harness.restart(apply_disabled=True)
    blockers_by_key = (await read_cnames(harness.provider, NEW_NAME)).blockers
    assert [key for key in blockers_by_key if key.name == NEW_NAME] == [CNAME_KEY]
    assert "apply_disabled" in blockers_by_key[CNAME_KEY].cause
