"""Parses control API requests into model values. No I/O.

Unknown keys are rejected, so that a mistyped ``expires_at`` cannot create a permanent override.
"""

import re
from collections.abc import Iterator, Mapping, Sequence

from dnslb.api import codec
from dnslb.api.codec import Malformed
from dnslb.api.messages import START_GRACE_S
from dnslb.api.text import without_joiners
from dnslb.control.reload_requests import ReloadOptions
from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import redact_selector
from dnslb.model.command_stamp import Stamp
from dnslb.model.election.cluster import ClusterCommand
from dnslb.model.operator_commands import COMMAND_KINDS, FORCE_KINDS, Command, CommandKind

TEXT_LENGTH_MAX = 1000
APPLY_LOG_ARG_LENGTH_MAX = 64 * 1024
"""Maximum length of an argument of ``apply_log``, which the Raft log stores as a no-op.

The cluster enforces its own limit in bytes.
"""
SUBJECTS_MAX = 100
PREVIEW_LISTS_MAX = 50
PREVIEWABLE_KINDS = (
    *("drain", "force-up", "force-down", "clear", "approve", "drop", "release"),
    *("maintenance", "end-maintenance"),
)
"""The command kinds that can be previewed."""
SCHEDULABLE_KINDS = ("drain", "clear", "maintenance", "end-maintenance")
"""The command kinds that take ``starts_at``."""
TIMEOUT_DEFAULT_S = 30.0
TIMEOUT_S_MAX = 3600.0
_AGE_S_MAX = 1e9
_COMMAND_ID_PATTERN = re.compile(r"[0-9A-Za-z-]{0,64}")
_SECONDS_LIMIT = 10_000_000_000
_KEYS = frozenset(
    (
        *("kind", "subjects", "reason", "lb", "starts_at", "expires_at", "for_seconds"),
        *("insist", "delete", "timeout", "wait", "keep_others"),
    )
)
_SUBJECT_LIMITS_BY_KIND: Mapping[CommandKind, tuple[int, int, str]] = {
    "drain": (1, 1, "one endpoint or site"),
    "force-up": (1, 1, "one endpoint or site"),
    "force-down": (1, 1, "one endpoint or site"),
    "clear": (1, 1, "one endpoint or site"),
    "maintenance": (1, SUBJECTS_MAX, "names, or label:KEY=VALUE"),
    "end-maintenance": (1, SUBJECTS_MAX, "names, or label:KEY=VALUE"),
    "pause": (0, 1, "at most one name or zone"),
    "resume": (0, 1, "at most one name or zone"),
    "approve": (1, SUBJECTS_MAX, "the ids of held changes"),
    "drop": (1, SUBJECTS_MAX, "the ids of held changes"),
    "release": (1, 1, "one name"),
    "sync": (0, SUBJECTS_MAX, "a list of zones (an empty list means all zones)"),
    "learn": (1, 1, "one name"),
    "ack": (1, 1, "the id of one incident"),
}


def parse_command(body: bytes, issuer: str, wall_s: float) -> tuple[Command, float]:
    """Parse a command request. Return the command and how many seconds to wait for its effect.

    Raises `Malformed` if the request is invalid.
    """
    return _to_command(_decode_object(body), issuer, wall_s)


def parse_command_parameters(parameters: Mapping[str, str]) -> tuple[str, Stamp | None, float]:
    """Return a command's id, stamp and age in seconds. Raises `Malformed` if one is invalid."""
    command_id = parameters.get("id", "")
    text = parameters.get("stamp")
    if not _COMMAND_ID_PATTERN.fullmatch(command_id):
        raise Malformed("id: expected at most 64 letters, digits and hyphens")
    try:
        stamp = None if text is None else Stamp.from_text(text)
    except InvalidValue as error:
        raise Malformed(f"stamp: {error}; expected the value from GET /v1/stamp") from error
    return command_id, stamp, min(parse_count_parameter(parameters, "age_ms") / 1000, _AGE_S_MAX)


def parse_preview_request(body: bytes, wall_s: float) -> list[list[Command]]:
    """Parse a preview request into lists of commands. Raises `Malformed` if it is invalid."""
    raw_lists = _decode_object(body).get("orders")
    command_lists = raw_lists if isinstance(raw_lists, list) else []
    if not 0 < len(command_lists) <= PREVIEW_LISTS_MAX:
        raise Malformed(f"orders: expected 1 to {PREVIEW_LISTS_MAX} lists of commands")
    return [[*_parse_command_list(commands, wall_s)] for commands in command_lists]


def _parse_command_list(raw_commands: object, wall_s: float) -> Iterator[Command]:
    if not isinstance(raw_commands, list) or not 0 < len(raw_commands) <= SUBJECTS_MAX:
        raise Malformed(f"orders: expected 1 to {SUBJECTS_MAX} commands in each list")
    for fields in raw_commands:
        if not isinstance(fields, dict) or fields.get("kind") != raw_commands[0].get("kind"):
            raise Malformed("orders: all commands in a list must be of the same kind")
        command, _ = _to_command(fields, "", wall_s)
        if command.kind not in PREVIEWABLE_KINDS or len(command.subjects) != 1:
            kind_rule = f"its kind must be one of {', '.join(PREVIEWABLE_KINDS)}"
            raise Malformed(f"orders: each command needs exactly one subject, and {kind_rule}")
        yield command


def _to_command(fields: Mapping[str, object], issuer: str, wall_s: float) -> tuple[Command, float]:
    for key in fields:
        if key not in _KEYS:
            raise Malformed(f"unknown key {key[:40]!r}; valid keys: {', '.join(sorted(_KEYS))}")
    kind = next((candidate for candidate in COMMAND_KINDS if candidate == fields.get("kind")), None)
    if kind is None:
        raise Malformed(f"kind: expected one of {', '.join(COMMAND_KINDS)}")
    subjects = _texts(fields, "subjects")
    count_min, count_max, expected_text = _SUBJECT_LIMITS_BY_KIND[kind]
    if not count_min <= len(subjects) <= count_max:
        raise Malformed(f"subjects: {kind} takes {expected_text}")
    reason = _parse_reason(fields)
    # A drain always has a reason, except in a preview.
    is_for_one_job = kind == "drain" or (kind == "clear" and bool(reason))
    keeps_by_default = is_for_one_job and fields.get("keep_others") is None
    starts_wall = _parse_start(fields)
    asks_to_keep = _bool(fields, "keep_others")
    command = Command(
        kind=kind,
        subjects=tuple(map(redact_selector, subjects)),
        by=issuer,
        reason=reason,
        lb=_parse_text_field(fields, "lb") or None,
        starts_wall=starts_wall,
        expires_wall=_parse_expiry(fields, max(wall_s, starts_wall or wall_s)),
        is_confirmed=_bool(fields, "insist"),
        delete=_bool(fields, "delete"),
        wait=_bool(fields, "wait"),
        for_s=_parse_seconds_field(fields, "for_seconds"),
        keep_others=keeps_by_default or asks_to_keep or kind in FORCE_KINDS,
        requires_match=keeps_by_default and kind == "clear",
    )
    if asks_to_keep and kind not in ("drain", "clear"):
        raise Malformed("keep_others: only drain and clear take this key")
    if asks_to_keep and not reason:
        raise Malformed("keep_others: requires a reason, which identifies your own overrides")
    if command.wait and kind not in ("drain", "clear"):
        raise Malformed("wait: only drain and clear can wait for DNS propagation")
    if kind == "end-maintenance" and command.expires_wall is not None:
        raise Malformed("end-maintenance takes neither for_seconds nor expires_at")
    _check_window(command, wall_s)
    timeout_s = _parse_seconds_field(fields, "timeout")
    return command, min(timeout_s or TIMEOUT_DEFAULT_S, TIMEOUT_S_MAX)


def _parse_start(fields: Mapping[str, object]) -> float | None:
    start_text = _parse_text_field(fields, "starts_at")
    return codec.from_time(start_text) if start_text else None


def _check_window(command: Command, wall_s: float) -> None:
    """Raise `Malformed` if the command's start does not fit its kind, its end or the clock."""
    if command.starts_wall is None:
        return
    if command.kind not in SCHEDULABLE_KINDS:
        raise Malformed(f"starts_at: {command.kind} cannot be scheduled")
    if command.wait:
        raise Malformed("starts_at and wait are mutually exclusive")
    if command.kind == "drain" and not command.keep_others:
        raise Malformed("a scheduled drain always keeps other overrides; omit --no-keep-others")
    if command.expires_wall is None:
        return  # The command cancels a window, which may have started at any time.
    if command.starts_wall < wall_s - START_GRACE_S:
        start_text, now_text = codec.to_time(command.starts_wall), codec.to_time(int(wall_s))
        raise Malformed(f"the start time {start_text} is in the past; dnslb's clock is {now_text}")
    if command.expires_wall <= command.starts_wall:
        raise Malformed("expires_at: expected a time after starts_at")


def parse_cluster_command(body: bytes, issuer: str) -> ClusterCommand:
    """Parse a Raft command, leaving its arguments as strings.

    Raises `Malformed` if it is invalid.
    """
    fields = _decode_object(body)
    for key in fields:
        if key not in ("command", "arguments", "async"):
            raise Malformed(f"unknown key {key[:40]!r}; valid keys: arguments, async, command")
    name = _parse_text_field(fields, "command")
    if not name:
        raise Malformed("command: expected the name of a raft command")
    limit = APPLY_LOG_ARG_LENGTH_MAX if name == "apply_log" else TEXT_LENGTH_MAX
    return ClusterCommand(name, _texts(fields, "arguments", limit), issuer, _bool(fields, "async"))


def parse_probe_request(body: bytes) -> tuple[str, str | None]:
    """Return the endpoint and the load balancer to probe. Raises `Malformed` if invalid."""
    fields = _decode_object(body)
    if unknown_keys := fields.keys() - {"endpoint", "lb"}:
        raise Malformed(f"unknown key {min(unknown_keys)[:40]!r}; valid keys: endpoint, lb")
    if not (endpoint := _parse_text_field(fields, "endpoint")):
        raise Malformed("endpoint: expected an address or the URL of a check")
    return endpoint, _parse_text_field(fields, "lb") or None


def parse_flag_parameter(parameters: Mapping[str, str], name: str) -> bool:
    """Parse a query parameter that is 0, 1 or absent. Raises `Malformed` for any other value."""
    value = parameters.get(name, "0")
    if value not in ("0", "1"):
        raise Malformed(f"{name}: expected 0 or 1, got {value[:40]!r}")
    return value == "1"


def parse_count_parameter(parameters: Mapping[str, str], name: str) -> int:
    """Parse a non-negative integer query parameter (default 0).

    Raises `Malformed` if it is invalid.
    """
    value = parameters.get(name, "0")
    if not (value.isascii() and value.isdecimal()) or len(value) > 18:
        raise Malformed(f"{name}: expected a whole number, got {value[:40]!r}")
    return int(value)


def parse_reload_request(body: bytes) -> ReloadOptions:
    """Parse a request to reload, whose body may be empty. Raises `Malformed` if it is invalid."""
    fields = _decode_object(body) if body.strip() else {}
    if unknown_keys := fields.keys() - {"all", "check", "insist"}:
        raise Malformed(f"unknown key {min(unknown_keys)[:40]!r}; valid keys: all, check, insist")
    return ReloadOptions(_bool(fields, "all"), _bool(fields, "check"), _bool(fields, "insist"))


def _decode_object(body: bytes) -> dict[str, object]:
    value = codec.decode(body, codec.REQUEST_BYTES_MAX)
    if not isinstance(value, dict):
        raise Malformed("expected a JSON object")
    return value


def _parse_text_field(fields: Mapping[str, object], key: str) -> str:
    value = fields.get(key)
    return "" if value is None else _check_text(value, key)


def _parse_reason(fields: Mapping[str, object]) -> str:
    text = _parse_text_field(fields, "reason")
    return text if without_joiners(text).strip() else ""


def _texts(
    fields: Mapping[str, object], key: str, length_max: int = TEXT_LENGTH_MAX
) -> tuple[str, ...]:
    values = fields.get(key)
    if values is None:
        return ()
    if not isinstance(values, Sequence) or isinstance(values, str):
        raise Malformed(f"{key}: expected a list of strings")
    if len(values) > SUBJECTS_MAX:
        raise Malformed(f"{key}: expected at most {SUBJECTS_MAX} items")
    return tuple(_check_text(value, key, length_max) for value in values)


def _check_text(value: object, key: str, length_max: int = TEXT_LENGTH_MAX) -> str:
    if not isinstance(value, str) or len(value) > length_max:
        raise Malformed(f"{key}: expected a string of at most {length_max} characters")
    # The text is later printed on terminals and written to logs.
    if not without_joiners(value).isprintable():
        raise Malformed(f"{key}: expected one line without control characters")
    return value


def _bool(fields: Mapping[str, object], key: str) -> bool:
    value = fields.get(key)
    if value is None or isinstance(value, bool):
        return bool(value)
    raise Malformed(f"{key}: expected true or false")


def _parse_seconds_field(fields: Mapping[str, object], key: str) -> float | None:
    value = fields.get(key)
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise Malformed(f"{key}: expected a number of seconds")
    if not 0 < value < _SECONDS_LIMIT:  # This also rejects NaN and infinity.
        raise Malformed(f"{key}: expected a number of seconds above 0 and below {_SECONDS_LIMIT}")
    return float(value)


def _parse_expiry(fields: Mapping[str, object], start_wall: float) -> float | None:
    """Return the wall-clock time at which the override expires, or None if it never does."""
    for_s = _parse_seconds_field(fields, "for_seconds")
    expiry_text = _parse_text_field(fields, "expires_at")
    if for_s is not None and expiry_text:
        raise Malformed("expires_at and for_seconds are mutually exclusive")
    if for_s is not None:
        return start_wall + for_s
    return codec.from_time(expiry_text) if expiry_text else None
