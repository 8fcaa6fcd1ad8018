"""The messages between the daemon and its octoDNS worker: one JSON object on each line.

A worker gets a `ProviderClass`, and then tasks, one after the other. It gives one `Answer` to each.
A change takes two tasks, `PlanChange` and `Change`. Only a `ProviderClass` contains secrets.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, TypeVar

import msgspec

from dnslb.model.readiness import Blocker
from dnslb.model.records import RRsetKey
from dnslb.providers.octodns.write_behaviour import WriteBehaviour
from dnslb.providers.service_zone import Contents, Edit

LINE_BYTES_MAX = 16 * 1024 * 1024

Kind = Literal["temporary", "refused", "conflict", "unknown"]


@dataclass(frozen=True, slots=True)
class ProviderClass:
    """The class by its dotted name, and its settings. ``accepted``: the most dangerous way of
    writing that a person accepted."""

    name: str
    settings: Mapping[str, Any] = field(repr=False)
    accepted: WriteBehaviour = "rrset"


Attributes = Mapping[str, Any]
"""The fields of one record that DNS does not show, such as its comment, in the API's terms."""


class Metadata(msgspec.Struct, frozen=True):
    """What a service stores with the records of one name, and deletes with them.

    A worker lives for one read or write, so the daemon keeps this for addresses that recover.
    """

    attributes: Mapping[str, Attributes] = {}
    """By address."""
    proxied: bool = False


class ListZones(msgspec.Struct, frozen=True, tag=True):
    """Answered by `Zones`."""


class ReadZone(msgspec.Struct, frozen=True, tag=True):
    """Asks for the records at ``names``. Answered by `Stands`."""

    zone: str
    names: frozenset[str]
    metadata: Mapping[str, Metadata] = {}
    """By name, from earlier readings."""


class PlanChange(msgspec.Struct, frozen=True, tag=True):
    """Asks for the class's own plan of a change to the zone that was read last. Answered by
    `Planned`."""

    edits: tuple[Edit, ...]


class TryEdits(msgspec.Struct, frozen=True, tag=True):
    """Asks which of these edits `PlanChange` would refuse. Answered by `Tried`."""

    edits: tuple[Edit, ...]


class Change(msgspec.Struct, frozen=True, tag=True):
    """Writes what was planned last. Answered by `Changed`."""


Task = ListZones | ReadZone | PlanChange | TryEdits | Change


class Order(msgspec.Struct, frozen=True):
    """``limit_s``: after so many seconds the kernel ends the worker, whatever it is doing."""

    task: Task
    limit_s: int


class Zones(msgspec.Struct, frozen=True, tag=True):
    """Normalised names. Zones that cannot contain a name of ours are left out."""

    zones: frozenset[str]


class Stands(msgspec.Struct, frozen=True, tag=True):
    contents: Contents
    metadata: Mapping[str, Metadata] = {}
    """That of `ReadZone`, brought up to date."""
    calls: int = 0
    """The HTTP requests that the class made for this task."""


class Tried(msgspec.Struct, frozen=True, tag=True):
    blockers: tuple[tuple[RRsetKey, Blocker], ...]
    calls: int = 0
    """The HTTP requests that the class made for this task."""


class Planned(msgspec.Struct, frozen=True, tag=True):
    """The class means to do what was asked for, and nothing else of its plan is left."""


class Changed(msgspec.Struct, frozen=True, tag=True):
    """The class says that it has written."""


class Failed(msgspec.Struct, frozen=True, tag=True):
    """``sentence`` is dnslb's, without its full stop where ``detail`` follows: the words of
    foreign code, to be scrubbed of secrets."""

    kind: Kind
    sentence: str
    detail: str = ""
    retry_after_s: float | None = None


Answer = Zones | Stands | Tried | Planned | Changed | Failed
M = TypeVar("M")


def to_line(message: object) -> bytes:
    return msgspec.json.encode(message) + b"\n"


def from_line(line: bytes, kind: type[M] | Any) -> M:
    """Raises `msgspec.ValidationError` or `msgspec.DecodeError` for any other text."""
    decoded: M = msgspec.json.decode(line, type=kind)
    return decoded
