"""Parses the ``[octodns]`` table of the configuration file."""

import datetime
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from dnslb.config.syntax.errors import ProblemCollector, describe_value
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.value_parsing import (
    Secret,
    is_world_readable,
    read_secret,
    world_readable_warning,
)
from dnslb.config.tables.table_keys import OCTODNS_KEYS, read_keys
from dnslb.errors import InvalidValue

NESTING_DEPTH_MAX = 8
DNSLB_KEY_PREFIX = "dnslb-"
type WriteMode = Literal["rrset", "gap", "zone"]
# octoDNS's own syntax for environment variables, which its provider classes do not expand.
_OCTODNS_ENV_PATTERN = re.compile(r"env/([A-Za-z_]\w*)(/.*)?")


@dataclass(frozen=True, slots=True)
class OctodnsTable:
    """The parsed ``[octodns]`` table."""

    settings: Mapping[str, object] = field(default_factory=dict, repr=False)
    """The arguments of the provider class.

    They are never displayed, because any of them may be secret.
    """
    zones: tuple[str, ...] = ()
    """The zones to manage. Empty means all zones that the class lists."""
    accepted: WriteMode = "rrset"
    """The least safe write mode that the operator accepts."""
    ownership: bool = True


def read_octodns_table(
    table: object, origin: FromFile, environ: Mapping[str, str], problems: ProblemCollector
) -> OctodnsTable:
    """Parse the ``[octodns]`` table into provider class arguments and dnslb's own settings.

    Keys that start with ``dnslb-`` are dnslb's settings, since no Python argument can have such a
    name. All others are passed to the class, with ``env:`` and ``file:`` strings resolved as
    secrets. Invalid values are recorded as errors and omitted.
    """
    if not isinstance(table, dict):
        problems.error(origin.where(), f"expected a table [octodns], {describe_value(table)}")
        return OctodnsTable()
    dnslb_options = {key: value for key, value in table.items() if key.startswith(DNSLB_KEY_PREFIX)}
    settings = {
        key: _ArgumentConverter(origin, environ, problems).convert(value, (key,))
        for key, value in table.items()
        if key not in dnslb_options
    }
    return OctodnsTable(settings, **read_keys(dnslb_options, OCTODNS_KEYS, origin, {}, problems))


@dataclass(eq=False, repr=False)
class _ArgumentConverter:
    """Converts TOML values to arguments of the provider class, resolving references to secrets."""

    _origin: FromFile
    _environ: Mapping[str, str]
    _problems: ProblemCollector

    def convert(self, value: object, path: tuple[str | int, ...]) -> object:
        if len(path) > NESTING_DEPTH_MAX:
            message = f"is nested more than {NESTING_DEPTH_MAX} levels deep"
            self._problems.error(self._origin.where(*path[:1]), message)
            return None
        match value:
            case dict():
                return {key: self.convert(child, (*path, key)) for key, child in value.items()}
            case list():
                return [self.convert(child, (*path, i)) for i, child in enumerate(value)]
            case str() if value.startswith(("env:", "file:")):
                return self._resolve_secret(value, self._origin.where(*path))
            case str() if env_match := _OCTODNS_ENV_PATTERN.fullmatch(value):
                self._problems.warn(
                    self._origin.where(*path),
                    "is passed to the octoDNS provider literally; to read the environment "
                    f'variable, write "env:{env_match[1]}"',
                )
            case datetime.date() | datetime.time():
                message = "expected a string, found a date or time"
                self._problems.error(self._origin.where(*path), message)
                return None
            case _:
                pass
        return value

    def _resolve_secret(self, text: str, location: str) -> Secret | None:
        try:
            secret = read_secret(text, self._environ)
        except InvalidValue as error:
            self._problems.error(location, str(error))
            return None
        if text.startswith("file:") and is_world_readable(path := Path(text.removeprefix("file:"))):
            self._problems.warn(location, world_readable_warning(path))
        return secret


def secrets_within(value: object) -> Iterator[Secret]:
    """Yield every `Secret` in a nested structure of dicts, lists and tuples."""
    match value:
        case Secret():
            yield value
        case dict():
            for child in value.values():
                yield from secrets_within(child)
        case list() | tuple():
            for child in value:
                yield from secrets_within(child)
        case _:
            pass


def reveal_secrets(value: object) -> Any:
    """Return ``value`` with its secrets in plain text.

    Pass the result only to the provider class.
    """
    match value:
        case Secret():
            return value.reveal()
        case dict():
            return {key: reveal_secrets(child) for key, child in value.items()}
        case list():
            return [reveal_secrets(child) for child in value]
        case _:
            return value
