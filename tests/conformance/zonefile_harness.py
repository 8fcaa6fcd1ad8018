"""The zone file provider, set up for the conformance suites."""

import re
from pathlib import Path

from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.providers.zonefile.provider import ZoneFileProvider
from tests.conformance.provider import ALIAS_TARGET, API, INNER_ZONE, NEW_NAME, WWW, ZONE
from tests.fake_clock import FakeClock

TEXT = f"""\
; the zone of the examples
$TTL 1h
@\tIN SOA ns1 hostmaster ( 2025010101 ; serial
\t\t\t 3600 900 1w 300 )
\tIN NS ns1
ns1  A 198.51.100.1   ; not ours

www  60 IN A 192.0.2.1 ; first
     60 IN A 192.0.2.2
www  60 IN AAAA 2001:DB8:0:0::1
     IN TXT "one ; two" ; at our name, yet not ours
api  5m A 192.0.2.9
alias CNAME {ALIAS_TARGET}.
ns2 A 198.51.100.2
"""


class ZoneFileHarness:
    def __init__(self, directory: Path, text: str = TEXT) -> None:
        self.zone_path = directory / f"{ZONE}.zone"
        self.zone_path.write_bytes(text.encode())
        inner_zone_text = (
            "@ 60 SOA ns1.example.org. hostmaster.example.org. 1 2 3 4 5\n@ 60 NS ns1\n"
        )
        (directory / f"{INNER_ZONE}.zone").write_text(inner_zone_text)
        # A clock far from the file's: what others write here is never "just now".
        self.provider = ZoneFileProvider(directory, clock=FakeClock(wall_at=0.0))

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        lines = self.zone_path.read_bytes().decode().splitlines(keepends=True)
        owner_names = (key.name.removesuffix(f".{ZONE}"), f"{key.name}.")
        kept_text, owner = "", ""
        for line in lines:
            owner = line.split()[0] if line[:1].strip() else owner
            if owner not in owner_names or key.rtype not in line.partition(";")[0].split():
                kept_text += line
        new_lines = (
            [f"{key.name}. {rrset.ttl} {key.rtype} {v}\n" for v in rrset.values] if rrset else []
        )
        self.zone_path.write_text(kept_text + "".join(new_lines))

    async def set_cname(self, name: str, target: str) -> None:
        with self.zone_path.open("a") as file:
            file.write(f"{name}. 60 CNAME {target}.\n")

    async def break_zone(self) -> None:
        self.zone_path.write_text("; somebody is in the middle of something\n")

    async def foreign(self) -> object:
        managed_pattern = re.compile(rf"(?:{WWW}|{API}|{NEW_NAME}|www|api|new|)\.?\s.*\bA(AAA)?\s")
        text = self.zone_path.read_bytes().decode()
        lines = [line for line in text.splitlines(keepends=True) if not managed_pattern.match(line)]
        return [re.sub(r"\d+ ; serial", "", line) for line in lines]
