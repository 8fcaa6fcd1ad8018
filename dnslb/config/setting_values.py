"""What was given for each setting, and the typed value that was made of it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from dnslb.config.errors import Findings, Origin
from dnslb.config.flag_types import Flag, Reader, flags_of
from dnslb.config.toml import Document, FromFile

P = TypeVar("P")
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Given:
    """Raw values as they were written: texts, or one value from TOML."""

    raw: tuple[object, ...]
    origin: Origin


@dataclass(slots=True)
class Values:
    """The typed value of each flag. ``broken``: flags whose value had a mistake. They have their
    default here, so no check may conclude anything from them. ``table``: that of the provider whose
    values these are, where there are several."""

    origins: dict[str, Origin] = field(default_factory=dict)
    broken: set[str] = field(default_factory=set)
    document: Document | None = None
    typed: dict[str, object] = field(default_factory=dict)
    table: FromFile | None = None

    def for_table(self, table: FromFile, shared: Collection[str]) -> Values:
        """Those of the ``shared`` flags; what the table of a provider has is still to be read."""
        return Values(
            {name: origin for name, origin in self.origins.items() if name in shared},
            self.broken & set(shared),
            self.document,
            {name: value for name, value in self.typed.items() if name in shared},
            table,
        )

    def __getitem__(self, flag: Flag[T]) -> T:
        """The value of a flag that has a default, or is known to be given."""
        return cast("T", self.get(flag))

    def get(self, flag: Flag[T]) -> T | None:
        return cast("T | None", self.typed.get(flag.name, flag.default))

    def make(self, part: type[P], **others: Any) -> P:
        """A configuration class with its settings. ``others``: its other fields, and settings
        whose defaults had to be worked out."""
        return part(**{flag.field_name: self[flag] for flag in flags_of(part)} | others)

    def is_given(self, flag: Flag[Any]) -> bool:
        return flag.name in self.origins

    def is_known(self, flag: Flag[Any]) -> bool:
        """Whether the value is the one that the operator gave."""
        return flag.name not in self.broken

    def place(self, flag: Flag[Any], *below: str | int) -> str:
        origin = self.origins.get(flag.name)
        if origin is not None:
            return origin.place(*below)
        if self.table is not None and flag.is_of_provider:
            return self.table.place(flag.key)
        return f"--{flag.name}"


def read_value(
    flag: Flag[Any],
    given: Given,
    values: Values,
    environ: Mapping[str, str],
    findings: Findings,
) -> None:
    values.origins[flag.name] = given.origin
    reader = Reader(flag.kind, given.origin, findings, environ)
    typed = reader.read(given.raw)
    if reader.failed:
        values.broken.add(flag.name)
    else:
        values.typed[flag.name] = typed
