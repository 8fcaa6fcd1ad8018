"""An octoDNS provider class for tests, which keeps one zone in a JSON file and injects faults.

It applies its plan RRset by RRset. ``fault`` names its faults or quirks, joined by "+"; a real
class has or could have each of them. It logs its calls in a neighbouring file.
"""

import json
import logging
import os
import signal
import sys
import time
from pathlib import Path
from typing import Any

from octodns.provider.base import BaseProvider
from octodns.record import Record

NAME = "tests.doubles.octodns_shelf.Shelf"
type Zone = dict[str, dict[str, list[Any]]]


class Shelf(BaseProvider):  # type: ignore[misc]
    SUPPORTS_GEO = False
    SUPPORTS_DYNAMIC = True
    SUPPORTS_ROOT_NS = True
    SUPPORTS = frozenset({"A", "AAAA", "ALIAS", "CNAME", "NS", "TXT"})

    def __init__(
        self, name: str, path: str, fault: str = "", token: str = "", **kwargs: Any
    ) -> None:
        self.log = logging.getLogger("shelf")
        self.path = Path(path)
        self.faults = fault.split("+")
        self.kept: Zone | None = None
        self.token = token
        if "no root NS" in self.faults:
            self.SUPPORTS_ROOT_NS = False
        super().__init__(name, **kwargs)
        if "offline" in self.faults:
            raise ConnectionError("no route to shelf.example")

    def note(self, what: str) -> None:
        with self.path.with_suffix(".calls").open("a") as file:
            file.write(f"{what}\n")

    def list_zones(self) -> list[str]:
        self.note("list_zones")
        if "lists nothing" in self.faults:
            return []
        return ["example.org.", "Example.NET", "0/25.2.0.192.in-addr.arpa."]

    def populate(self, zone: Any, target: bool = False, lenient: bool = False) -> bool | None:
        self.note("populate")
        self._go_wrong("populate")
        cached_zone = self.kept if "keeps records" in self.faults else None
        self.kept = cached_zone or read_zone(self.path)
        for name, records_by_rtype in self.kept.items():
            for rtype, (ttl, values) in records_by_rtype.items():
                record_data: dict[str, Any] = {"type": rtype, "ttl": ttl}
                record_data |= values if isinstance(values, dict) else {"values": values}
                if rtype in ("CNAME", "ALIAS"):
                    record_data["value"] = record_data.pop("values")[0]
                zone.add_record(Record.new(zone, name, record_data, lenient=True), lenient=True)
        return None if "says nothing" in self.faults else "has no zone" not in self.faults

    def _include_change(self, change: Any) -> bool:
        if "leaves out" in self.faults:
            return False
        if "keeps ttl" in self.faults and change.new is not None:
            return bool(change.existing is None or change.existing.values != change.new.values)
        return True

    def _process_desired_zone(self, desired: Any) -> Any:
        if "writes others" in self.faults:
            for record in desired.records:
                if record._type == "A" and record.name == "www":
                    truncated_record = record.copy()
                    truncated_record.values = truncated_record.values[:1]
                    desired.add_record(truncated_record, replace=True)
        return super()._process_desired_zone(desired)

    def _apply(self, plan: Any) -> None:
        self.note("apply " + " ".join(sorted(str(c.record.fqdn) for c in plan.changes)))
        self._go_wrong("apply")
        if "writes the whole zone" in self.faults:
            zone: Zone = {}
            for record in plan.desired.records:
                values = getattr(record, "values", None) or [record.value]
                ttl_and_values = [record.ttl, [str(value) for value in values]]
                zone.setdefault(record.name, {})[record._type] = ttl_and_values
            self.path.write_text(json.dumps(zone))
            return
        for change in plan.changes:
            record = change.record
            if change.new is None:
                change_zone(self.path, record.name, record._type, None)
                continue
            ttl = max(record.ttl, 300) if "keeps ttl" in self.faults else record.ttl
            values = [str(value) for value in record.values]
            if "interferes" in self.faults:
                values = ["198.51.100.78"]
            if "forgets" not in self.faults:
                change_zone(self.path, record.name, record._type, [ttl, values])
        if "takes the marker" in self.faults:
            text = "dnslb owner=tests epoch=9 term=9 nonce=other"
            change_zone(self.path, "_dnslb", "TXT", [300, [text]])

    def _go_wrong(self, where: str) -> None:
        for fault in self.faults:
            fault_kind, _, fault_stage = fault.partition(" at ")
            if fault_stage == where:
                self._do(fault_kind)

    def _do(self, what: str) -> None:
        match what:
            case "raises":
                raise RuntimeError(f"no luck with {self.token} today")
            case "exits":
                sys.exit("the class has had enough")
            case "unauthorized":
                raise type("ShelfUnauthorized", (Exception,), {})("wrong token")
            case "crashes":
                print(f"dying with {self.token}", file=sys.stderr, flush=True)
                os._exit(7)
            case "is killed":
                os.kill(os.getpid(), signal.SIGKILL)
            case "hangs":
                # Deaf as well: nothing but the kernel or SIGKILL gets through.
                signal.signal(signal.SIGINT, signal.SIG_IGN)
                time.sleep(3600)
            case "waits":
                while not self.path.with_suffix(".go").exists():
                    time.sleep(0.01)
            case "prints":
                print("to standard output, where answers go")
            case "babbles":
                write_to_all_fds(b'{"type": "Zones", "zones": [1]}\n')
            case "never ends":
                while True:
                    write_to_all_fds(b"x" * 65_536)
            case "shouts":
                print(self.token * 20_000, file=sys.stderr, flush=True)
                os._exit(8)


def write_to_all_fds(data: bytes) -> None:
    """Write to all descriptors, including the worker's channel, which nothing stops a
    class doing.
    """
    for descriptor in range(3, 12):
        try:
            os.write(descriptor, data)
        except OSError:
            continue


def read_zone(path: Path) -> Zone:
    zone: Zone = json.loads(path.read_text())
    return zone


def change_zone(path: Path, name: str, rtype: str, rrset: list[Any] | None) -> None:
    """Change the zone by replacing its file atomically."""
    zone = read_zone(path)
    records_by_rtype = zone.setdefault(name, {})
    records_by_rtype.pop(rtype, None)
    if rrset is not None:
        records_by_rtype[rtype] = rrset
    temp_path = path.with_suffix(f".{os.getpid()}")
    temp_path.write_text(json.dumps(zone))
    temp_path.replace(path)
