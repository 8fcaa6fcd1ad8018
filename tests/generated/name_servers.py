"""Zones in memory, and name servers for them.

The primary accepts signed updates (RFC 2136) and transfers, and checks its update policy before
the prerequisites, as BIND does.
"""

import hmac
import socket
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path

import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.rrset
import dns.tsig
import dns.update
import dns.zone
from dns.rdatatype import RdataType

from tests.generated.ground_truth import GroundTruth
from tests.generated.network import InMemorySocket
from tests.generated.scenario import (
    FOREIGN_ADDRESS,
    HOSTS_ZONE,
    Provider,
    Scenario,
    host_name,
    record_type,
)

type RRsets = Mapping[tuple[str, str], tuple[int, frozenset[str]]]
"""The TTL and the values in zone file format, by name (without the final dot) and type."""
TSIG_SECRET = "c2VjcmV0IGZvciB0ZXN0cyBvbmx5LCAzMiBieXRlcyE="
TSIG_KEY = dns.tsig.Key("dnslb-key", TSIG_SECRET)
_TSIG_KEY_NAME_WIRE, _TSIG_ALGORITHM_WIRE = TSIG_KEY.name.to_wire(), TSIG_KEY.algorithm.to_wire()
MANAGED_TYPES = ("A", "AAAA", "CNAME")


class Zone:
    """``on_change`` is called with the old and the new records after each change."""

    def __init__(
        self, name: str, servers: Iterable[str] = ("ns1", "ns2"), *, is_private: bool = False
    ) -> None:
        self.name, self.is_private = name, is_private
        self.on_change: Callable[[RRsets, RRsets], None] = lambda old_rrsets, new_rrsets: None
        self.rrsets: RRsets = {
            (name, "SOA"): _soa_rrset(1),
            (name, "NS"): (300, frozenset(f"{server}.{HOSTS_ZONE}." for server in servers)),
        }

    def replace(self, rrsets: RRsets, *, increments_serial: bool = True) -> None:
        old_rrsets = self.rrsets
        if rrsets != old_rrsets:
            if increments_serial:
                (soa,) = old_rrsets[self.name, "SOA"][1]
                rrsets = {**rrsets, (self.name, "SOA"): _soa_rrset(int(soa.split()[2]) + 1)}
            self.rrsets = rrsets
            self.on_change(old_rrsets, rrsets)

    def to_text(self) -> str:
        return "".join(
            f"{name}. {ttl} IN {rtype} {value}\n"
            for (name, rtype), (ttl, values) in self.rrsets.items()
            for value in sorted(values)
        )

    def load(self, text: str) -> None:
        zone = dns.zone.from_text(text, self.name, relativize=False)
        rrsets = {
            (_name_to_text(name), dns.rdatatype.to_text(rdataset.rdtype)): (
                rdataset.ttl,
                frozenset(map(str, rdataset)),
            )
            for name, rdataset in zone.iterate_rdatasets()
        }
        self.replace(rrsets, increments_serial=False)


def initial_zones(
    scenario: Scenario, provider: Provider, servers: Iterable[str] = ("ns1", "ns2")
) -> dict[str, Zone]:
    """Return a provider's zones as they are before dnslb first starts."""
    zones_by_name = {name: Zone(name, servers) for name in provider.zones}
    for zone in zones_by_name.values():
        zone.rrsets[f"mail.{zone.name}", "A"] = (300, frozenset({FOREIGN_ADDRESS}))
    for name in (candidate for candidate in scenario.names if candidate.zone in zones_by_name):
        values = [scenario.value(name, server) for server in name.servers]
        if name.source == "cname":
            values = [f"{values[0]}." if name.existing == "same" else f"{host_name(199)}."]
        elif name.existing == "other":
            values = [*values[:99], FOREIGN_ADDRESS]
        for value in values if name.existing != "none" else ():
            rrsets, key = zones_by_name[name.zone].rrsets, (name.fqdn, record_type(value))
            rrsets[key] = (name.existing_ttl, rrsets.get(key, (0, frozenset()))[1] | {value})
    return zones_by_name


def write_key_file(path: Path) -> None:
    path.write_text(f'key "dnslb-key" {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};\n')
    path.chmod(0o600)


def _soa_rrset(serial: int) -> tuple[int, frozenset[str]]:
    return 300, frozenset({f"ns1.{HOSTS_ZONE}. hostmaster.{HOSTS_ZONE}. {serial} 3600 600 86400 5"})


def _name_to_text(name: dns.name.Name) -> str:
    return name.to_text(omit_final_dot=True).lower()


def values_at(rrsets: RRsets, name: str) -> set[str]:
    """Return the addresses or the CNAME target at a name."""
    value_sets = (rrsets.get((name, rtype), (0, ()))[1] for rtype in MANAGED_TYPES)
    return {value.removesuffix(".") for values in value_sets for value in values}


def with_values(rrsets: RRsets, name: str, values: Iterable[str]) -> RRsets:
    """Return the records with other addresses, or another CNAME target, at a name."""
    ttl = min(ttls_at(rrsets, name), default=60)
    new_rrsets = {key: rrset for key, rrset in rrsets.items() if key[0] != name}
    for value in values:
        key = name, record_type(value)
        text = f"{value}." if key[1] == "CNAME" else value
        new_rrsets[key] = ttl, new_rrsets.get(key, (0, frozenset()))[1] | {text}
    return new_rrsets


def ttls_at(rrsets: RRsets, name: str) -> set[int]:
    return {rrsets[name, rtype][0] for rtype in MANAGED_TYPES if (name, rtype) in rrsets}


def changed_values(
    old_rrsets: RRsets, new_rrsets: RRsets
) -> Iterator[tuple[str, set[str], set[str]]]:
    """Yield each name whose addresses or CNAME target changed, with the old and the new ones."""
    for name in sorted(
        {
            key[0]
            for key in old_rrsets.keys() | new_rrsets
            if old_rrsets.get(key) != new_rrsets.get(key)
        }
    ):
        if (old_values := values_at(old_rrsets, name)) != (
            new_values := values_at(new_rrsets, name)
        ):
            yield name, old_values, new_values


@lru_cache(4096)
def _encode_records(name: str, rtype: str, ttl: int, values: frozenset[str]) -> list[bytes]:
    header = dns.name.from_text(name).to_wire() + struct.pack("!HHI", RdataType[rtype], 1, ttl)
    rdatas = (dns.rdata.from_text("IN", rtype, value).to_wire() for value in sorted(values))
    return [header + len(rdata).to_bytes(2) + rdata for rdata in rdatas]


def _append_tsig(message: bytes, request_tsig: bytes) -> bytes:
    """Append a TSIG record to a response (RFC 8945 4.3); ``request_tsig`` is the request's."""
    mac_offset = len(_TSIG_KEY_NAME_WIRE) + 10 + len(_TSIG_ALGORITHM_WIRE) + 8
    request_mac, timers = (
        request_tsig[mac_offset : mac_offset + 34],
        request_tsig[mac_offset - 8 : mac_offset],
    )
    class_and_ttl, no_error = struct.pack("!HI", 255, 0), bytes(4)
    variables = _TSIG_KEY_NAME_WIRE + class_and_ttl + _TSIG_ALGORITHM_WIRE + timers + no_error
    mac = hmac.digest(TSIG_KEY.secret, request_mac + message + variables, "sha256")
    rdata = _TSIG_ALGORITHM_WIRE + timers + len(mac).to_bytes(2) + mac + message[:2] + no_error
    record = (
        _TSIG_KEY_NAME_WIRE + (250).to_bytes(2) + class_and_ttl + len(rdata).to_bytes(2) + rdata
    )
    return message[:10] + (1).to_bytes(2) + message[12:] + record


class FakeNameServer:
    """Serves queries from ``get_rrsets``, which returns the records of a zone that it serves.

    It assembles responses itself, because dnspython would take a fifth of the whole run's time.
    """

    def __init__(
        self, get_rrsets: Callable[[str], RRsets | None], *, is_resolver: bool = False
    ) -> None:
        self._get_rrsets = get_rrsets
        self._response_flag = int(dns.flags.RA if is_resolver else dns.flags.AA)

    def respond(self, sock: InMemorySocket, buffer: bytearray) -> bytes | None:
        is_tcp = sock.type == socket.SOCK_STREAM
        size = 2 + int.from_bytes(buffer[:2]) if is_tcp else len(buffer)
        if len(buffer) < size:
            return None
        query = bytes(buffer[2 if is_tcp else 0 : size])
        del buffer[:size]
        response = self._respond(sock, query, is_tcp)
        return len(response).to_bytes(2) + response if is_tcp and response else response

    def _respond(self, sock: InMemorySocket, wire: bytes, is_tcp: bool) -> bytes:
        labels, offset = [], 12
        while label_size := wire[offset]:
            labels.append(wire[offset + 1 : offset + 1 + label_size].decode().lower())
            offset += 1 + label_size
        rtype, rdclass = struct.unpack_from("!HH", wire, offset + 1)
        question, additional = wire[12 : offset + 5], wire[offset + 5 :]
        suffixes = (".".join(labels[i:]) for i in range(len(labels)))
        zone = next((suffix for suffix in suffixes if self._get_rrsets(suffix) is not None), None)
        flags, answer_records, authority_records = dns.rcode.REFUSED, [], []
        if zone is not None and rdclass == dns.rdataclass.IN:
            flags, answer_records, authority_records = self._lookup(
                zone, ".".join(labels), RdataType(rtype).name
            )
        if not is_tcp and sum(map(len, answer_records)) > 1000:
            flags, answer_records = int(flags) | int(dns.flags.TC), []
        flags = int(flags) | 0x8000 | wire[2] << 8 & 0x0100  # QR, and the query's RD
        header = wire[:2] + struct.pack(
            "!5H", flags, 1, len(answer_records), len(authority_records), 0
        )
        message = b"".join([header, question, *answer_records, *authority_records])
        tsig_offset = additional.find(_TSIG_KEY_NAME_WIRE)
        return message if tsig_offset < 0 else _append_tsig(message, additional[tsig_offset:])

    def _lookup(self, zone: str, name: str, rtype: str) -> tuple[int, list[bytes], list[bytes]]:
        """Return the flags and response code, the answer section and the authority section."""
        rrsets = self._get_rrsets(zone)
        if rtype in ("AXFR", "IXFR"):
            return dns.rcode.REFUSED, [], []
        keys = [key for key in ((name, rtype), (name, "CNAME")) if key in rrsets][:1]
        if rtype == "ANY":
            keys = [key for key in rrsets if key[0] == name]
        if keys:
            return (
                self._response_flag,
                [record for key in keys for record in _encode_records(*key, *rrsets[key])],
                [],
            )
        name_exists = any(owner == name or owner.endswith(f".{name}") for owner, _ in rrsets)
        rcode = dns.rcode.NOERROR if name_exists else dns.rcode.NXDOMAIN
        return self._response_flag | rcode, [], _encode_records(zone, "SOA", *rrsets[zone, "SOA"])


class PrimaryServer(FakeNameServer):
    """The server that the provider ``bind`` updates, with injected faults."""

    def __init__(
        self, truth: GroundTruth, provider: Provider, zones_by_name: Mapping[str, Zone]
    ) -> None:
        super().__init__(lambda name: zones_by_name[name].rrsets if name in zones_by_name else None)
        self._truth, self._provider = truth, provider
        self._writable_zones_by_name = zones_by_name

    def _respond(self, sock: InMemorySocket, wire: bytes, is_tcp: bool) -> bytes:
        is_update = dns.opcode.from_flags(int.from_bytes(wire[2:4])) == dns.opcode.UPDATE
        fault = self._truth.faults_by_provider[self._provider].request_fault(
            sock.member, "", is_write=is_update
        )
        if fault == "down" and is_tcp:
            sock.deliver(b"")
        if fault in ("down", "hang"):
            return b""
        if not is_update:
            return super()._respond(sock, wire, is_tcp)
        request = dns.message.from_wire(wire, keyring=TSIG_KEY)
        response = dns.message.make_response(request)
        rcode = self._apply_update(sock, request, _name_to_text(request.zone[0].name))
        response.set_rcode(dns.rcode.from_text(rcode))
        return response.to_wire()

    def _lookup(self, zone: str, name: str, rtype: str) -> tuple[int, list[bytes], list[bytes]]:
        if rtype not in ("AXFR", "IXFR") or not self._truth.scenario.transfers:
            return super()._lookup(zone, name, rtype)
        rrsets = self._get_rrsets(zone)
        soa_key = (zone, "SOA")
        keys = [soa_key, *(key for key in rrsets if key != soa_key), soa_key]
        return (
            self._response_flag,
            [record for key in keys for record in _encode_records(*key, *rrsets[key])],
            [],
        )

    def _apply_update(
        self, sock: InMemorySocket, request: dns.update.UpdateMessage, zone: str
    ) -> str:
        """Apply an update completely or not at all, and return the response code."""
        faults, old_rrsets = self._truth.faults_by_provider[self._provider], self._get_rrsets(zone)
        fault = faults.request_fault(sock.member, zone, is_write=True)
        names = {_name_to_text(rrset.name) for rrset in request.update}
        if fault == "deny" or not request.had_tsig or names & faults.refused_names:
            return "REFUSED"
        if prerequisite_error := _unmet_prerequisite(request, old_rrsets):
            return prerequisite_error
        new_rrsets = dict(old_rrsets)
        for change in request.update:
            _apply_change(new_rrsets, change)
        if faults.next_write_fault and any(
            values_at(old_rrsets, name) != values_at(new_rrsets, name) for name in names
        ):
            fault, faults.next_write_fault = faults.next_write_fault, ""
        if fault or any(len(values) > 100 for _, values in new_rrsets.values()):
            return "REFUSED" if fault == "deny" else "SERVFAIL"
        self._writable_zones_by_name[zone].replace(new_rrsets)
        return "NOERROR"


def _unmet_prerequisite(request: dns.update.UpdateMessage, rrsets: RRsets) -> str:
    expected_values_by_key: dict[tuple[str, str], set[str]] = {}
    for prerequisite in request.prerequisite:
        name, rtype = key = (
            _name_to_text(prerequisite.name),
            dns.rdatatype.to_text(prerequisite.rdtype),
        )
        exists = any(owner == name for owner, _ in rrsets) if rtype == "ANY" else key in rrsets
        if prerequisite.deleting is None:
            expected_values_by_key.setdefault(key, set()).update(map(str, prerequisite))
        elif prerequisite.deleting == dns.rdataclass.ANY and not exists:
            return "NXDOMAIN" if rtype == "ANY" else "NXRRSET"
        elif prerequisite.deleting == dns.rdataclass.NONE and exists:
            return "YXDOMAIN" if rtype == "ANY" else "YXRRSET"
    is_met = all(
        rrsets.get(key, (0, None))[1] == values for key, values in expected_values_by_key.items()
    )
    return "" if is_met else "NXRRSET"


def _apply_change(
    rrsets: dict[tuple[str, str], tuple[int, frozenset[str]]], change: dns.rrset.RRset
) -> None:
    key = _name_to_text(change.name), dns.rdatatype.to_text(change.rdtype)
    ttl, values = rrsets.pop(key, (0, frozenset()))
    change_values = frozenset(map(str, change))
    if change.deleting is None:
        ttl, values = change.ttl, change_values if key[1] == "CNAME" else values | change_values
    else:
        values = values - change_values if change.deleting == dns.rdataclass.NONE else frozenset()
    if values:
        rrsets[key] = ttl, values
