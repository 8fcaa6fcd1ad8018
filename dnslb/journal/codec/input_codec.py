"""Encodes the controller's input events as journal lines, and decodes them again.

The encoding is incremental: both directions remember earlier lines, so that unchanged data is not
repeated. A provider's private data (``basis``) is omitted, because no decision depends on it.
"""

import hashlib
import logging
import math
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields, replace
from itertools import count
from typing import Any
from weakref import WeakValueDictionary

import msgspec
from msgspec import structs

from dnslb.decide.events_and_actions import (
    CommandReceived,
    CommitFailed,
    Committed,
    DeadlineReached as WokeEvent,
    EndpointsDiscovered,
    Event,
    LeaderChanged,
    LeaseChanged,
    LoopStalled,
    MarkerClaimEnded,
    MarkerRead,
    MemberConfigsCompared,
    PublicationChecked,
    RateLimitWaitsChanged,
    ReportArrived,
    SettingsChanged,
    StateLoaded,
    UncheckedNamesChanged,
    WriteEnded,
    ZoneLookupEnded,
    ZoneRead,
    ZoneResult,
    ZoneResultBatch,
    ZonesPossiblyChanged,
)
from dnslb.election.migration.pseudo_sources import unpack_sources
from dnslb.election.state_codec import DECODING_ERRORS
from dnslb.errors import StoreError
from dnslb.journal.codec.line_format import (
    AnyLine,
    EventBatchLine,
    GenericEventLine,
    JournalLine,
    MonitorListLine,
    ReportLine,
    SettingsLine,
    StoredStateLine,
    UnreadableLine,
    WakeupLine,
)
from dnslb.journal.codec.missing_kinds import with_check_kinds
from dnslb.journal.codec.omitted_defaults import encode_without_defaults
from dnslb.journal.codec.redaction import redact_discovered, redact_monitors, redact_settings
from dnslb.journal.codec.shared_values import decode_sharing
from dnslb.journal.codec.state_lines import StateLineDecoder, StateLineEncoder
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import (
    ConfirmedRRset,
    ExpectedRRset,
    Failure,
    Plan,
    ReadOutcome,
    RecordAttributes,
    RRset,
    RRsetKey,
    ServerLag,
    VerificationReport,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.grouping import group_by
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.sources.receiver.reason_text import decode_reason

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.journal.inputs")

_VOTES_TO_LETTERS = bytes.maketrans(bytes((UNKNOWN, UP, DOWN)), b"?ud")
_LETTERS_TO_VOTES = bytes.maketrans(b"?ud", bytes((UNKNOWN, UP, DOWN)))
_NONZERO_BYTE_RE = re.compile(rb"[^\0]")
_CHANGED_VOTES_SHARE_MAX = 0.1

type RRsetRows = list[tuple[str, str, int, tuple[str, ...]]]


class _StoredZoneRead(msgspec.Struct, omit_defaults=True):
    """The stored form of a zone read's result."""

    zone: str
    names: list[str] = []
    rrsets: RRsetRows = []
    cnames: dict[str, str] = {}
    hidden: list[str] = []
    shows_marker: bool = False
    marker: FencingToken | None = None
    serial_fell: bool = False
    failure: Failure | None = None
    blockers: list[tuple[Blocker, list[RRsetKey]]] = []
    proxied: list[str] = []
    wildcards: dict[str, Wildcard] = {}
    calls: int = 1
    needs_test_write: bool = False
    is_proxy_paused: bool = False
    attributes: list[tuple[RRsetKey, RecordAttributes]] = []
    ttl_min: int = 0
    replica_cache_s: int = 0


class _StoredWriteResult(msgspec.Struct, omit_defaults=True):
    """The stored form of a write's result."""

    zone: str
    plan: str
    """The id of the plan that was written."""
    took_s: float
    rrsets: RRsetRows = []
    notices: tuple[str, ...] = ()
    failure: Failure | None = None
    proxied: list[str] = []
    attributes: list[tuple[RRsetKey, RecordAttributes]] = []
    exceptions: tuple[tuple[Failure, tuple[RRsetKey, ...]], ...] = ()


class _StoredPropagation(msgspec.Struct, omit_defaults=True):
    key: RRsetKey
    plan: str | None
    applied_mono: float
    applied_wall: float
    took_s: float
    rrsets: RRsetRows = []

    @classmethod
    def from_confirmation(cls, confirmation: ConfirmedRRset) -> _StoredPropagation:
        key, rrset, plan_id, applied_mono, applied_wall, *_ = confirmation.expected
        rows = _rrsets_to_rows((rrset,)) if rrset else []
        return cls(key, plan_id, applied_mono, applied_wall, confirmation.propagation_s, rows)

    def to_confirmation(self) -> ConfirmedRRset:
        rrset = next(iter(_rrsets_from_rows(self.rrsets)), None)
        expected = ExpectedRRset(self.key, rrset, self.plan, self.applied_mono, self.applied_wall)
        return ConfirmedRRset(expected, self.took_s)


class _StoredPropagationCheck(msgspec.Struct, omit_defaults=True):
    """The stored form of a propagation check's result."""

    zone: str
    seen: list[_StoredPropagation] = []
    lagging: tuple[ServerLag, ...] = ()
    unverified: str | None = None
    unasked: tuple[str, ...] = ()
    answered: tuple[tuple[RRsetKey, tuple[str, ...]], ...] = ()
    silent: bool = False
    not_serving: tuple[str, ...] = ()


class _StoredZoneNotice(msgspec.Struct, omit_defaults=True):
    """The stored form of `ZonesPossiblyChanged` and of `RateLimitWaitsChanged`."""

    zones: tuple[str, ...]
    rate_limit: RateLimitWaitsChanged | None = None


_PLAIN_EVENT_TYPES: Mapping[str, type[Any]] = {
    "answered": ZoneLookupEnded,
    "command": CommandReceived,
    "commit-failed": CommitFailed,
    "compared": MemberConfigsCompared,
    "discovered": EndpointsDiscovered,
    "fence": MarkerClaimEnded,
    "leader": LeaderChanged,
    "lease": LeaseChanged,
    "marker": MarkerRead,
    "stalled": LoopStalled,
    "unchecked": UncheckedNamesChanged,
}
"""The event classes that are stored without conversion, by their name in the journal."""
_NAME_BY_EVENT_TYPE = {event_type: name for name, event_type in _PLAIN_EVENT_TYPES.items()}

type PlanLookup = Callable[[str, str], Plan]
"""Looks up one of the controller's plans by zone and plan id."""


def _rrsets_to_rows(rrsets: tuple[RRset, ...]) -> RRsetRows:
    return [(*r.key, r.ttl, r.values) for r in rrsets]


def _rrsets_from_rows(rows: RRsetRows) -> tuple[RRset, ...]:
    return tuple(RRset(RRsetKey(name, rtype), ttl, values) for name, rtype, ttl, values in rows)


def _group_by_blocker(blockers: Mapping[RRsetKey, Blocker]) -> list[tuple[Blocker, list[RRsetKey]]]:
    """Group RRsets by the problem that blocks their failover, since thousands may have the same
    problem.
    """
    keys_by_blocker = group_by(sorted(blockers), lambda key: blockers[key])
    return list(keys_by_blocker.items())


def _base_failure(failure: Failure) -> Failure:
    """Return a failure without the fields of a subclass, which are not journaled."""
    return Failure(**{field.name: getattr(failure, field.name) for field in fields(Failure)})


def _encode_write_outcome(outcome: WriteOutcome) -> _StoredWriteResult:
    plan = outcome.plan
    result = outcome.result
    receipt = result if isinstance(result, WriteReceipt) else WriteReceipt()
    return _StoredWriteResult(
        zone=plan.zone,
        plan=plan.id,
        took_s=outcome.took_s,
        rrsets=_rrsets_to_rows(receipt.rrsets),
        notices=receipt.notices,
        failure=_base_failure(result) if isinstance(result, Failure) else None,
        proxied=sorted(receipt.proxied),
        attributes=list(receipt.attributes.items()),
        exceptions=tuple(
            (_base_failure(failure), keys) for failure, keys in outcome.failure_groups
        ),
    )


def _encode_event(event: Event) -> tuple[str, object]:
    match event:
        case ZoneRead(ReadOutcome(zone, Failure() as failure)):
            return "read", _StoredZoneRead(zone, failure=_base_failure(failure))
        case ZoneRead(ReadOutcome(zone, ZoneReading() as reading)):
            return "read", _StoredZoneRead(
                zone=zone,
                names=sorted(reading.names),
                rrsets=_rrsets_to_rows(tuple(reading.rrsets.values())),
                cnames=dict(reading.cnames),
                hidden=sorted(reading.hidden),
                shows_marker=reading.includes_marker,
                marker=reading.marker,
                serial_fell=reading.serial_fell,
                blockers=_group_by_blocker(reading.blockers),
                proxied=sorted(reading.proxied),
                is_proxy_paused=reading.is_proxy_paused,
                wildcards=dict(reading.wildcards),
                calls=reading.calls,
                needs_test_write=reading.needs_test_write,
                attributes=list(reading.attributes.items()),
                ttl_min=reading.ttl_min,
                replica_cache_s=reading.replica_cache_s,
            )
        case WriteEnded(outcome):
            return "written", _encode_write_outcome(outcome)
        case PublicationChecked(report):
            return "sighted", _StoredPropagationCheck(
                zone=report.zone,
                seen=list(map(_StoredPropagation.from_confirmation, report.seen)),
                lagging=report.lagging,
                unverified=report.unverified,
                unasked=report.unasked,
                answered=report.served_ips,
                silent=report.silent,
                not_serving=report.not_serving,
            )
        case ZonesPossiblyChanged(zones):
            return "touched", _StoredZoneNotice(zones)
        case RateLimitWaitsChanged():
            return "touched", _StoredZoneNotice((), event)
        case LeaseChanged(Lease() as lease):
            # The controller does not use the lease's expiry, and JSON cannot encode infinity.
            return "lease", LeaseChanged(replace(lease, good_until_boot=0.0))
        case EndpointsDiscovered(found):
            return "discovered", replace(event, found=redact_discovered(found))
        case _:
            return _NAME_BY_EVENT_TYPE[type(event)], event


def _decode_event(name: str, raw_json: msgspec.Raw, find_plan: PlanLookup) -> ZoneResult | Event:
    if name == "read":
        stored_read = msgspec.json.decode(raw_json, type=_StoredZoneRead)
        if stored_read.failure is not None:
            return ZoneRead(ReadOutcome(stored_read.zone, stored_read.failure))
        reading = ZoneReading(
            stored_read.zone,
            frozenset(stored_read.names),
            {rrset.key: rrset for rrset in _rrsets_from_rows(stored_read.rrsets)},
            stored_read.cnames,
            hidden=frozenset(stored_read.hidden),
            proxied=frozenset(stored_read.proxied),
            is_proxy_paused=stored_read.is_proxy_paused,
            includes_marker=stored_read.shows_marker,
            marker=stored_read.marker,
            serial_fell=stored_read.serial_fell,
            blockers={key: blocker for blocker, keys in stored_read.blockers for key in keys},
            wildcards=stored_read.wildcards,
            calls=stored_read.calls,
            needs_test_write=stored_read.needs_test_write,
            attributes=dict(stored_read.attributes),
            ttl_min=stored_read.ttl_min,
            replica_cache_s=stored_read.replica_cache_s,
        )
        return ZoneRead(ReadOutcome(stored_read.zone, reading))
    if name == "written":
        stored_write = msgspec.json.decode(raw_json, type=_StoredWriteResult)
        result = stored_write.failure or WriteReceipt(
            _rrsets_from_rows(stored_write.rrsets),
            notices=stored_write.notices,
            proxied=frozenset(stored_write.proxied),
            attributes=dict(stored_write.attributes),
        )
        plan = find_plan(stored_write.zone, stored_write.plan)
        return WriteEnded(WriteOutcome(plan, result, stored_write.took_s, stored_write.exceptions))
    if name == "sighted":
        stored_check = msgspec.json.decode(raw_json, type=_StoredPropagationCheck)
        report = VerificationReport(
            zone=stored_check.zone,
            seen=tuple(propagation.to_confirmation() for propagation in stored_check.seen),
            lagging=stored_check.lagging,
            unverified=stored_check.unverified,
            unasked=stored_check.unasked,
            served_ips=stored_check.answered,
            silent=stored_check.silent,
            not_serving=stored_check.not_serving,
        )
        return PublicationChecked(report)
    if name == "touched":
        notice = msgspec.json.decode(raw_json, type=_StoredZoneNotice)
        return notice.rate_limit or ZonesPossiblyChanged(notice.zones)
    if name == "found":  # The name of "discovered" in format 1.
        fields_by_name = msgspec.json.decode(raw_json, type=dict)
        discovered, _ = unpack_sources(fields_by_name.pop("found"))
        return replace(msgspec.convert(fields_by_name, EndpointsDiscovered), found=discovered)
    if name == "command":
        return decode_command(bytes(raw_json))
    if (event_type := _PLAIN_EVENT_TYPES.get(name)) is None:
        raise UnreadableLine(
            f"the journal contains an event of type {name!r}, which this dnslb version does "
            "not support"
        )
    event: Event = msgspec.json.decode(raw_json, type=event_type)
    if isinstance(event, LeaseChanged) and event.lease is not None:
        return LeaseChanged(replace(event.lease, good_until_boot=math.inf))
    return event


def decode_command(raw_json: bytes) -> CommandReceived:
    """Decode a command with the meaning that it had in the release that recorded it."""
    event = msgspec.json.decode(raw_json, type=CommandReceived)
    if "is_from_earlier_release" in msgspec.json.decode(raw_json)["command"]:
        return event
    return replace(event, command=structs.replace(event.command, is_from_earlier_release=True))


def _raw(value: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.json.encode(value))


_decode_cache: WeakValueDictionary[bytes, Any] = WeakValueDictionary()


def _decode_cached[T](raw_json: msgspec.Raw, value_type: type[T]) -> T:
    """Decode settings or a monitor list, reusing an identical value that is still in memory.

    Every file repeats the configuration.
    """
    digest = hashlib.blake2b(memoryview(raw_json)).digest()
    value: T | None = _decode_cache.get(digest)
    if value is None:
        value = decode_sharing(with_check_kinds(raw_json), value_type)
        _decode_cache[digest] = value
    return value


class _Digest(msgspec.Struct):
    digest: object = ""


def is_cluster_settings(settings: msgspec.Raw) -> bool:
    """Return whether encoded settings belong to a cluster member, without decoding all of them."""
    try:
        return bool(msgspec.json.decode(settings, type=_Digest).digest)
    except (msgspec.MsgspecError, ValueError) as error:
        log.debug("invalid settings in the journal: %s", error)
        return False


class EventEncoder:
    """Encodes a sequence of controller events as journal lines."""

    def __init__(self) -> None:
        self._list_ids = count()
        # Each agent's last report, with the number of its monitor list.
        self._last_report_by_agent: dict[str, tuple[int, Report]] = {}
        self._state_encoder = StateLineEncoder()
        self._last_events: dict[str, tuple[Event, Now]] = {}

    def current_state_events(self) -> Iterator[tuple[Event, Now]]:
        """Yield the events that describe the current state, for repeating at the start of a new
        file.

        These are the latest settings, lease, member comparison, stored state and agent reports, any
        unchecked names, and any name server responses that differ from what was written.
        """
        yield from self._last_events.values()

    def remember_event(self, event: Event, now: Now) -> None:
        """Remember an event for `current_state_events` without encoding it."""
        match event:
            case SettingsChanged():
                self._last_events["settings"] = event, now
            case LeaseChanged(lease):
                self._last_events["lease"] = event, now
                if lease is None:
                    self._forget_propagation_results()
            case MemberConfigsCompared() | UncheckedNamesChanged():
                self._last_events[_NAME_BY_EVENT_TYPE[type(event)]] = event, now
            case StateLoaded():
                self._last_events["state"] = event, now
            case Committed(_, state):
                self._last_events["state"] = StateLoaded(state, self._guard_age_s(state, now)), now
            case ReportArrived(report):
                self._last_events[f"report {report.agent}"] = event, now
            case PublicationChecked(verification):
                self._last_events.pop(f"sighted {verification.zone}", None)
                if verification.served_ips:
                    self._last_events[f"sighted {verification.zone}"] = event, now
            case ZoneResultBatch(results):
                for result in results:
                    self.remember_event(result, now)
            case _:
                pass

    def _forget_propagation_results(self) -> None:
        for stale_key in [key for key in self._last_events if key.startswith("sighted ")]:
            del self._last_events[stale_key]

    def _guard_age_s(self, state: State, now: Now) -> float:
        """Return the seconds since the withdrawal guard's part of ``state`` was last updated.

        A commit that only stores an operator's command leaves that part unchanged, and does not
        reset the age.
        """
        match self._last_events.get("state"):
            case (StateLoaded(loaded_state, age_s), loaded_at) if loaded_state.guard is state.guard:
                return age_s + now.mono - loaded_at.mono
            case _:
                return 0.0

    def encode_event(self, event: Event, now: Now) -> Iterator[JournalLine]:
        """Yield the journal lines for an event, and remember it for `current_state_events`."""
        self.remember_event(event, now)
        match event:
            case WokeEvent():
                yield WakeupLine(now)
            case ReportArrived():
                yield from self._encode_report(event, now)
            case SettingsChanged(settings):
                yield SettingsLine(now, encode_without_defaults(redact_settings(settings)))
            case StateLoaded(state, guard_age_s):
                yield self._state_encoder.encode(state, now, guard_age_s=guard_age_s)
            case Committed(ticket, state):
                yield self._state_encoder.encode(state, now, ticket=ticket)
            case ZoneResultBatch(results, is_followed):
                encoded_events = [_encode_event(result) for result in results]
                raw_events = [(name, _raw(value)) for name, value in encoded_events]
                yield EventBatchLine(now, raw_events, is_followed)
            case _:
                name, value = _encode_event(event)
                yield GenericEventLine(now, name, _raw(value))

    def _encode_report(self, event: ReportArrived, now: Now) -> Iterator[JournalLine]:
        report = event.report
        last_reports = self._last_report_by_agent.values()
        list_id = next((i for i, last in last_reports if last.monitors is report.monitors), None)
        if list_id is None:
            list_id = next(self._list_ids)
            monitors = redact_monitors(report.monitors)
            yield MonitorListLine(list_id, encode_without_defaults(monitors))
        _, prev = self._last_report_by_agent.get(report.agent, (None, None))
        self._last_report_by_agent[report.agent] = list_id, report
        votes = ""
        changed_votes_by_index = dict[int, str]()
        prev_reasons = dict[int, Reason]()
        if prev is None or prev.monitors is not report.monitors:
            votes = _to_letters(report.votes)
        else:
            prev_reasons = dict(prev.reasons)
            changed_votes_by_index = {
                i: _to_letters(report.votes[i : i + 1]) for i in _changed_vote_indexes(prev, report)
            }
            if len(changed_votes_by_index) > _CHANGED_VOTES_SHARE_MAX * len(report.votes):
                votes = _to_letters(report.votes)
                changed_votes_by_index = {}
        changed_reasons: dict[int, Reason | None] = {}
        if prev_reasons != report.reasons:
            changed_reasons = {
                i: r.sanitized() for i, r in report.reasons.items() if prev_reasons.get(i) != r
            }
            changed_reasons.update(dict.fromkeys(prev_reasons.keys() - report.reasons.keys()))
        yield ReportLine(
            at=now,
            agent=report.agent,
            monitors=list_id,
            arrived=(report.arrived_mono, report.arrived_wall),
            votes=votes,
            turned=changed_votes_by_index,
            reasons=changed_reasons,
            complete=report.complete,
            age_s=report.age_s,
            sent_wall=report.sent_wall,
            stored=report.stored,
            via=report.via,
            expiring=dict(report.cert_expiries),
            cut_off=report.is_cut_off,
            https_redirects=_changed_redirects(prev, report),
            followed=event.is_followed,
        )


class EventDecoder:
    """Decodes journal lines into controller events.

    ``find_plan`` supplies the plan that each write result refers to.
    """

    def __init__(self, find_plan: PlanLookup) -> None:
        self._find_plan = find_plan
        self._monitor_lists: dict[int, MonitorList] = {}
        self._last_report_by_agent: dict[str, tuple[int, Report]] = {}
        self._settings = Settings()
        self._state_decoder = StateLineDecoder()

    @property
    def state(self) -> State:
        """The stored state as of the last line."""
        return self._state_decoder.state

    def try_decode(self, line: AnyLine, on_skip: Callable[[str], None] = log.debug) -> Event | None:
        """Decode a line like `decode`, but pass an error to ``on_skip`` and return None."""
        try:
            return self.decode(line)
        except UnreadableLine as error:
            on_skip(str(error))
            return None

    def decode(self, line: AnyLine) -> Event | None:
        """Decode a line into an event, or return None if it does not represent one.

        Raises `UnreadableLine` if the line is invalid or depends on a missing earlier line.
        """
        try:
            return self._decode_line(line)
        except StoreError as error:
            # Its message has advice for the state file, which does not apply here.
            raise UnreadableLine("a recorded state is damaged") from error
        except DECODING_ERRORS as error:
            raise UnreadableLine(f"invalid journal line: {error}") from error

    def _decode_line(self, line: AnyLine) -> Event | None:
        match line:
            case WakeupLine():
                return WokeEvent()
            case MonitorListLine(list_index, monitors):
                # Reuse the settings' monitor list if it is equal, because the controller compares
                # identical objects much faster.
                own_monitors = self._settings.monitors
                is_own = monitors == encode_without_defaults(own_monitors)
                monitor_list = own_monitors if is_own else _decode_cached(monitors, MonitorList)
                if monitor_list == own_monitors:  # An earlier release encoded it with other fields.
                    monitor_list = own_monitors
                self._monitor_lists[list_index] = monitor_list
            case ReportLine():
                return ReportArrived(self._decode_report(line), line.followed)
            case SettingsLine(settings=raw_settings):
                self._settings = _decode_cached(raw_settings, Settings)
                return SettingsChanged(self._settings)
            case StoredStateLine():
                self._state_decoder.apply(line)
                if line.ticket is None:
                    return StateLoaded(self.state, line.guard_age_s)
                return Committed(line.ticket, self.state)
            case GenericEventLine(name=name, value=raw_value):
                return _decode_event(name, raw_value, self._find_plan)
            case EventBatchLine(events=events):
                results = [_decode_event(name, value, self._find_plan) for name, value in events]
                return ZoneResultBatch(tuple(results), line.followed)  # type: ignore[arg-type]
            case _:
                pass
        return None

    def _decode_report(self, line: ReportLine) -> Report:
        monitors = self._monitor_lists[line.monitors]
        list_index, last_report = self._last_report_by_agent.get(line.agent, (None, None))
        votes = b""
        reasons: Mapping[int, Reason] = {}
        if last_report is not None and list_index == line.monitors:
            votes = last_report.votes
            reasons = last_report.reasons
        elif len(line.votes) != len(monitors):
            raise UnreadableLine(
                f"this journal line depends on an earlier report from agent {line.agent}, which is "
                "missing"
            )
        if line.votes:
            votes = _votes_from_letters(line.votes)
        if line.turned:
            updated_votes = bytearray(votes)
            for index, letter in line.turned.items():
                updated_votes[index : index + 1] = _votes_from_letters(letter)
            votes = bytes(updated_votes)
        from_texts = {i: decode_reason(text) if text else None for i, text in line.messages.items()}
        if delta := line.reasons or from_texts:
            reasons = {i: r for i, r in {**reasons, **delta}.items() if r is not None}
        https_redirects = frozenset(line.https_redirects or ())
        if line.https_redirects is None and last_report is not None:
            https_redirects = last_report.https_redirects
        arrived_mono, arrived_wall = line.arrived
        report = Report(
            agent=line.agent,
            monitors=monitors,
            votes=votes,
            arrived_mono=arrived_mono,
            arrived_wall=arrived_wall,
            reasons=reasons,
            complete=line.complete,
            age_s=line.age_s,
            sent_wall=line.sent_wall,
            stored=line.stored,
            via=line.via,
            cert_expiries=line.expiring,
            is_cut_off=line.cut_off,
            https_redirects=https_redirects,
        )
        self._last_report_by_agent[line.agent] = line.monitors, report
        return report


def _changed_redirects(prev: Report | None, report: Report) -> tuple[int, ...] | None:
    """Return the report's redirects, or None if the agent's previous report has the same."""
    prev_redirects = frozenset() if prev is None else prev.https_redirects
    return (
        None if prev_redirects == report.https_redirects else tuple(sorted(report.https_redirects))
    )


def _changed_vote_indexes(old_report: Report, new_report: Report) -> Iterator[int]:
    """Yield the indexes of the votes that differ. XOR keeps this fast for thousands of votes."""
    if old_report.votes != new_report.votes:
        xor_bits = int.from_bytes(old_report.votes, "big") ^ int.from_bytes(new_report.votes, "big")
        for match in _NONZERO_BYTE_RE.finditer(xor_bits.to_bytes(len(new_report.votes), "big")):
            yield match.start()


def _to_letters(votes: bytes) -> str:
    return votes.translate(_VOTES_TO_LETTERS).decode("ascii")


def _votes_from_letters(letters: str) -> bytes:
    return letters.encode("ascii").translate(_LETTERS_TO_VOTES)
