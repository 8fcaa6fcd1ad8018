"""Encodes settings and monitor lists without the fields that have their default.

Those fields would make up most of a line. msgspec can omit them only from its own structs, but it
restores them when it decodes a dataclass.

A stored line keeps its meaning only while the defaults stay the same. So only scalar defaults are
omitted, which ``tests/compat/schemas`` records and no later release may change.
"""

from dataclasses import MISSING, fields, is_dataclass

import msgspec

from dnslb.model.caches import clearable_cache

_SCALAR_TYPES = frozenset({bool, int, float, str, type(None)})
_ALWAYS_STORED = frozenset({"kind"})
"""A monitor without a kind is from an earlier release; see `missing_kinds`."""


def encode_without_defaults(value: object) -> msgspec.Raw:
    """Return the JSON of a dataclass, without its own defaults or those of nested dataclasses."""
    return _Encoder().encode(value)


class _Encoder:
    """Encodes each object once, although most endpoints are listed in several places."""

    def __init__(self) -> None:
        self._json_by_object_id: dict[int, msgspec.Raw] = {}

    def encode(self, record: object) -> msgspec.Raw:
        if (raw_json := self._json_by_object_id.get(id(record))) is None:
            raw_json = msgspec.Raw(msgspec.json.encode(self._stored_fields(record)))
            self._json_by_object_id[id(record)] = raw_json
        return raw_json

    def _stored_fields(self, record: object) -> dict[str, object]:
        return {
            name: value if type(value) in _SCALAR_TYPES else self._stored_value(value)
            for name, default in _omitted_defaults(type(record))
            # Equality would confuse a count of 1 with a share of 1.0.
            if (value := getattr(record, name)) is not default
        }

    def _stored_value(self, value: object) -> object:
        if type(value) is tuple:
            is_records = value and _omitted_defaults(type(value[0]))
            return list(map(self.encode, value)) if is_records else value
        return self._stored_fields(value) if _omitted_defaults(type(value)) else value


@clearable_cache(64)
def _omitted_defaults(value_type: type) -> tuple[tuple[str, object], ...]:
    """Return each field of a dataclass with the value at which it is omitted, or `MISSING`.

    Other types have no fields.
    """
    defaults: list[tuple[str, object]] = []
    for field in fields(value_type) if is_dataclass(value_type) else ():
        is_omitted = type(field.default) in _SCALAR_TYPES and field.name not in _ALWAYS_STORED
        defaults.append((field.name, field.default if is_omitted else MISSING))
    return tuple(defaults)
