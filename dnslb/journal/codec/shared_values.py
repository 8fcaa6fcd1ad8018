"""Decodes settings and monitor lists, so that their equal parts are one object.

Most names have the same policy and the same endpoints. msgspec would build and validate each copy,
and it is slow to restore the fields that `omitted_defaults` leaves out.
"""

from collections.abc import Callable
from dataclasses import fields, is_dataclass
from functools import cache
from typing import Any, NamedTuple, TypedDict, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Raw


def decode_sharing[T](raw_json: Raw, value_type: type[T]) -> T:
    """Decode a frozen dataclass. Raises `MsgspecError`, `ValueError` or `TypeError`."""
    value: T = _Decoder().decode(raw_json, value_type)
    return value


class _Decoder:
    """Decodes each distinct text of a dataclass once."""

    def __init__(self) -> None:
        self._records: dict[tuple[type, bytes], object] = {}

    def decode(self, raw_json: Raw, record_type: type) -> Any:
        key = record_type, bytes(raw_json)
        if (record := self._records.get(key)) is None:
            record = self._records[key] = record_type(**self._field_values(raw_json, record_type))
        return record

    def _field_values(self, raw_json: Raw, record_type: type) -> dict[str, Any]:
        layout = _layout_of(record_type)
        values: dict[str, Any] = layout.decode_fields(raw_json)
        for name, nested_type in layout.nested_types.items():
            value = values.get(name)
            if isinstance(value, Raw):
                values[name] = self.decode(value, nested_type)
            elif value:
                values[name] = tuple(self.decode(item, nested_type) for item in value)
        return values


class _Layout(NamedTuple):
    """The decoders for the fields of a dataclass."""

    decode_fields: Callable[[Raw], Any]
    """Returns a dict of the stored fields, and leaves the nested dataclasses raw."""
    nested_types: dict[str, type]
    """For each field that holds a dataclass or a tuple of them, that class."""


@cache
def _layout_of(record_type: type) -> _Layout:
    hints = get_type_hints(record_type)
    stored_types: dict[str, Any] = {field.name: hints[field.name] for field in fields(record_type)}
    nested_types: dict[str, Any] = {}
    for name, field_type in stored_types.items():
        is_tuple = get_origin(field_type) is tuple and get_args(field_type)[1:] == (...,)
        item_type = get_args(field_type)[0] if is_tuple else field_type
        if is_dataclass(item_type):
            nested_types[name] = item_type
            stored_types[name] = tuple[Raw, ...] if is_tuple else Raw
    stored_fields = TypedDict("stored_fields", stored_types, total=False)  # type: ignore[misc]
    return _Layout(msgspec.json.Decoder(stored_fields).decode, nested_types)
