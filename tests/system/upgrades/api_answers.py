"""Compares whole responses of the control API from before and after an upgrade or a rollback.

Every value that the earlier release returned must be returned again, unless it is listed here with
a reason. Keys that only the later release has are allowed.
"""

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from dnslbctl.client import Client
from dnslbctl.errors import Failed
from tests.patience import WAIT_TIMEOUT_S, poll_attempts

type Answers = dict[str, Any]
"""The responses of the leader, by resource."""
type AnswerReader = Callable[[], Answers | None]
"""Returns None while no leader responds."""

_NAMES = ("www", "jobs", "queue", "legacy")
RESOURCES = (
    *("status", "members", "endpoints", "servers", "drains"),
    *("changes", "overrides", "incidents"),
    *(f"why/{name}.example.org" for name in _NAMES),
)

_MAY_DIFFER = (
    # The release, and the process that responds.
    r"(status|members\[\d\])\.version",
    r"members\[\d\]\.config_digest",
    r"status\.(instance_id|socket|port|revision|uptime_seconds)",
    # The outcome of an election. A Raft rollback creates a new cluster.
    r"status\.(leader\..*|leader_seen_at|cluster_id)",
    r"(status|why/.*)\.term",
    r"members\[\d\]\.(role|self|last_contact_seconds|match_index|lag)",
    # The time of the request, and of the latest check.
    r"(status|why/.*)\.at",
    r"status\.agents\[\d\]\.(age_seconds|seen_at|skew_seconds)",
    r".*\.votes\..*\.age_seconds",
    r"(drains\..*|servers\[\d+\]\.stop)\.(cached_seconds|sentence)",
    # Only the responding member knows these of its own vote. A slow check adds a message.
    r".*\.votes\..*\.(round_trip_seconds|status|message)",
    # What a process has observed or done since its start.
    r".*(endpoints|servers|attention)\[\d+\]\.since",
    r".*endpoints\[\d+\]\.(flaps|history|votes\..*\.history)",
    r"status\.flapping",
    r".*changes\[\d\]\.created_at",
    r"status\.zones\[\d\]\.(last_read_at|last_success_at)",
    r"why/.*\.(plan_id|history.*)",
)
_MAY_DIFFER_PATTERN = re.compile("|".join(_MAY_DIFFER))


def read_answers(socket: Path, *, has_names: bool) -> Answers | None:
    """Return the responses at a control socket, or None if it refuses one.

    ``has_names`` is whether the daemon has the names of `open_state`.
    """
    client = Client(str(socket), WAIT_TIMEOUT_S)
    try:
        resources = RESOURCES if has_names else ("overrides", "incidents")
        return {resource: client.get(f"/{resource}").value for resource in resources}
    except Failed:
        return None


def open_incidents(answers: Answers) -> list[Any]:
    return [incident for incident in answers["incidents"] if incident["ended_at"] is None]


def wait_for_same_answers(expected: Answers, read: AnswerReader) -> None:
    """Wait until the leader returns ``expected`` again; a new process must first run its checks."""
    for has_time_left in poll_attempts():
        answers = read()
        differences = ["no response"] if answers is None else find_differences(expected, answers)
        if not differences:
            return
        assert has_time_left, "\n".join(differences)


def find_differences(old: Answers, new: Answers) -> list[str]:
    """Describe each value of ``old`` that ``new`` has lost or changed."""
    incident_ids = {incident["id"] for incident in open_incidents(old)}
    old, new = (_comparable(answers, incident_ids) for answers in (old, new))
    return [text for resource in old for text in _compare(old[resource], new[resource], resource)]


def _comparable(answers: Answers, incident_ids: set[str]) -> Answers:
    """Leave out the history, to which an upgrade adds, and which a Lease replica does not keep."""

    def select(key: str, value: Any) -> Any:
        if key == "changes":
            return [change for change in value if change["state"] == "held"]
        if key == "incidents":
            return [incident for incident in value if incident["id"] in incident_ids]
        if key == "attention":
            # As the manual says, a rollback takes the new release's writes for outside changes.
            return [alert for alert in value if alert["kind"] != "drift-restored"]
        if isinstance(value, str):
            # This wording depends on whether the leader has seen the failure begin.
            return value.replace("has been down since checks began", "failed")
        if isinstance(value, dict):
            return {name: select(name, item) for name, item in value.items()}
        return value

    return {resource: select(resource, answer) for resource, answer in answers.items()}


def _compare(old: object, new: object, path: str) -> Iterator[str]:
    if _MAY_DIFFER_PATTERN.fullmatch(path):
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from _compare(value, new.get(key, "(missing)"), f"{path}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, (old_item, new_item) in enumerate(zip(old, new, strict=True)):
            yield from _compare(old_item, new_item, f"{path}[{index}]")
    # A drained server becomes safe to stop when its TTL has passed.
    elif old != new and [old, new] not in (["waiting", "safe"], ["safe", "waiting"]):
        yield f"{path}: {old!r} is now {new!r}"
