"""Writes a minimal location database in the MaxMind DB format 2.0, for PowerDNS's GeoIP backend."""

from __future__ import annotations

from ipaddress import IPv4Network

_STRING, _UINT16, _UINT32, _MAP, _UINT64, _ARRAY = 2, 5, 6, 7, 9, 11
_SEPARATOR = bytes(16)


def _field(kind: int, size: int, data: bytes = b"") -> bytes:
    assert size < 29
    return (bytes([kind << 5 | size]) if kind <= _MAP else bytes([size, kind - 7])) + data


def _string(text: str) -> bytes:
    return _field(_STRING, len(text), text.encode())


def _number(kind: int, value: int) -> bytes:
    return _field(kind, 1, bytes([value]))


def _map(**fields: bytes) -> bytes:
    return _field(_MAP, len(fields), b"".join(_string(key) + one for key, one in fields.items()))


def database(network: IPv4Network, continent: str) -> bytes:
    """Return a database that places ``network`` on ``continent``, and lists no other address."""
    nodes, tree = network.prefixlen, b""
    for depth in range(nodes):
        # A record holds the next node; the node count, for no data; or more, for a data offset.
        records = [nodes, nodes]
        bit = int(network.network_address) >> (31 - depth) & 1
        records[bit] = depth + 1 if depth + 1 < nodes else nodes + len(_SEPARATOR)
        tree += b"".join(record.to_bytes(3, "big") for record in records)
    metadata = _map(
        node_count=_number(_UINT32, nodes),
        record_size=_number(_UINT16, 24),
        ip_version=_number(_UINT16, 4),
        database_type=_string("tests"),
        languages=_field(_ARRAY, 0),
        binary_format_major_version=_number(_UINT16, 2),
        binary_format_minor_version=_number(_UINT16, 0),
        build_epoch=_number(_UINT64, 1),
        description=_map(),
    )
    data = _map(continent=_map(code=_string(continent)))
    return tree + _SEPARATOR + data + b"\xab\xcd\xefMaxMind.com" + metadata
