"""Finds the conditions of names, and why names and servers failed, in one journal file. No I/O."""

from collections.abc import Iterable
from functools import cache
from itertools import islice
from typing import NamedTuple

import msgspec

from dnslb.api.legacy_text import OTHER_PRIORITY_SUFFIX, PRESUMED_PHRASE, split_failure_reason
from dnslb.errors import InvalidValue
from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    EndpointLine,
    LoadBalancerLine,
    LoadBalancerRemovedLine,
)
from dnslb.journal.health_timeline import name_health
from dnslb.model.grouping import group_pairs
from dnslb.model.votes.availability import endpoint_address
from dnslb.model.votes.conditions import Cause, Reading

CAUSE_SETTLES_S = 60.0
"""An outage takes the cause that is known this long after its start. By then, the other checks have
failed too, and the agents have added their diagnosis.
"""
_ERRORS_MAX = 3
_TEXT_LENGTH_MAX = 200


class NameChange(msgspec.Struct, array_like=True, gc=False):
    """A new condition of a name; ``reading`` is None if it is no longer monitored."""

    wall: float
    lb: str
    reading: Reading | None


class AddressNote(NamedTuple):
    """A new error of an address's checks, or the reason for its drain."""

    wall: float
    address: str
    is_drain: bool
    text: str
    lb: str
    """One of the names to which this applies."""


class ConditionCollector:
    """Collects the names' changes and the addresses' notes in the lines of one file."""

    def __init__(self) -> None:
        self.changes: list[NameChange] = []
        self.notes: list[AddressNote] = []
        self._latest_by_lb: dict[str, NameChange] = {}
        # A line omits unchanged endpoints, so this has those that may explain an outage.
        self._unusual_by_lb: dict[str, dict[str, EndpointLine]] = {}
        self._latest_notes: dict[tuple[str, bool], AddressNote] = {}
        self._address_of = cache(_address_of)

    def add_line(self, line: AnyLine, last_step_wall: float) -> None:
        match line:
            case LoadBalancerLine():
                self._add(line.wall, line.name, self._reading_of(line))
            case LoadBalancerRemovedLine():
                self._remove(line.wall, line.name)
            case CorruptionMarker():
                for name in [*self._latest_by_lb]:
                    self._remove(last_step_wall, name)
            case _:
                pass

    def _add(self, wall: float, name: str, reading: Reading) -> None:
        latest = self._latest_by_lb.get(name)
        if latest is not None and latest.reading is not None:
            if latest.reading == reading:
                return
            if latest.reading[0] == reading[0] != "planned":
                is_settling = wall - latest.wall <= CAUSE_SETTLES_S
                is_recovering = _addresses_in(reading[1]) < _addresses_in(latest.reading[1])
                if is_settling and (reading[0] == "down" or not is_recovering):
                    latest.reading = reading
                return
        self._latest_by_lb[name] = change = NameChange(round(wall, 3), name, reading)
        self.changes.append(change)

    def _remove(self, wall: float, name: str) -> None:
        self._unusual_by_lb.pop(name, None)
        if (latest := self._latest_by_lb.pop(name, None)) is not None:
            self.changes.append(NameChange(max(round(wall, 3), latest.wall), name, None))

    def _reading_of(self, line: LoadBalancerLine) -> Reading:
        unusual = self._update_unusual(line)
        health = name_health(line)
        if health == "planned":
            return health, ((_shorten(line.maintenance or ""), ()),)
        if health == "down":
            cause = self._cause_of(unusual) or ((_shorten(line.sentence), ()),)
            # An error that all addresses share needs no list of them.
            return health, cause if len(cause) > 1 else ((cause[0][0], ()),)
        if health == "up" and unusual and line.maintenance is None:
            failed = [endpoint for endpoint in unusual if self._harms_clients(endpoint, line)]
            if failed:
                return "partly-down", self._cause_of(failed)
        return health, ()

    def _harms_clients(self, endpoint: EndpointLine, line: LoadBalancerLine) -> bool:
        """Return whether a failed address is still in DNS, or leaves IPv4 clients without any."""
        if not _has_failed(endpoint) or (
            endpoint.override and endpoint.override.kind == "force-up"
        ):
            return False
        is_needed = line.ipv4 == "down" and ":" not in self._address_of(endpoint.id)
        return endpoint.published or is_needed

    def _update_unusual(self, line: LoadBalancerLine) -> list[EndpointLine]:
        """Return the name's endpoints that fail or are out of service, and note their reasons."""
        unusual = self._unusual_by_lb.setdefault(line.name, {})
        for endpoint_id in line.gone:
            unusual.pop(endpoint_id, None)
        for endpoint in line.endpoints:
            is_usual = endpoint.state != "down" and endpoint.counts_as in ("living", "unknown")
            if (is_usual and endpoint.override is None) or not self._address_of(endpoint.id):
                unusual.pop(endpoint.id, None)
                continue
            unusual[endpoint.id] = endpoint
            if _has_failed(endpoint):
                self._note(line, endpoint, _error_of(endpoint), is_drain=False)
            if endpoint.override is not None and endpoint.override.kind == "drain":
                self._note(line, endpoint, _shorten(endpoint.override.reason), is_drain=True)
            elif endpoint.counts_as == "drained":
                self._note(line, endpoint, "drained", is_drain=True)
        return [*unusual.values()]

    def _note(
        self, line: LoadBalancerLine, endpoint: EndpointLine, text: str, *, is_drain: bool
    ) -> None:
        address = self._address_of(endpoint.id)
        latest = self._latest_notes.get((address, is_drain))
        if latest is not None:
            # A presumed failure only points to the failed checks of other names.
            is_repeated = text == latest.text or PRESUMED_PHRASE in text
            if is_repeated and line.wall - latest.wall <= CAUSE_SETTLES_S:
                return
        note = AddressNote(round(line.wall, 3), address, is_drain, text, line.name)
        self._latest_notes[address, is_drain] = note
        self.notes.append(note)

    def _cause_of(self, endpoints: Iterable[EndpointLine]) -> Cause:
        """Return the endpoints' errors, starting with that of the latest failure."""
        newest_first = sorted(endpoints, key=lambda endpoint: -endpoint.since_wall)
        addresses_by_error = group_pairs(
            (_explain(endpoint), self._address_of(endpoint.id)) for endpoint in newest_first
        )
        return tuple(
            (error, tuple(sorted(set(addresses))))
            for error, addresses in islice(addresses_by_error.items(), _ERRORS_MAX)
        )


def _address_of(endpoint_id: str) -> str:
    """Return "" for an invalid id, which `HealthChangeCollector` reports as damage."""
    try:
        return endpoint_address(endpoint_id)
    except InvalidValue:
        return ""


def _addresses_in(cause: Cause) -> set[str]:
    return {address for _, addresses in cause for address in addresses}


def _has_failed(endpoint: EndpointLine) -> bool:
    return endpoint.state == "down" and not endpoint.reason.endswith(OTHER_PRIORITY_SUFFIX)


def _explain(endpoint: EndpointLine) -> str:
    """Return why an endpoint does not serve its name."""
    override = endpoint.override
    if override is None or override.kind == "force-up":
        return _error_of(endpoint)
    return _shorten(
        f"{'drained' if override.kind == 'drain' else 'forced down'}: {override.reason}"
    )


def _error_of(endpoint: EndpointLine) -> str:
    error, _ = split_failure_reason(endpoint.reason)
    return _shorten(error or endpoint.reason)


def _shorten(text: str) -> str:
    return text if len(text) <= _TEXT_LENGTH_MAX else f"{text[: _TEXT_LENGTH_MAX - 3]}..."
