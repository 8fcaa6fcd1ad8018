"""A zone file that repeats its SOA record, as the output of `dig axfr` does, works as in BIND."""

import subprocess
from pathlib import Path

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.providers.zonefile.edit import apply_plan, serial_of
from dnslb.providers.zonefile.lint import find_zone_errors
from dnslb.providers.zonefile.parser import ZoneText, parse_zone_file
from tests.programs import require_program

ZONE = "example.org"
WWW = RRsetKey(f"www.{ZONE}", "A")
SOA = "example.org.\t300\tIN\tSOA\tns1.example.org. admin.example.org. 7 3600 900 604800 300\n"
HEADER = f"\n; <<>> DiG <<>> axfr\n{SOA}@ 300 NS ns1\nns1 300 A 127.0.0.1\nwww 60 A 192.0.2.1\n"


def parse_zone(text: str) -> ZoneText:
    return parse_zone_file(text, ZONE, "the zone", {WWW.name})


def named_accepts(text: str, directory: Path) -> bool:
    (directory / "zone").write_text(text)
    command = [require_program("named-checkzone"), "-q", ZONE, str(directory / "zone")]
    return subprocess.run(command, check=False).returncode == 0


@pytest.mark.parametrize(
    "copy", [SOA, SOA + SOA, "@ 60 SOA NS1 admin ( 007 ; serial\n 1h 15m 1w 5m )\n"]
)
def test_edit_raises_the_serial_of_every_copy(copy: str, tmp_path: Path) -> None:
    zone = parse_zone(f"{HEADER}{copy};; XFR size: 5 records\n")
    assert named_accepts(zone.text, tmp_path)
    before, after = RRset(WWW, 60, ("192.0.2.1",)), RRset(WWW, 60, ("192.0.2.2",))
    change = RRsetChange(WWW, before, after, "a test", "health")
    text = apply_plan(zone, Plan(ZONE, (change,), 0), "the zone").text
    assert serial_of(parse_zone(text)) == 8
    assert named_accepts(text, tmp_path)
    assert list(find_zone_errors(text, ZONE, "the zone")) == []


@pytest.mark.parametrize(("old", "new"), [(" 7 ", " 8 "), ("admin", "root"), ("900", "901")])
def test_error_names_the_line_of_a_different_soa(old: str, new: str, tmp_path: Path) -> None:
    text = HEADER + SOA.replace(old, new)
    assert not named_accepts(text, tmp_path)
    with pytest.raises(ProviderRefusal, match="line 7: this SOA record differs from the first"):
        parse_zone(text)
