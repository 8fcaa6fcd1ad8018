"""The messages between the daemon and an octoDNS worker, sent as one JSON object per line.

A worker first receives a `ProviderSpec`, then one task at a time, and returns one `TaskResult` per
task. A write takes two tasks, `PlanEditsTask` and `ApplyPlanTask`. Only `ProviderSpec` contains
secrets.

The tags are explicit because a running daemon may start a worker from an upgraded installation.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec

from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey
from dnslb.providers.common.service_zone import RRsetEdit, ZoneContents
from dnslb.providers.octodns.write_behaviour import WriteBehaviour

LINE_BYTES_MAX = 16 * 1024 * 1024

type FailureKind = Literal["temporary", "refused", "conflict", "unknown"]


@dataclass(frozen=True, slots=True)
class ProviderSpec:
    """The octoDNS provider class that a worker must load: its dotted name and its settings."""

    name: str
    settings: Mapping[str, Any] = field(repr=False)
    accepted: WriteBehaviour = "rrset"
    """The riskiest write behaviour that the operator has accepted."""
    ownership: bool = True
    """Whether the class has to store ownership markers."""


class ZoneHints(msgspec.Struct, frozen=True):
    """Hints that help a worker to choose among several zones of one name."""

    zone_id: str = ""
    """The zone that an earlier read has chosen."""
    owner_id: str = ""
    addresses: Mapping[str, frozenset[str]] = {}
    """The configured addresses or CNAME targets, by managed name."""


class LoadClassTask(msgspec.Struct, frozen=True, tag="LoadClass"):
    """The task to import the class ahead of time. The worker responds with `LoadClassResult`."""


class ListZonesTask(msgspec.Struct, frozen=True, tag="ListZones"):
    """The task to list all zones. The worker responds with `ListZonesResult`."""


class ReadZoneTask(msgspec.Struct, frozen=True, tag="ReadZone"):
    """The task to read the records at ``names``. The worker responds with `ReadZoneResult`."""

    zone: str
    names: frozenset[str]
    hints: ZoneHints = ZoneHints()
    wants_ttl_min: bool = False
    """Whether to look up the zone's own minimum TTL, which may take another API call."""


class PlanEditsTask(msgspec.Struct, frozen=True, tag="PlanChange"):
    """The task to plan ``edits`` to the zone that was read last.

    The worker responds with `PlanEditsResult`.
    """

    edits: tuple[RRsetEdit, ...]


class TryEditsTask(msgspec.Struct, frozen=True, tag="TryEdits"):
    """The task to find the edits that `PlanEditsTask` would refuse.

    The worker responds with `TryEditsResult`.
    """

    edits: tuple[RRsetEdit, ...]


class ApplyPlanTask(msgspec.Struct, frozen=True, tag="Change"):
    """The task to apply the most recent plan. The worker responds with `ApplyPlanResult`."""


type Task = (
    LoadClassTask | ListZonesTask | ReadZoneTask | PlanEditsTask | TryEditsTask | ApplyPlanTask
)


class TaskRequest(msgspec.Struct, frozen=True):
    """A task for the worker, together with its timeout."""

    task: Task
    limit_s: int
    """The seconds after which the kernel kills the worker, whatever it is doing."""


class LoadClassResult(msgspec.Struct, frozen=True, tag="Loaded"):
    """The result of `LoadClassTask`."""


class ListZonesResult(msgspec.Struct, frozen=True, tag="Zones"):
    """The result of `ListZonesTask`: normalized zone names, without those that dnslb
    cannot manage.
    """

    zones: frozenset[str]


class UnreviewedVersion(msgspec.Struct, frozen=True):
    """An installed provider class whose version is not the reviewed one."""

    writer_class: str
    version: str
    risks: str
    """What dnslb may do because the class runs without its adapter; "" if none is lost."""


class ReadZoneResult(msgspec.Struct, frozen=True, tag="Stands"):
    """The result of `ReadZoneTask`: the zone's records."""

    contents: ZoneContents
    calls: int = 0
    """The number of HTTP requests that the provider class made for this task."""
    zone_id: str = ""
    """See `ZoneHints.zone_id`."""
    unreviewed: UnreviewedVersion | None = None
    is_private: bool = False


class TryEditsResult(msgspec.Struct, frozen=True, tag="Tried"):
    """The result of `TryEditsTask`: the RRsets whose edits would be refused, with the reasons."""

    blockers: tuple[tuple[RRsetKey, Blocker], ...]
    calls: int = 0
    """The number of HTTP requests that the provider class made for this task."""


class PlanEditsResult(msgspec.Struct, frozen=True, tag="Planned"):
    """The result of `PlanEditsTask`: the plan contains exactly the requested edits."""


class ApplyPlanResult(msgspec.Struct, frozen=True, tag="Changed"):
    """The result of `ApplyPlanTask`: the provider class applied the plan without reporting an
    error.
    """


class TaskFailure(msgspec.Struct, frozen=True, tag="Failed"):
    """The result of a task that failed."""

    kind: FailureKind
    sentence: str
    """dnslb's own error message, without a final period if ``detail`` follows."""
    detail: str = ""
    """The error text from third-party code, which must be redacted before it is shown."""
    retry_after_s: float | None = None


TaskResult = (
    LoadClassResult
    | ListZonesResult
    | ReadZoneResult
    | TryEditsResult
    | PlanEditsResult
    | ApplyPlanResult
    | TaskFailure
)


def encode_line(message: object) -> bytes:
    return msgspec.json.encode(message) + b"\n"


def decode_line[M](line: bytes, message_type: type[M] | Any) -> M:
    """Decode one protocol line as ``message_type``. Raises `msgspec.DecodeError` if invalid."""
    message: M = msgspec.json.decode(line, type=message_type)
    return message
