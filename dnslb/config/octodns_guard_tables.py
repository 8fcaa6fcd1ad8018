"""The tables ``[octodns]`` and ``[guard]`` of a file."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from dnslb.config.errors import Findings, found
from dnslb.config.table_keys import GUARD_KEYS, OCTODNS_KEYS, read_keys
from dnslb.config.toml import FromFile
from dnslb.config.value_parsing import Secret, is_open_to_all, open_to_all, read_secret
from dnslb.errors import InvalidValue
from dnslb.model.decision_settings import GuardSettings

DEPTH_MAX = 8
OWN_PREFIX = "dnslb-"
Accepted = Literal["rrset", "gap", "zone"]
# How octoDNS itself names environment variables; its classes do not read them.
_OCTODNS_ENV = re.compile(r"env/([A-Za-z_]\w*)(/.*)?")


@dataclass(frozen=True, slots=True)
class OctodnsTable:
    """``settings``: never shown, since any text there may be secret. ``zones`` empty: those that
    the class lists. ``accepted``: the least safe way of writing that the operator accepts."""

    settings: Mapping[str, object] = field(default_factory=dict, repr=False)
    zones: tuple[str, ...] = ()
    accepted: Accepted = "rrset"
    ownership: bool = True


def read_octodns(
    table: object, origin: FromFile, environ: Mapping[str, str], findings: Findings
) -> OctodnsTable:
    """Reads the table ``[octodns]``: arguments for the provider's class, and settings of dnslb.

    Keys that begin with ``dnslb-`` are settings of dnslb: no Python argument can have such a name.
    All others go to the class as they are; texts with ``env:`` and ``file:`` go there as secrets.
    What is wrong is noted, and left out.
    """
    if not isinstance(table, dict):
        findings.error(origin.place(), f"expected a table [octodns], {found(table)}")
        return OctodnsTable()
    own = {key: value for key, value in table.items() if key.startswith(OWN_PREFIX)}
    settings = {
        key: _Settings(origin, environ, findings).convert(value, (key,))
        for key, value in table.items()
        if key not in own
    }
    return OctodnsTable(settings, **read_keys(own, OCTODNS_KEYS, origin, {}, findings))


class _Settings:
    def __init__(self, origin: FromFile, environ: Mapping[str, str], findings: Findings) -> None:
        self._origin = origin
        self._environ = environ
        self._findings = findings

    def convert(self, value: object, path: tuple[str | int, ...]) -> object:
        if len(path) > DEPTH_MAX:
            sentence = f"is nested more than {DEPTH_MAX} levels deep"
            self._findings.error(self._origin.place(*path[:1]), sentence)
            return None
        match value:
            case dict():
                return {key: self.convert(inner, (*path, key)) for key, inner in value.items()}
            case list():
                return [self.convert(inner, (*path, i)) for i, inner in enumerate(value)]
            case str() if value.startswith(("env:", "file:")):
                return self._secret(value, self._origin.place(*path))
            case str() if named := _OCTODNS_ENV.fullmatch(value):
                self._findings.warn(
                    self._origin.place(*path),
                    "is passed to the octoDNS class literally; to read the environment "
                    f'variable, write "env:{named[1]}"',
                )
            case datetime.date() | datetime.time():
                sentence = "expected a string, found a date or time"
                self._findings.error(self._origin.place(*path), sentence)
                return None
        return value

    def _secret(self, text: str, place: str) -> Secret | None:
        try:
            secret = read_secret(text, self._environ)
        except InvalidValue as error:
            self._findings.error(place, str(error))
            return None
        if text.startswith("file:") and is_open_to_all(path := Path(text.removeprefix("file:"))):
            self._findings.warn(place, open_to_all(path))
        return secret


def secrets_within(value: object) -> Iterator[Secret]:
    """Every secret among the settings."""
    match value:
        case Secret():
            yield value
        case dict():
            for inner in value.values():
                yield from secrets_within(inner)
        case list():
            for inner in value:
                yield from secrets_within(inner)


def revealed(value: object) -> Any:
    """The settings in the clear, for the class alone."""
    match value:
        case Secret():
            return value.reveal()
        case dict():
            return {key: revealed(inner) for key, inner in value.items()}
        case list():
            return [revealed(inner) for inner in value]
    return value


def read_guard(table: object, origin: FromFile, findings: Findings) -> GuardSettings:
    """Reads the table ``[guard]``; what is wrong is noted, and has its default."""
    if not isinstance(table, dict):
        findings.error(origin.place(), f"expected a table [guard], {found(table)}")
        return GuardSettings()
    unknown = "unknown [guard] key"
    return GuardSettings(**read_keys(table, GUARD_KEYS, origin, {}, findings, unknown=unknown))
