"""The readiness check of zone files: it reports what a write would refuse, and changes nothing."""

import os
from pathlib import Path

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.records import RRsetKey, ZoneReading
from dnslb.providers.zonefile.provider import ZoneFileProvider
from tests.conformance.provider import API, WWW, ZONE, address_rrset, apply_plan, plan_for

# ruff: noqa: ASYNC240 -- a test may block its own loop for a small file

ZONE_HEADER = "$TTL 60\n@ SOA ns1 hostmaster 7 3600 900 1w 300\n@ NS ns.example.net.\n"
WWW_RECORDS = "www A 192.0.2.1\nwww A 192.0.2.2\n"
API_RECORDS = "api A 192.0.2.8\napi A 192.0.2.9\n"
MANAGED_NAMES = frozenset({WWW, API})


async def read_zone(directory: Path, text: str) -> tuple[ZoneFileProvider, ZoneReading]:
    (directory / "hosts").write_text(WWW_RECORDS)
    (directory / f"{ZONE}.zone").write_text(text)
    provider = ZoneFileProvider(directory)
    return provider, await provider.read(ZONE, MANAGED_NAMES)


@pytest.mark.parametrize(
    ("lines", "rtype", "remaining_ip", "cause"),
    [
        ("$INCLUDE hosts\n", "A", "192.0.2.1", "the included file hosts"),
        ("$GENERATE 1-2 www A 192.0.2.$\n", "A", "192.0.2.1", "$GENERATE"),
        (WWW_RECORDS + "www NS ns.example.net.\n", "A", "192.0.2.1", "below the NS record"),
        ('www AAAA 2001:db8::1\n  TXT "x"\n' + WWW_RECORDS, "AAAA", None, "inherits its name"),
    ],
    ids=["include", "generate", "delegated", "inherited owner"],
)
async def test_blocked_name_is_reported_and_the_other_one_fails_over(
    tmp_path: Path, lines: str, rtype: str, remaining_ip: str | None, cause: str
) -> None:
    provider, reading = await read_zone(tmp_path, ZONE_HEADER + API_RECORDS + lines)
    key = RRsetKey(WWW, rtype)
    assert list(reading.blockers) == [key]
    assert cause in reading.blockers[key].cause
    with pytest.raises(ProviderRefusal) as exc_info:
        await apply_plan(
            provider,
            plan_for(reading, {key: address_rrset(WWW, remaining_ip) if remaining_ip else None}),
        )
    assert reading.blockers[key].fix in str(exc_info.value)
    api_rrset = address_rrset(API, "192.0.2.9")
    await apply_plan(provider, plan_for(reading, {api_rrset.key: api_rrset}))
    assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets[api_rrset.key] == api_rrset


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (ZONE_HEADER + WWW_RECORDS + "www NSEC @ A NSEC\n", "has NSEC records"),
        (ZONE_HEADER.replace(" 7 ", " 7d ") + WWW_RECORDS, "not a plain number"),
    ],
    ids=["signed", "serial"],
)
async def test_file_that_cannot_be_changed_blocks_all_names(
    tmp_path: Path, text: str, cause: str
) -> None:
    _, reading = await read_zone(tmp_path, text)
    assert {key.name for key in reading.blockers} == MANAGED_NAMES
    (blocker,) = set(reading.blockers.values())
    assert cause in blocker.cause


async def test_hard_link_is_reported_until_it_is_removed(tmp_path: Path) -> None:
    provider, reading = await read_zone(tmp_path, ZONE_HEADER + WWW_RECORDS)
    assert reading.blockers == {}
    os.link(tmp_path / f"{ZONE}.zone", tmp_path / "second")
    assert "2 hard links" in (await provider.read(ZONE, MANAGED_NAMES)).blockers[WWW, "A"].cause
    (tmp_path / "second").unlink()
    mtime_before = tmp_path.stat().st_mtime_ns
    assert (await provider.read(ZONE, MANAGED_NAMES)).blockers == {}
    assert tmp_path.stat().st_mtime_ns == mtime_before


async def test_full_disk_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    full_disk_stats = os.statvfs_result((4096, 4096, 1000, 0, 0, 100, 50, 50, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda path: full_disk_stats)
    _, reading = await read_zone(tmp_path, ZONE_HEADER + WWW_RECORDS)
    assert "has no space" in reading.blockers[WWW, "A"].cause
