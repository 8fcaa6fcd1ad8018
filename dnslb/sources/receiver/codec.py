"""Encoding and decoding of the agent protocol: monitor lists and statuses. No I/O.

Both the agent's and the receiver's side are here, so that they change together.

The *legacy* format is that of the Go healthd and healthagent: a list of ``protocol://ipv4:port``,
and statuses in the same order that do not name the protocol. The *rich* format is dnslb's own
(`dnslb.sources.receiver.messages`), in which checks and results have an id. If statuses cannot be
attributed to one monitor and they disagree, the vote is unknown.
"""

import re
from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

import msgspec

from dnslb.errors import InvalidValue, SourceError
from dnslb.model.balancers.limits import GO_HEALTHD_BODY_BYTES_MAX
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.response_origin import OriginNote
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX, sanitize_message
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, VOTE_STATES
from dnslb.model.votes.server_errors import ErrorCount
from dnslb.sources.receiver.messages import (
    RecheckRequests,
    WireCheck,
    WireCheckList,
    WireReport,
    WireResult,
)
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason

RECHECK_POLL_TIMEOUT_S = 25.0
BODY_BYTES_MAX = 4_000_000
"""The largest POST body that dnslb accepts.

It fits 20,000 failed endpoints with the Go healthagent's messages (170 bytes on average), or 10,000
with the longest message that dnslb keeps.
"""

EXPIRY_TS_MAX = 253_402_300_800
"""The Unix time that no certificate's expiry can exceed (RFC 5280 4.1.2.5)."""

CONTRADICTION_REASON = Reason(
    "other", "this agent reported the endpoint as both up and down, so its vote is ignored"
)
UNSUPPORTED_REASON = Reason("unsupported")
UNPRINTABLE_REASON = Reason("other", "(message omitted)")
# The most check messages that are kept per report, because sanitizing them is slow.
SANITIZED_MESSAGES_MAX = 200

_JSON_KEYS = {
    "ip": "IP",
    "port": "Port",
    "healthy": "Healthy",
    "message": "Message",
    "did_change": "DidChange",
}
_VOTE_BY_STATE = {state: vote for vote, state in enumerate(VOTE_STATES)}


class LegacyStatus(msgspec.Struct, gc=False, frozen=True, rename=_JSON_KEYS):
    """One entry of a legacy POST. An empty IP and port 0 mean that there is no result yet."""

    ip: str
    port: int
    healthy: bool
    message: str = ""
    did_change: bool = False


type MatchedBy = Literal["id", "position", "address"]

_decode_statuses = msgspec.json.Decoder(list[LegacyStatus]).decode
_decode_report = msgspec.json.Decoder(WireReport).decode
_decode_rechecks = msgspec.json.Decoder(RecheckRequests).decode
_decode_urls = msgspec.json.Decoder(list[str]).decode
_decode_check_list = msgspec.json.Decoder(WireCheckList).decode
_decode_check = msgspec.json.Decoder(WireCheck).decode
_encode = msgspec.json.encode

# Parses msgspec's error messages, such as: Expected `int`, got `str` - at `$[3].Port`
_MSGSPEC_ERROR_PATTERN = re.compile(
    r"(?P<what>.*?)(?: - at `\$(?:\[(?P<index>\d+)\])?\.?(?P<key>[^`]*)`)?", re.DOTALL
)


@dataclass(frozen=True, slots=True)
class MatchedVotes:
    """The result of matching an agent's statuses to a monitor list: one vote per monitor."""

    votes: bytes
    reasons: Mapping[int, Reason]
    is_complete: bool
    """Whether the agent has checked each of its monitors at least once."""
    matched_by: MatchedBy
    """How the statuses were matched to monitors."""
    unmatched_count: int = 0
    """The number of statuses that match no monitor."""
    cert_expiries: Mapping[int, float] = field(default_factory=dict)
    """By monitor index: the Unix time at which the certificate expires, if that is soon."""
    origins_by_index: Mapping[int, OriginNote] = field(default_factory=dict)
    """What responds to each HTTP check (such as the application or a cache), by monitor index; see
    `Report.origins`.
    """
    https_redirects: frozenset[int] = frozenset()
    """See `Report.https_redirects`."""
    pass_ages_s: Mapping[int, float] | None = None
    """See `Report.pass_ages_s`."""
    error_counts: Mapping[int, ErrorCount] | None = None
    """See `Report.error_counts`."""


class WireMonitors:
    """A monitor list encoded in both wire formats, with indexes for matching statuses to it.

    Building it costs about 30 µs per monitor, so it is reused until the list changes.
    ``previous`` is the list that this one replaces, which agents use until their next fetch.
    """

    def __init__(self, monitors: MonitorList, previous: WireMonitors | None = None) -> None:
        self.monitors = monitors
        # The legacy list omits monitors that Go agents cannot parse or would check differently.
        slots = [i for i in monitors.slots if monitors.monitors[i].is_go_compatible]
        legacy_monitors = [monitors.monitors[i] for i in slots]
        self._slots = slots
        self._ips = [monitor.host for monitor in legacy_monitors]
        self._ports = [monitor.port for monitor in legacy_monitors]
        # If every monitor appears once and in order, votes need no reindexing.
        self._is_identity_order = slots == list(range(len(monitors)))
        self._indexes_by_address: dict[tuple[str, int], list[int]] = {}
        for i in dict.fromkeys(slots):
            monitor = monitors.monitors[i]
            self._indexes_by_address.setdefault((monitor.host, monitor.port), []).append(i)
        self._has_unique_addresses = len(self._indexes_by_address) == len(slots)
        """Whether each ip:port has only one monitor, so that the address identifies it."""
        self._ids = list(monitors.ids)
        self._index_by_former_id = previous._replaced_ids(monitors) if previous else {}
        self._index_by_id = monitors.index_by_id | self._index_by_former_id
        self.legacy_body = _encode([monitor.go_agent_url for monitor in legacy_monitors])
        self.rich_body = _encode(WireCheckList.of(monitors))
        omitted_indexes = [i for i, m in enumerate(monitors.monitors) if not m.is_go_compatible]
        self._omission_reasons = dict.fromkeys(omitted_indexes, UNSUPPORTED_REASON)
        self.omitted_urls = tuple(monitors.monitors[i].url for i in omitted_indexes)
        """The URLs of the monitors that the legacy list omits."""

    def _replaced_ids(self, new_monitors: MonitorList) -> dict[str, int]:
        """Return the new index for each of our ids whose check continues under another id."""
        new_indexes = {
            id_: self.monitors.find_in(new_monitors, self.monitors.monitors[index])
            for id_, index in self._index_by_id.items()
            if id_ not in new_monitors.index_by_id
        }
        return {id_: index for id_, index in new_indexes.items() if index is not None}

    def ids_of(self, monitors: Iterable[Monitor]) -> list[str]:
        """Return the ids of those of these monitors that the list has."""
        indexes = map(self.monitors.index_of.get, monitors)
        return [self._ids[index] for index in indexes if index is not None]

    def former_ids(self, monitors: Iterable[Monitor]) -> list[str]:
        """Return the ids that these monitors had before their intervals or kinds changed."""
        indexes = {self.monitors.index_of.get(monitor) for monitor in monitors}
        return [id_ for id_, index in self._index_by_former_id.items() if index in indexes]

    @property
    def is_legacy_list_empty(self) -> bool:
        return not self._slots

    def match(self, body: bytes, *, is_rich: bool, trust_position: bool = True) -> MatchedVotes:
        """Parse the body of a POST into votes; raise `SourceError` if it is malformed.

        ``trust_position`` means that the agent is known to have fetched this exact list. Without
        it, legacy statuses are matched by ip:port only.
        """
        if is_rich:
            return self._match_results(_decode_or_raise(_decode_report, body, "result"))
        statuses = _decode_or_raise(_decode_statuses, body, "status")
        matched_votes = self._match_legacy(statuses, trust_position=trust_position)
        if not self._omission_reasons:
            return matched_votes
        # The agent's own reasons come first, because only the first ones are relayed to members.
        return replace(matched_votes, reasons={**matched_votes.reasons, **self._omission_reasons})

    def _match_legacy(self, statuses: list[LegacyStatus], *, trust_position: bool) -> MatchedVotes:
        if len(statuses) == len(self._slots) and (trust_position or self._has_unique_addresses):
            matched_by: MatchedBy = "position" if trust_position else "address"
            if self._is_identity_order and self._are_in_order(statuses):
                return _match_in_order(statuses, matched_by)
            if trust_position and self._are_in_order_or_blank(statuses):
                indexed_statuses = zip(self._slots, statuses, strict=True)
                return _tally_votes(indexed_statuses, len(self.monitors), matched_by)
        return self._match_addresses(statuses)

    def _are_in_order(self, statuses: list[LegacyStatus]) -> bool:
        """Return whether each status has the IP address and port of the monitor at the same
        position in the list. A blank status (no result yet) does not match.
        """
        has_same_ips = [status.ip for status in statuses] == self._ips
        return has_same_ips and [status.port for status in statuses] == self._ports

    def _are_in_order_or_blank(self, statuses: list[LegacyStatus]) -> bool:
        """Return whether every status is blank or has the ip:port expected at its position."""
        return all(
            (status.ip == ip and status.port == port) or _is_blank(status)
            for status, ip, port in zip(statuses, self._ips, self._ports, strict=True)
        )

    def _match_addresses(self, statuses: list[LegacyStatus]) -> MatchedVotes:
        """Match statuses to monitors by IP address and port.

        A status applies to every monitor with that address and port. If several statuses for them
        disagree, the vote is unknown.
        """
        lookups = [(self._indexes_by_address.get((s.ip, s.port), ()), s) for s in statuses]
        matches = ((i, status) for monitor_indexes, status in lookups for i in monitor_indexes)
        unmatched_count = sum(not indexes and not _is_blank(status) for indexes, status in lookups)
        matched_votes = _tally_votes(matches, len(self.monitors), "address", unmatched_count)
        # A blank status cannot be attributed to a monitor.
        return replace(matched_votes, is_complete=not any(map(_is_blank, statuses)))

    def _match_results(self, report: WireReport) -> MatchedVotes:
        """Match results to monitors by id. If two for one monitor disagree, its vote is unknown."""
        votes = bytearray(len(self.monitors))
        results: dict[int, WireResult] = {}
        conflicts: dict[int, Reason] = {}
        unmatched_count = 0
        for result in report.results:
            if (i := self._index_by_id.get(result.id)) is None:
                unmatched_count += 1
            elif i not in results:
                results[i] = result
                votes[i] = _VOTE_BY_STATE[result.vote]
            elif result.vote != results[i].vote:
                votes[i] = UNKNOWN
                conflicts[i] = CONTRADICTION_REASON
        return MatchedVotes(
            bytes(votes),
            _result_reasons(results) | conflicts,
            report.complete,
            "id",
            unmatched_count,
            cert_expiries={
                i: float(r.expires) for i, r in results.items() if 0 < r.expires < EXPIRY_TS_MAX
            },
            origins_by_index={i: r.origin for i, r in results.items() if r.origin is not None},
            https_redirects=frozenset(i for i, r in results.items() if r.redirects_to_https),
            pass_ages_s={i: r.pass_age_s for i, r in results.items() if r.pass_age_s is not None},
            error_counts={i: ErrorCount(*r.errors) for i, r in results.items() if r.errors},
        )


class StatusMatcher:
    """Matches one agent's statuses to monitors, and reuses the result while nothing changes.

    Each reuse increments ``counts["unchanged"]``.
    """

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._cache_key: tuple[int, WireMonitors, bool, bool] | None = None
        self._last_match: MatchedVotes | None = None

    def match(
        self,
        payload: bytes,
        wire_monitors: WireMonitors,
        *,
        is_rich: bool,
        trust_position: bool,
        read_body: Callable[[], bytes] | None = None,
    ) -> MatchedVotes:
        """Return the votes in ``payload``, like `WireMonitors.match`, reusing the last
        result if nothing changed.

        If the body contains more than the list of statuses, pass ``read_body``, a function that
        extracts that list.
        """
        # Keep only a hash, because the bodies of all agents together can take many megabytes.
        cache_key = (hash(payload), wire_monitors, is_rich, trust_position)
        last_match = self._last_match
        if last_match is not None and cache_key == self._cache_key:
            self._counts["unchanged"] += 1
            return last_match
        body = payload if read_body is None else read_body()
        match = wire_monitors.match(body, is_rich=is_rich, trust_position=trust_position)
        if last_match is not None:
            # If the votes or reasons are unchanged, keep the previous objects, so that later code
            # can detect that with a cheap identity test.
            votes = last_match.votes if match.votes == last_match.votes else match.votes
            reasons = last_match.reasons if match.reasons == last_match.reasons else match.reasons
            match = replace(match, votes=votes, reasons=reasons)
        self._cache_key = cache_key
        self._last_match = match
        return match


def _match_in_order(statuses: Sequence[LegacyStatus], matched_by: MatchedBy) -> MatchedVotes:
    """Convert statuses to votes in the common case: one per monitor, in order, none blank."""
    votes = bytes([DOWN - status.healthy for status in statuses])
    down_indexes = [i for i, vote in enumerate(votes) if vote == DOWN] if DOWN in votes else []
    reasons = _status_reasons((i, statuses[i]) for i in down_indexes)
    return MatchedVotes(votes, reasons, True, matched_by)


def _tally_votes(
    matches: Iterable[tuple[int, LegacyStatus]],
    count: int,
    matched_by: MatchedBy,
    unmatched: int = 0,
) -> MatchedVotes:
    """Combine (monitor index, status) pairs into votes; conflicting statuses give unknown."""
    votes = bytearray(count)
    status_by_index: dict[int, LegacyStatus] = {}
    conflicts: dict[int, Reason] = {}
    is_complete = True
    for i, status in matches:
        if _is_blank(status):
            is_complete = False
        elif i not in status_by_index:
            votes[i] = DOWN - status.healthy
            status_by_index[i] = status
        elif votes[i] != DOWN - status.healthy:
            votes[i] = UNKNOWN
            conflicts[i] = CONTRADICTION_REASON
    reasons = _status_reasons(status_by_index.items()) | conflicts
    return MatchedVotes(bytes(votes), reasons, is_complete, matched_by, unmatched)


def _is_blank(status: LegacyStatus) -> bool:
    return not status.ip and not status.port


def _status_reasons(statuses: Iterable[tuple[int, LegacyStatus]]) -> dict[int, Reason]:
    """Return the reason in each unhealthy status, by monitor index."""
    reasons_by_index: dict[int, Reason] = {}
    sanitized_count = 0
    for i, status in statuses:
        text = status.message
        if not text or status.healthy:
            continue
        if len(text) > MESSAGE_LENGTH_MAX or not text.isprintable() or "  " in text:
            sanitized_count += 1
            if sanitized_count > SANITIZED_MESSAGES_MAX:
                reasons_by_index[i] = UNPRINTABLE_REASON
                continue
            text = sanitize_message(text)
        if text:
            reasons_by_index[i] = decode_reason(text)
    return reasons_by_index


def _result_reasons(results_by_index: Mapping[int, WireResult]) -> dict[int, Reason]:
    """Return the sanitized reason of each result that has one, by monitor index."""
    reasons_by_index: dict[int, Reason] = {}
    sanitized_count = 0
    for i, result in results_by_index.items():
        if result.reason is not None:
            length_max = MESSAGE_LENGTH_MAX if sanitized_count < SANITIZED_MESSAGES_MAX else 0
            reasons_by_index[i] = result.reason.sanitized(length_max)
            sanitized_count += reasons_by_index[i] != result.reason
    return reasons_by_index


@dataclass(frozen=True)
class FetchedMonitorList:
    """A monitor list as an agent received it."""

    is_rich: bool
    monitors: MonitorList = MonitorList()
    """The distinct monitors that the agent could parse."""
    monitor_indexes: tuple[int | None, ...] = ()
    """For each list entry, the index of its monitor; None if it is invalid (see ``problems``)."""
    ids: tuple[str, ...] = ()
    """The id of each entry; empty in the legacy format."""
    problems: tuple[str, ...] = ()


def parse_monitors(body: bytes, *, is_rich: bool, interval_s: float = 1.0) -> FetchedMonitorList:
    """Parse a fetched monitor list. ``interval_s`` applies to the legacy format, which has none.

    An invalid entry affects only itself: it is never checked and gets no vote. Raises `SourceError`
    if the body is not a list.
    """
    index: dict[Monitor, int] = {}
    monitor_names: list[tuple[str, ...]] = []
    monitor_indexes: list[int | None] = []
    ids: list[str] = []
    problems: list[str] = []
    raw_entries, cas = _split_monitor_list(body, is_rich=is_rich)
    for entry_number, raw_entry in enumerate(raw_entries, start=1):
        name = ""
        lb_names: tuple[str, ...] = ()
        try:
            if isinstance(raw_entry, str):
                monitor = Monitor.from_url(raw_entry, interval_s=interval_s)
            else:
                check = _decode_or_raise(_decode_check, raw_entry, "monitor")
                name = check.id
                lb_names = check.names
                monitor = check.to_monitor(cas)
        except (InvalidValue, SourceError) as error:
            problems.append(sanitize_message(f"monitor {entry_number} is not checked: {error}"))
            monitor_indexes.append(None)
        else:
            monitor_indexes.append(index.setdefault(monitor, len(index)))
            if len(monitor_names) < len(index):
                monitor_names.append(lb_names)
        ids.append(name)
    slots = tuple(i for i in monitor_indexes if i is not None)
    monitors = MonitorList(tuple(index), slots, tuple(monitor_names) if any(monitor_names) else ())
    return FetchedMonitorList(
        is_rich, monitors, tuple(monitor_indexes), tuple(ids) if is_rich else (), tuple(problems)
    )


def encode_statuses(
    monitor_list: FetchedMonitorList,
    votes: bytes,
    reasons: Mapping[int, Reason],
    *,
    changed_indexes: Container[int] = (),
    is_complete: bool = False,
    expiries_by_index: Mapping[int, float] = frozendict(),
    origins_by_index: Mapping[int, OriginNote] = frozendict(),
    https_redirects: Container[int] = (),
    pass_ages_s: Mapping[int, float] = frozendict(),
    error_counts: Mapping[int, ErrorCount] = frozendict(),
) -> bytes:
    """Encode an agent's votes as a POST body, in the format and order of the fetched list.

    ``votes`` and ``reasons`` are indexed like ``monitor_list.monitors``. ``changed_indexes`` holds
    the indexes whose vote differs from the last POST. ``is_complete`` is whether all monitors have
    been checked; only then does the rich format give the reasons for unknown votes.
    """

    def rich_report(length_max: int) -> WireReport:
        results = [
            WireResult(
                id=id_,
                vote=VOTE_STATES[votes[i]],
                reason=reasons[i].sanitized(length_max) if i in reasons else None,
                expires=int(expiries_by_index.get(i, 0)),
                origin=origins_by_index.get(i),
                redirects_to_https=votes[i] == UP and i in https_redirects,
                pass_age_s=pass_ages_s.get(i),
                errors=error_counts.get(i),
            )
            for id_, i in zip(monitor_list.ids, monitor_list.monitor_indexes, strict=True)
            if i is not None and (votes[i] != UNKNOWN or (is_complete and i in reasons))
        ]
        return WireReport(complete=is_complete or UNKNOWN not in votes, results=results)

    def legacy_status(i: int | None, length_max: int) -> LegacyStatus:
        if i is None or votes[i] == UNKNOWN:
            return LegacyStatus("", 0, False, "", i in changed_indexes)
        monitor = monitor_list.monitors.monitors[i]
        if votes[i] == UP:
            message = "unknown" if monitor.protocol == "none" else "success"
        else:
            message = encode_reason(reasons[i])[:length_max] if i in reasons else ""
        return LegacyStatus(
            monitor.host, monitor.port, votes[i] == UP, message, i in changed_indexes
        )

    # In a mass failure, shorten the reasons' texts until the body fits the size limit.
    for length_max in (MESSAGE_LENGTH_MAX, 60, 0):
        if monitor_list.is_rich:
            body = _encode(rich_report(length_max))
        else:
            body = _encode([legacy_status(i, length_max) for i in monitor_list.monitor_indexes])
        if len(body) <= GO_HEALTHD_BODY_BYTES_MAX:
            break
    return body


def encode_rechecks(requests: RecheckRequests) -> bytes:
    return _encode(requests)


def decode_rechecks(body: bytes) -> RecheckRequests:
    """Parse the response to a long poll for recheck requests. Raises `SourceError`."""
    return _decode_or_raise(_decode_rechecks, body, "recheck")


def _split_monitor_list(
    body: bytes, *, is_rich: bool
) -> tuple[Sequence[str | msgspec.Raw], Sequence[str]]:
    """Return the entries, each a URL or an undecoded check, and the CAs that checks refer to."""
    if not is_rich:
        return _decode_or_raise(_decode_urls, body, "monitor"), ()
    check_list = _decode_or_raise(_decode_check_list, body, "monitor")
    return check_list.checks, check_list.cas


def _decode_or_raise[Decoded](
    decode: Callable[[bytes], Decoded], body: bytes, entry_kind: str
) -> Decoded:
    """Decode ``body``; on failure raise a `SourceError` that names the entry, counting from 1."""
    try:
        return decode(body)
    except RecursionError as error:
        raise SourceError(f"the list of {entry_kind} entries is nested too deep") from error
    except UnicodeDecodeError as error:
        raise SourceError(f"invalid UTF-8 at byte {error.start} of a string") from error
    except msgspec.DecodeError as error:
        match = _MSGSPEC_ERROR_PATTERN.fullmatch(str(error))
        assert match is not None
        msg = match["what"].replace("`", "")
        if msg[1:2].islower():  # Lower-case the first letter, unless the first word is an acronym.
            msg = msg[0].lower() + msg[1:]
        if match["index"] is not None:
            location = f"{entry_kind} {int(match['index']) + 1}"
            if match["key"]:
                location += f", {match['key']}"
        else:
            location = match["key"] or f"the list of {entry_kind} entries"
        raise SourceError(sanitize_message(f"{location}: {msg}")) from error
