"""Writes a minimal location database in the MaxMind DB format 2.0, for PowerDNS's GeoIP backend."""

import struct
from ipaddress import IPv4Network
from typing import NamedTuple

_STRING, _DOUBLE, _UINT16, _UINT32, _MAP, _UINT64, _ARRAY = 2, 3, 5, 6, 7, 9, 11
_DATA_SECTION_SEPARATOR = bytes(16)


class Location(NamedTuple):
    continent: str
    country: str
    latitude: float
    longitude: float


def _encode_field(type_code: int, size: int, data: bytes = b"") -> bytes:
    assert size < 29
    return (
        bytes([type_code << 5 | size]) if type_code <= _MAP else bytes([size, type_code - 7])
    ) + data


def _encode_string(text: str) -> bytes:
    return _encode_field(_STRING, len(text), text.encode())


def _encode_number(type_code: int, value: int) -> bytes:
    return _encode_field(type_code, 1, bytes([value]))


def _encode_map(**fields: bytes) -> bytes:
    return _encode_field(
        _MAP, len(fields), b"".join(_encode_string(key) + value for key, value in fields.items())
    )


def _encode_location(location: Location) -> bytes:
    return _encode_map(
        continent=_encode_map(code=_encode_string(location.continent)),
        country=_encode_map(iso_code=_encode_string(location.country)),
        location=_encode_map(
            latitude=_encode_field(_DOUBLE, 8, struct.pack(">d", location.latitude)),
            longitude=_encode_field(_DOUBLE, 8, struct.pack(">d", location.longitude)),
            accuracy_radius=_encode_number(_UINT16, 1),
        ),
    )


def build_database(location_by_network: dict[str, Location]) -> bytes:
    """Return a database that locates these disjoint IPv4 networks, and lists no other address."""
    # Networks and the tree's nodes are identified by their leading bits.
    offsets_by_prefix, data = {}, b""
    for text, location in location_by_network.items():
        network = IPv4Network(text)
        offsets_by_prefix[f"{int(network.network_address):032b}"[: network.prefixlen]] = len(data)
        data += _encode_location(location)
    prefixes = sorted(
        {prefix[:length] for prefix in offsets_by_prefix for length in range(len(prefix))}
    )
    node_count = len(prefixes)
    # A record holds the next node; the node count, for no data; or more, for a data offset.
    index_by_prefix = {prefix: index for index, prefix in enumerate(prefixes)}
    index_by_prefix |= {
        prefix: node_count + len(_DATA_SECTION_SEPARATOR) + offset
        for prefix, offset in offsets_by_prefix.items()
    }
    tree = b"".join(
        index_by_prefix.get(prefix + bit, node_count).to_bytes(3, "big")
        for prefix in prefixes
        for bit in "01"
    )
    metadata = _encode_map(
        node_count=_encode_number(_UINT32, node_count),
        record_size=_encode_number(_UINT16, 24),
        ip_version=_encode_number(_UINT16, 4),
        database_type=_encode_string("tests"),
        languages=_encode_field(_ARRAY, 0),
        binary_format_major_version=_encode_number(_UINT16, 2),
        binary_format_minor_version=_encode_number(_UINT16, 0),
        build_epoch=_encode_number(_UINT64, 1),
        description=_encode_map(),
    )
    return tree + _DATA_SECTION_SEPARATOR + data + b"\xab\xcd\xefMaxMind.com" + metadata
