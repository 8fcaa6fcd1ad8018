"""Holds the raw and the parsed value of each setting while the configuration is loaded."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, cast

from dnslb.config.syntax.errors import FromFlag, Origin, ProblemCollector
from dnslb.config.syntax.flag_types import Flag, ValueReader, flags_of
from dnslb.config.syntax.toml import FromFile, TomlDocument


@dataclass(frozen=True, slots=True)
class RawValue:
    """The unparsed value of a setting (strings, or one TOML value) and where it came from."""

    items: tuple[object, ...]
    origin: Origin


@dataclass(slots=True)
class SettingValues:
    """The parsed value and the origin of each setting, by flag name."""

    origin_by_flag: dict[str, Origin] = field(default_factory=dict)
    invalid: set[str] = field(default_factory=set)
    """Flags with an invalid value.

    They read as their default, so validation must not rely on them.
    """
    document: TomlDocument | None = None
    parsed_values: dict[str, object] = field(default_factory=dict)
    table: FromFile | None = None
    """The provider table that these values belong to, if there are several providers."""

    def for_table(self, table_origin: FromFile, shared_flags: Collection[str]) -> SettingValues:
        """Return a copy with only ``shared_flags``, as the base for a provider ``table_origin``."""
        return SettingValues(
            {name: origin for name, origin in self.origin_by_flag.items() if name in shared_flags},
            self.invalid & set(shared_flags),
            self.document,
            {name: value for name, value in self.parsed_values.items() if name in shared_flags},
            table_origin,
        )

    def __getitem__[T](self, flag: Flag[T]) -> T:
        """Return the value of a flag that has a default or is known to be set."""
        return cast("T", self.get(flag))

    def get[T](self, flag: Flag[T]) -> T | None:
        return cast("T | None", self.parsed_values.get(flag.name, flag.default))

    def build_section[P](self, section: type[P], /, **extra_fields: Any) -> P:
        """Instantiate the configuration class ``section`` from these values.

        ``extra_fields`` supplies its remaining fields and any computed defaults.
        """
        return section(**{flag.field_name: self[flag] for flag in flags_of(section)} | extra_fields)

    def is_given(self, flag: Flag[Any]) -> bool:
        return flag.name in self.origin_by_flag

    def is_valid(self, flag: Flag[Any]) -> bool:
        """Return whether the flag's value can be relied on, meaning that it had no parse error."""
        return flag.name not in self.invalid

    def where(self, flag: Flag[Any], *subpath: str | int) -> str:
        """Return the location to report in an error about ``flag``."""
        origin = self.origin_by_flag.get(flag.name)
        if origin is not None:
            return origin.where(*subpath)
        if self.table is not None and flag.is_per_provider:
            return self.table.where(flag.key)
        return f"--{flag.name}"

    def format(self, flag: Flag[Any], value: str = "") -> str:
        """Return a setting as the operator would write it: as a key if there is a file and no flag
        overrides it, otherwise as a flag.
        """
        origin = self.origin_by_flag.get(flag.name)
        if self.document is not None and flag.key and not isinstance(origin, FromFlag):
            return f'{flag.key} = "{value}"' if value else flag.key
        return f"--{flag.name} {value}".rstrip()


def read_value(
    flag: Flag[Any],
    raw_value: RawValue,
    values: SettingValues,
    environ: Mapping[str, str],
    problems: ProblemCollector,
) -> None:
    """Parse a raw value and store it in ``values``, or record the error and mark the flag as
    broken.
    """
    values.origin_by_flag[flag.name] = raw_value.origin
    reader = ValueReader(flag.kind, raw_value.origin, problems, environ)
    value = reader.read(raw_value.items)
    if reader.has_failed:
        values.invalid.add(flag.name)
    else:
        values.parsed_values[flag.name] = value
