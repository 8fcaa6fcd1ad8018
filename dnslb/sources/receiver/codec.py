"""Encoding and decoding of the agent protocol: monitor lists and statuses. No I/O.

Both the agent's and the receiver's side are here, so that they change together.

The *legacy* format is that of the Go healthd and healthagent: a list of ``protocol://ipv4:port``,
and statuses in the same order that do not name the protocol. The *rich* format is dnslb's: a list
of objects with an id, and statuses with that id. If statuses cannot be attributed to one monitor
and they disagree, the vote is unknown.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Literal, TypeVar, get_args

import msgspec

from dnslb.errors import InvalidValue, SourceError
from dnslb.model.balancers.limits import GO_HEALTHD_BODY_BYTES_MAX
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.http_options import AGENT_CERTIFICATE, HttpOptions, Method, SourcedValue
from dnslb.model.checks.monitor import Monitor, ProxyVersion
from dnslb.model.checks.response_origin import OriginNote
from dnslb.model.checks.service_protocols import Role, service_for_scheme
from dnslb.model.cname import CnameCheck
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX, sanitize_message
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNKNOWN, UP
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason

MONITORS_MEDIA_TYPE = "application/vnd.dnslb.monitors+json"
RECHECK_MEDIA_TYPE = "application/vnd.dnslb.doubts+json"
"""The media type of a long poll for the ids of monitors that other agents see failing."""
RECHECK_PREFIX = "anew:"
"""The prefix of a monitor id in a long poll response that requests an unconditional recheck.

Agents of older releases ignore it as an unknown id.
"""
REPORT_REQUEST_ENTRY = "send-report"
"""The entry in a long poll response by which a receiver requests a report.

Agents of older releases ignore it as an unknown id.
"""
RECHECK_HEADER = "x-agent-doubts"
"""The header on the monitor list by which a receiver announces support for `RECHECK_MEDIA_TYPE`."""
_PRESUMED_MESSAGE = encode_reason(PRESUMED_DOWN)
"""Marks a healthy status as presumed down. Older receivers take it for a first failed check."""
REASONS_HEADER = "x-agent-reasons"
"""The header on the monitor list by which a receiver announces support for inconclusive results.

Such a result is a rich status with no address, whose message gives the reason.
"""
RECHECK_POLL_TIMEOUT_S = 25.0
RECHECKS_MAX = 100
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
    "expires": "Expires",
    "origin": "Origin",
    "redirects_to_https": "RedirectsToHttps",
}
_ORIGINS: Mapping[str, OriginNote] = {note: note for note in get_args(OriginNote)}


class LegacyStatus(msgspec.Struct, gc=False, frozen=True, rename=_JSON_KEYS):
    """One entry of a legacy POST. An empty IP and port 0 mean that there is no result yet."""

    ip: str
    port: int
    healthy: bool
    message: str = ""
    did_change: bool = False


class RichStatus(msgspec.Struct, gc=False, frozen=True, rename=_JSON_KEYS, omit_defaults=True):
    """One entry of a POST in the rich format (`MONITORS_MEDIA_TYPE`)."""

    id: str
    ip: str
    port: int
    healthy: bool
    message: str = ""
    did_change: bool = False
    expires: int = 0
    origin: str = ""
    """An `OriginNote`. Values of later releases are ignored."""
    redirects_to_https: bool = False


class WireHttp(msgspec.Struct, frozen=True, omit_defaults=True):
    """The wire form of `HttpOptions`."""

    method: Method = "GET"
    headers: dict[str, str] = {}
    body: str = ""
    ca: str | int | None = None
    """PEM certificates, or the index of an earlier list entry that contains them."""
    server_name: str | None = None
    confines_credentials: bool = False


class WireConnection(msgspec.Struct, frozen=True, omit_defaults=True):
    """The URL of a check whose connections need a PROXY header or a client certificate."""

    url: str
    proxy_protocol: ProxyVersion = ""
    client_certificate: bool = False
    """Whether the agent must present its own client certificate."""


class WireCname(msgspec.Struct, frozen=True):
    """The URL of a check of a CNAME target, with the fields of its `CnameCheck`."""

    url: str
    name: str
    target: str


class RichMonitor(msgspec.Struct, frozen=True):
    """One entry of a monitor list in the rich format (`MONITORS_MEDIA_TYPE`). Times are in seconds.

    An entry that sets ``http``, ``script`` or ``role`` has its URL in ``check`` instead of ``url``.
    Older agents require ``url``, so they skip such an entry rather than check it incorrectly. They
    also ignore ``service``, and run a plain TCP check instead.

    Agents of 0.2.0 and 0.3.0 understand ``check`` together with ``http``, so an entry with
    ``connection`` or ``cname`` has its URL only there.
    """

    id: str
    url: str | msgspec.UnsetType = msgspec.UNSET
    interval: float = 1.0
    timeout: float = 1.0
    rise: int = 2
    fall: int = 2
    host: str | None = None
    expect: tuple[int, ...] = (200, 299)
    names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    hold: bool | msgspec.UnsetType | None = msgspec.UNSET
    check: str | msgspec.UnsetType = msgspec.UNSET
    http: WireHttp | msgspec.UnsetType = msgspec.UNSET
    service: str | msgspec.UnsetType = msgspec.UNSET
    script: tuple[str, str] | msgspec.UnsetType = msgspec.UNSET
    """The text to send and the text to expect."""
    role: Role | msgspec.UnsetType = msgspec.UNSET
    password: str | msgspec.UnsetType = msgspec.UNSET
    connection: WireConnection | msgspec.UnsetType = msgspec.UNSET
    cname: WireCname | msgspec.UnsetType = msgspec.UNSET
    login: tuple[str, str] | msgspec.UnsetType = msgspec.UNSET
    """The Redis user and password. Older agents read ``password``, but only with ``role``."""
    greeting: float | msgspec.UnsetType = msgspec.UNSET


AnyStatus = TypeVar("AnyStatus", LegacyStatus, RichStatus)
Decoded = TypeVar("Decoded")
T = TypeVar("T")
MatchedBy = Literal["id", "position", "address"]

_decode_statuses = msgspec.json.Decoder(list[LegacyStatus]).decode
_decode_rich_statuses = msgspec.json.Decoder(list[RichStatus]).decode
_decode_ids = msgspec.json.Decoder(list[str]).decode
_decode_urls = msgspec.json.Decoder(list[str]).decode
_decode_raw_entries = msgspec.json.Decoder(list[msgspec.Raw]).decode
_decode_rich_monitor = msgspec.json.Decoder(RichMonitor).decode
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
        # exec checks are never sent: remote agents do not run commands.
        rich_entries = [(i, m) for i, m in enumerate(monitors.monitors) if m.protocol != EXEC]
        entry_index_by_ca: dict[str, int] = {}
        rich_monitors = []
        for entry_index, (i, monitor) in enumerate(rich_entries):
            lb_names = monitors.names_of(i)
            wire_http = _to_wire_http(monitor.http, entry_index, entry_index_by_ca)
            rich_monitors.append(_to_rich_monitor(monitor, self._ids[i], lb_names, wire_http))
        self.rich_body = _encode(rich_monitors)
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

    def former_ids(self, monitors: Iterable[Monitor]) -> list[str]:
        """Return the ids that these monitors had before their intervals changed."""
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
            rich_statuses = _decode_or_raise(_decode_rich_statuses, body, "status")
            matched_votes = self._match_ids(rich_statuses)
            cert_expiries = {
                i: float(s.expires)
                for s in rich_statuses
                if 0 < s.expires < EXPIRY_TS_MAX and (i := self._index_by_id.get(s.id)) is not None
            }
            origins = {
                i: _ORIGINS[status.origin]
                for status in rich_statuses
                if status.origin in _ORIGINS and (i := self._index_by_id.get(status.id)) is not None
            }
            https_redirects = frozenset(
                self._index_by_id[status.id]
                for status in rich_statuses
                if status.redirects_to_https and status.id in self._index_by_id
            )
            return replace(
                matched_votes,
                cert_expiries=cert_expiries,
                origins_by_index=origins,
                https_redirects=https_redirects,
            )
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

    def _match_ids(self, statuses: list[RichStatus]) -> MatchedVotes:
        ids = [status.id for status in statuses]
        if ids == self._ids and "" not in [status.ip for status in statuses]:
            return _match_in_order(statuses, "id")
        index_by_id = self._index_by_id
        lookups = [(index_by_id.get(status.id), status) for status in statuses]
        matches = [(i, status) for i, status in lookups if i is not None]
        return _tally_votes(matches, len(self.monitors), "id", len(lookups) - len(matches))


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


def _match_in_order(statuses: Sequence[AnyStatus], matched_by: MatchedBy) -> MatchedVotes:
    """Convert statuses to votes in the common case: one per monitor, in order, none blank."""
    votes = bytes([DOWN - status.healthy for status in statuses])
    if matched_by == "id":
        msg_indexes = [i for i, status in enumerate(statuses) if status.message]
    else:
        msg_indexes = [i for i, vote in enumerate(votes) if vote == DOWN] if DOWN in votes else []
    reasons = _reasons((i, statuses[i]) for i in msg_indexes)
    return MatchedVotes(_with_presumptions(votes, reasons), reasons, True, matched_by)


def _with_presumptions(votes: bytes | bytearray, reasons: Mapping[int, Reason]) -> bytes:
    """Return ``votes``, with a down vote for each healthy status that is presumed down."""
    new_votes = bytearray(votes)
    for index, reason in reasons.items():
        if reason == PRESUMED_DOWN:
            new_votes[index] = DOWN
    return bytes(new_votes)


def _tally_votes(
    matches: Iterable[tuple[int, AnyStatus]], count: int, matched_by: MatchedBy, unmatched: int = 0
) -> MatchedVotes:
    """Combine (monitor index, status) pairs into votes; conflicting statuses give unknown."""
    votes = bytearray(count)
    status_by_index: dict[int, AnyStatus] = {}
    conflicts: dict[int, Reason] = {}
    is_complete = True
    for i, status in matches:
        if _is_blank(status):
            if matched_by == "id" and status.message:
                status_by_index.setdefault(i, status)
            else:
                is_complete = False
        elif i not in status_by_index:
            votes[i] = DOWN - status.healthy
            status_by_index[i] = status
        elif votes[i] != DOWN - status.healthy:
            votes[i] = UNKNOWN
            conflicts[i] = CONTRADICTION_REASON
    reasons = _reasons(status_by_index.items()) | conflicts
    return MatchedVotes(
        _with_presumptions(votes, reasons), reasons, is_complete, matched_by, unmatched
    )


def _is_blank(status: LegacyStatus | RichStatus) -> bool:
    return not status.ip and not status.port


def _reasons(statuses: Iterable[tuple[int, AnyStatus]]) -> dict[int, Reason]:
    """Return the failure or warning reason in each status, by monitor index.

    The "success" messages of the legacy format are skipped.
    """
    reasons_by_index: dict[int, Reason] = {}
    sanitized_count = 0
    for i, status in statuses:
        text = status.message
        if not text or (status.healthy and isinstance(status, LegacyStatus)):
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


def _to_wire_http(
    options: HttpOptions | None, entry_index: int, entry_index_by_ca: dict[str, int]
) -> WireHttp | None:
    """Return the wire form of ``options``, sending each CA only once per list.

    ``entry_index_by_ca`` records the first entry that contains each CA, because thousands may share
    one.
    """
    if options is None:
        return None
    ca: str | int | None = None
    if options.ca is not None:
        first_index = entry_index_by_ca.setdefault(options.ca.value, entry_index)
        ca = options.ca.value if first_index == entry_index else first_index
    headers = {name: value.value for name, value in options.headers}
    return WireHttp(
        options.method, headers, options.body, ca, options.server_name, options.confines_credentials
    )


def _from_wire_http(http: WireHttp, entry_index: int, ca_by_entry: dict[int, str]) -> HttpOptions:
    """Decode the HTTP options of one entry in the monitor list.

    An entry may refer to the CA certificate of an earlier entry, so ``ca_by_entry`` collects those
    by entry index. The decoded values may be secret; they get an empty ``source``, so that they are
    never displayed.
    """
    ca = ca_by_entry.get(http.ca) if isinstance(http.ca, int) else http.ca
    if http.ca is not None and ca is None:
        raise InvalidValue(
            f"the CA certificate refers to entry {http.ca}, but that entry has no CA certificate"
        )
    if ca is not None:
        ca_by_entry[entry_index] = ca
    return HttpOptions(
        method=http.method,
        headers=tuple((name, SourcedValue("", value)) for name, value in http.headers.items()),
        body=http.body,
        ca=None if ca is None else SourcedValue("", ca),
        server_name=http.server_name,
        confines_credentials=http.confines_credentials,
    )


def _or_unset(value: T | None) -> T | msgspec.UnsetType:
    return value or msgspec.UNSET


def _to_rich_monitor(
    monitor: Monitor, monitor_id: str, lb_names: tuple[str, ...], wire_http: WireHttp | None
) -> RichMonitor:
    is_basic = wire_http is None and not monitor.has_script and monitor.role is None
    connection = None
    if (has_certificate := monitor.client_certificate is not None) or monitor.proxy_protocol:
        connection = WireConnection(monitor.url, monitor.proxy_protocol, has_certificate)
    cname = monitor.cname and WireCname(monitor.url, monitor.cname.name, monitor.cname.target)
    password = monitor.password and monitor.password.value
    return RichMonitor(
        id=monitor_id,
        url=monitor.url if is_basic and not (connection or cname) else msgspec.UNSET,
        check=msgspec.UNSET if is_basic or connection or cname else monitor.url,
        cname=cname or msgspec.UNSET,
        connection=_or_unset(connection),
        service=_or_unset(monitor.service),
        role=_or_unset(monitor.role),
        password=password if password and monitor.role else msgspec.UNSET,
        login=(monitor.user, password) if password else msgspec.UNSET,
        greeting=_or_unset(monitor.greeting_s),
        script=(monitor.send, monitor.expect_text) if monitor.has_script else msgspec.UNSET,
        http=msgspec.UNSET if wire_http is None else wire_http,
        interval=monitor.interval_s,
        timeout=monitor.timeout_s,
        rise=monitor.rise,
        fall=monitor.fall,
        host=monitor.host_header,
        expect=monitor.expect,
        names=_or_unset(lb_names),
        hold=msgspec.UNSET if monitor.hold == monitor.persistent_by_default else monitor.hold,
    )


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
    ca_by_entry: dict[int, str] = {}
    raw_entries: Sequence[str | msgspec.Raw] = (
        _decode_or_raise(_decode_raw_entries, body, "monitor")
        if is_rich
        else _decode_or_raise(_decode_urls, body, "monitor")
    )
    for entry_number, raw_entry in enumerate(raw_entries, start=1):
        name = ""
        lb_names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
        try:
            if isinstance(raw_entry, str):
                monitor = Monitor.from_url(raw_entry, interval_s=interval_s)
            else:
                rich_monitor = _decode_or_raise(_decode_rich_monitor, raw_entry, "monitor")
                name = rich_monitor.id
                lb_names = rich_monitor.names
                http_options = None
                if rich_monitor.http is not msgspec.UNSET:
                    http_options = _from_wire_http(rich_monitor.http, entry_number - 1, ca_by_entry)
                monitor = _from_rich_monitor(rich_monitor, http_options)
        except (InvalidValue, SourceError) as error:
            problems.append(sanitize_message(f"monitor {entry_number} is not checked: {error}"))
            monitor_indexes.append(None)
        else:
            monitor_indexes.append(index.setdefault(monitor, len(index)))
            if len(monitor_names) < len(index):
                monitor_names.append(lb_names or ())
        ids.append(name)
    slots = tuple(i for i in monitor_indexes if i is not None)
    monitors = MonitorList(tuple(index), slots, tuple(monitor_names) if any(monitor_names) else ())
    return FetchedMonitorList(
        is_rich, monitors, tuple(monitor_indexes), tuple(ids) if is_rich else (), tuple(problems)
    )


def _from_rich_monitor(wire: RichMonitor, options: HttpOptions | None) -> Monitor:
    url = wire.url if options is None and not (wire.script or wire.role) else wire.check
    send_text, expect_text = wire.script or ("", "")
    user, password = wire.login or ("", wire.password or "")
    proxy_protocol: ProxyVersion = ""
    if (connection := wire.connection) is not msgspec.UNSET:
        url = connection.url
        proxy_protocol = connection.proxy_protocol
        if connection.client_certificate:
            options = replace(options or HttpOptions(), client_certificate=AGENT_CERTIFICATE)
    cname = None
    if wire.cname is not msgspec.UNSET:
        url = wire.cname.url
        cname = CnameCheck(wire.cname.name, wire.cname.target)
    if url is msgspec.UNSET:
        raise InvalidValue("the entry has no URL")
    return Monitor.from_url(
        url,
        interval_s=wire.interval,
        timeout_s=wire.timeout,
        host_header=wire.host,
        expect=wire.expect,
        rise=wire.rise,
        fall=wire.fall,
        hold=None if wire.hold is msgspec.UNSET else wire.hold,
        http=options,
        service=service_for_scheme(wire.service or ""),  # an unknown service gets a plain TCP check
        role=wire.role or None,
        password=SourcedValue("", password) if password else None,
        user=user,
        greeting_s=wire.greeting or 0.0,
        send=send_text,
        expect_text=expect_text,
        proxy_protocol=proxy_protocol,
        cname=cname,
        allow_names=cname is not None,
    )


def encode_statuses(
    monitor_list: FetchedMonitorList,
    votes: bytes,
    reasons: Mapping[int, Reason],
    *,
    changed_indexes: Container[int] = (),
    is_complete: bool = False,
    expiries_by_index: Mapping[int, float] = MappingProxyType({}),
    origins_by_index: Mapping[int, OriginNote] = MappingProxyType({}),
    https_redirects: Container[int] = (),
    has_reasons: bool = False,
) -> bytes:
    """Encode an agent's votes as a POST body, in the format and order of the fetched list.

    ``votes`` and ``reasons`` are indexed like ``monitor_list.monitors``. ``changed_indexes`` holds
    the indexes whose vote differs from the last POST.

    An unknown vote is sent as a blank status, which means "not checked yet". Once all monitors have
    been checked (``is_complete``), the rich format omits unknown votes instead, or gives their
    reason if ``has_reasons``.
    """
    messages = {i: encode_reason(reason) for i, reason in reasons.items()}
    body = b""
    for message_length_max in (MESSAGE_LENGTH_MAX, 60, 0):
        unknown_messages = messages if is_complete and has_reasons and message_length_max else {}
        statuses = [
            _to_status(
                monitor_list,
                slot,
                i,
                votes,
                messages,
                changed_indexes,
                message_length_max,
                expiries_by_index,
                origins_by_index,
                https_redirects,
                unknown_messages,
            )
            for slot, i in enumerate(monitor_list.monitor_indexes)
            # The legacy format is positional, so no entry can be omitted.
            if not monitor_list.is_rich
            or (i is not None and (not is_complete or votes[i] != UNKNOWN or i in unknown_messages))
        ]
        body = _encode(statuses)
        # In a mass failure, shorten the messages until the body fits the size limit.
        if len(body) <= GO_HEALTHD_BODY_BYTES_MAX:
            break
    return body


def _to_status(
    monitor_list: FetchedMonitorList,
    slot: int,
    i: int | None,
    votes: bytes,
    messages: Mapping[int, str],
    changed_indexes: Container[int],
    message_length_max: int,
    expiries_by_index: Mapping[int, float],
    origins_by_index: Mapping[int, OriginNote],
    https_redirects: Container[int],
    unknown_messages_by_index: Mapping[int, str],
) -> LegacyStatus | RichStatus:
    """Build the status that an agent reports for one entry of the monitor list.

    ``unknown_messages_by_index`` has the messages of inconclusive checks, by monitor index.
    """
    ip = ""
    port = 0
    is_healthy = False
    message = ""
    if i is not None and votes[i] != UNKNOWN:
        monitor = monitor_list.monitors.monitors[i]
        ip = monitor.host
        port = monitor.port
        is_healthy = votes[i] == UP
        message = messages.get(i, "")[:message_length_max]
        if messages.get(i) == _PRESUMED_MESSAGE:
            is_healthy = True
            message = _PRESUMED_MESSAGE
        if is_healthy and not monitor_list.is_rich:
            message = "unknown" if monitor.protocol == "none" else "success"
    elif i is not None:
        message = unknown_messages_by_index.get(i, "")[:message_length_max]
    did_change = i in changed_indexes
    if monitor_list.is_rich:
        cert_expiry = 0 if i is None else int(expiries_by_index.get(i, 0))
        origin = "" if i is None else origins_by_index.get(i, "")
        return RichStatus(
            monitor_list.ids[slot],
            ip,
            port,
            is_healthy,
            message,
            did_change,
            cert_expiry,
            origin,
            redirects_to_https=is_healthy and i in https_redirects,
        )
    return LegacyStatus(ip, port, is_healthy, message, did_change)


def encode_recheck_ids(ids: Iterable[str]) -> bytes:
    return _encode(list(ids))


def decode_recheck_ids(body: bytes) -> list[str]:
    """Parse the monitor ids in a `RECHECK_MEDIA_TYPE` response. Raises `SourceError`."""
    return _decode_or_raise(_decode_ids, body, "doubt")[:RECHECKS_MAX]


def _decode_or_raise(decode: Callable[[bytes], Decoded], body: bytes, entry_kind: str) -> Decoded:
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
