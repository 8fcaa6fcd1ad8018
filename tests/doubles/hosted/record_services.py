"""The record store that most doubles of hosted DNS services share, with the rules of DNS."""

import ipaddress
import re
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import ClassVar

from tests.doubles.hosted.api import (
    API_TOKEN,
    ZONE,
    Call,
    CallRejected,
    FakeHostedApi,
    Reply,
    RRsets,
)

NOT_FOUND_REPLY = Reply(404, {"error": {"code": "NotFound"}, "message": "not found"})
ROUTED_ADDRESS = "198.51.100.7"


def require(is_valid: object, problem: str, status: int = 400) -> None:
    if not is_valid:
        error = {"code": status, "message": problem}
        raise CallRejected(Reply(status, {"error": error, "message": problem}))


@dataclass
class Record:
    id: int
    name: str
    """Relative to the zone."""
    type: str
    value: str
    ttl: int
    is_routed: bool = False
    """Whether the record uses the service's kind of alias or routing policy."""
    is_disabled: bool = False
    weight: int = 0

    @property
    def bare_value(self) -> str:
        """The value without the final dot of a name, or the quotes of a text."""
        return self.value.strip('"') if self.type == "TXT" else self.value.removesuffix(".")


@dataclass
class RecordService(FakeHostedApi):
    provider_name: ClassVar[str]
    """The name of lexicon's provider, if tests use that."""
    host: ClassVar[str]
    login_host: ClassVar[str] = ""
    apex_label: ClassVar[str] = ""
    """The only name under which the service lists and accepts records at the apex."""
    credential: ClassVar[tuple[str, str]] = ("Authorization", f"Bearer {API_TOKEN}")
    """The header that authenticates a call, and its value."""
    invalid_status: ClassVar[int] = 400
    """The HTTP status for an invalid record."""
    records: list[Record] = field(default_factory=list)
    last_id: int = 0

    @abstractmethod
    def route(self, call: Call) -> Reply:
        """Serve an authorized call."""

    def handle(self, call: Call) -> Reply:
        header, value = self.credential
        headers = {name.lower(): text for name, text in call.headers.items()}
        require(headers.get(header.lower()) == value, "invalid token", 401)
        require(call.method == "GET" or not self.is_read_only, "the token is read-only", 403)
        return self.route(call)

    # ------------------------------------------------------------------------------ for tests

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        self.replace_rrset(self.label_of(name), rtype, ttl, values)

    def add_routed(self, name: str) -> None:
        self.add_record(self.label_of(name), "A", ROUTED_ADDRESS, 300).is_routed = True

    def add_disabled(self, name: str, address: str) -> None:
        self.add_record(self.label_of(name), "A", address, 300).is_disabled = True

    def disabled_values(self) -> list[str]:
        return [record.value for record in self.records if record.is_disabled]

    def rrsets(self) -> RRsets:
        """Return the records that the name servers serve."""
        rrsets_by_key: RRsets = {}
        for record in self.records:
            if not record.is_disabled:
                key = (self.name_of(record), record.type)
                value = f'"{record.bare_value}"' if record.type == "TXT" else record.value
                rrsets_by_key.setdefault(key, (record.ttl, []))[1].append(value)
        return rrsets_by_key

    # ---------------------------------------------------------------------------- for the APIs

    def label_of(self, name: str) -> str:
        name = name.removesuffix(".")
        require(f".{name}".endswith(f".{ZONE}"), "the name is outside the zone")
        return self.apex_label if name == ZONE else name.removesuffix(f".{ZONE}")

    def name_of(self, record: Record) -> str:
        return ZONE if record.name == self.apex_label else f"{record.name}.{ZONE}"

    def records_at(self, label: str, rtype: str) -> list[Record]:
        return [record for record in self.records if (record.name, record.type) == (label, rtype)]

    def grouped_records(self) -> list[list[Record]]:
        """Return the records of each RRset."""
        groups: dict[tuple[str, str], list[Record]] = {}
        for record in self.records:
            groups.setdefault((record.name, record.type), []).append(record)
        return list(groups.values())

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Undo all additions and removals if one is rejected."""
        old_records = list(self.records)
        try:
            yield
        except CallRejected:
            self.records = old_records
            raise

    def replace_rrset(self, label: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        with self.transaction():
            self.records = [r for r in self.records if (r.name, r.type) != (label, rtype)]
            for value in values:
                self.add_record(label, rtype, value, ttl)

    def add_record(self, name: str, rtype: str, value: str, ttl: int) -> Record:
        record = Record(self.last_id + 1, name, rtype, value, ttl)
        self._validate(record)
        self.last_id += 1
        self.records.append(record)
        return record

    def edit_record(self, record_id: str, value: str, ttl: int) -> Record:
        record = self.record_by_id(record_id)
        self._validate(Record(record.id, record.name, record.type, value, ttl))
        record.value = value
        record.ttl = ttl
        return record

    def remove_record(self, record_id: str) -> None:
        self.records.remove(self.record_by_id(record_id))

    def record_by_id(self, record_id: str) -> Record:
        for record in self.records:
            if str(record.id) == record_id:
                return record
        raise CallRejected(NOT_FOUND_REPLY)

    def _validate(self, record: Record) -> None:
        name = record.name
        status = self.invalid_status
        is_label = re.fullmatch(r"(\*|[\w-]+)(\.[\w-]+)*", name)
        require(name == self.apex_label or is_label, "invalid name", status)
        require(not name.endswith(ZONE), "the name must be relative", status)
        require(record.ttl >= self.ttl_min, f"the TTL must be at least {self.ttl_min}", status)
        if record.type in ("A", "AAAA"):
            is_ipv4 = ipaddress.ip_address(record.value).version == 4
            require(is_ipv4 == (record.type == "A"), "wrong family", status)
        for other in self.records:
            if other.name == name and other.id != record.id:
                is_equal = (other.type, other.bare_value) == (record.type, record.bare_value)
                require(not is_equal, "duplicate", status)
                require("CNAME" not in (other.type, record.type), "conflicts with a CNAME", status)
