"""The octoDNS provider with YAML zones or a real BIND, set up for the conformance suites."""

import base64
from pathlib import Path
from typing import Any

import yaml

from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.providers.octodns.provider import OctodnsProvider
from tests.conformance.bind_harness import ZONE_RECORDS_TEXT, BindHarness
from tests.conformance.provider import ALIAS_TARGET, API, INNER_ZONE, NEW_NAME, TOKEN, WWW, ZONE
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed

MARKER_TEXT = "dnslb owner=tests epoch=1 term=1 nonce=nonce"
TEXT = f"""\
---
"":
  - {{type: A, value: 198.51.100.1}}
  - {{type: NS, values: [ns1.{ZONE}., ns2.{ZONE}.]}}
_dnslb: {{type: TXT, ttl: 300, value: {MARKER_TEXT}}}
alias: {{type: CNAME, value: {ALIAS_TARGET}.}}
api: {{type: A, ttl: 300, value: 192.0.2.9}}
other:
  - {{type: A, value: 198.51.100.2}}
  - {{type: TXT, value: "one ; two"}}
www:
  - {{type: A, ttl: 60, values: [192.0.2.1, 192.0.2.2]}}
  - {{type: AAAA, ttl: 60, value: "2001:db8::1"}}
  - {{type: TXT, value: "at our name, yet not ours"}}
"""


class YamlHarness:
    def __init__(self, directory: Path) -> None:
        self.zone_file = directory / f"{ZONE}.yaml"
        self.zone_file.write_text(TEXT)
        (directory / f"{INNER_ZONE}.yaml").write_text("www: {type: A, value: 192.0.2.1}\n")
        settings = {
            "directory": str(directory),
            "enforce_order": False,
            "escaped_semicolons": False,
        }
        self.provider = OctodnsProvider(
            "octodns.provider.yaml.YamlProvider",
            settings,
            TOKEN.owner_id,
            accepted_behaviour="zone",
        )

    def _read_zone(self) -> dict[str, list[dict[str, Any]]]:
        zone = yaml.safe_load(self.zone_file.read_text())
        return {name: r if isinstance(r, list) else [r] for name, r in zone.items()}

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        records_by_name, relative_name = (
            self._read_zone(),
            key.name.removesuffix(ZONE).removesuffix("."),
        )
        records = [r for r in records_by_name.get(relative_name, []) if r["type"] != key.rtype]
        if rrset is not None and key.rtype == "CNAME":
            records.append({"type": key.rtype, "ttl": rrset.ttl, "value": rrset.values[0]})
        elif rrset is not None:
            records.append({"type": key.rtype, "ttl": rrset.ttl, "values": list(rrset.values)})
        self.zone_file.write_text(yaml.safe_dump({**records_by_name, relative_name: records}))

    async def set_cname(self, name: str, target: str) -> None:
        record = {"type": "CNAME", "value": f"{target}."}
        relative_name = name.removesuffix(f".{ZONE}")
        self.zone_file.write_text(yaml.safe_dump({**self._read_zone(), relative_name: [record]}))

    def write_marker(self, text: str) -> None:
        records_by_name = {
            **self._read_zone(),
            "_dnslb": [{"type": "TXT", "ttl": 300, "value": text}],
        }
        self.zone_file.write_text(yaml.safe_dump(records_by_name))

    async def break_zone(self) -> None:
        self.zone_file.write_text("www: [somebody is in the middle of something\n")

    async def foreign(self) -> object:
        managed_names = {name.removesuffix(f".{ZONE}") for name in (WWW, API, NEW_NAME)}
        records_by_name = {
            name: [
                record
                for record in records
                if name not in managed_names or record["type"] not in ("A", "AAAA")
            ]
            for name, records in self._read_zone().items()
        }
        return {name: records for name, records in records_by_name.items() if records}


def start_octodns_bind_harness(start_named: StartNamed) -> BindHarness:
    records = f'{ZONE_RECORDS_TEXT}_dnslb 300 TXT "{MARKER_TEXT}"\n'
    server = start_named(NamedZone(ZONE, records), NamedZone(INNER_ZONE))
    host, port = server.address
    settings = {
        "host": host,
        "port": port,
        "key_name": f"{DNSLB_TSIG_KEY.name}.",
        "key_secret": base64.b64encode(DNSLB_TSIG_KEY.secret).decode(),
    }
    provider = OctodnsProvider(
        "octodns_bind.Rfc2136Provider", settings, TOKEN.owner_id, zones=(ZONE, INNER_ZONE)
    )
    return BindHarness(server, provider)
