"""``dnslb plan --apply ID``: has the running leader make exactly the changes that a plan showed.

The ID is a digest of all DNS changes in the plan. If the leader's unfinished changes have the same
digest, its held changes are approved. Each approval identifies a change by its content, so no other
change can be released, whatever happens in between (`guard.md` 4.6).
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.api.messages import Change, Endpoint, StandingOrder, Status
from dnslb.api.text import join_limited, plural
from dnslb.api.version import STALE_HEADER
from dnslb.cli.framework.control_client import DaemonNotRunning, call_control_api, find_socket
from dnslb.config.config import Config
from dnslb.errors import CommandRefused, LocalError
from dnslb.model.balancers.discovered_names import table_of
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.fingerprint import digest_of
from dnslb.model.operator_commands import covering_scopes

APPROVALS_MAX = 100
"""The maximum number of change ids in one approve command."""
ADVICE_TIMEOUT_S = 5.0
APPLY_WAIT_S_MAX = 30.0
POLL_INTERVAL_S = 0.2
DIFFERENCES_SHOWN_MAX = 20
_AUTO_APPLY_NOTE = "it applies these changes automatically, except those that it holds for approval"
_OPEN_STATES = ("applying", "pending", "held")
_PLAN_ID_PATTERN = re.compile(r"[0-9a-f]{12}")
_CHANGE_ID_PATTERN = re.compile(r"[0-9a-f]{8}")


class NetChange(NamedTuple):
    """The combined effect of all unfinished changes on one RRset. An empty ``after`` deletes it."""

    zone: str
    name: str
    type: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    ttl: int

    @property
    def key(self) -> tuple[str, str, str]:
        return self[:3]


def net_changes(changes: Iterable[Change]) -> tuple[NetChange, ...]:
    """Merge the unfinished changes into one net change per RRset.

    The leader may have several changes for one RRset: some addresses change immediately, while
    others are held for approval.
    """
    by_key: dict[tuple[str, str, str], NetChange] = {}
    for change in sorted((c for c in changes if c["state"] in _OPEN_STATES), key=_effect_order):
        for rtype, old_values, new_values in _split_by_record_type(change):
            key = (change["zone"], change["name"], rtype)
            baseline = by_key[key].before if key in by_key else old_values
            by_key[key] = NetChange(*key, baseline, new_values, change["ttl"] if new_values else 0)
    return tuple(sorted(by_key.values()))


def _effect_order(change: Change) -> int:
    """Return a sort key for the order in which changes take effect.

    Changes that need no approval come first, then held ones, then held configuration changes.
    """
    if change["state"] != "held":
        return 0
    return 2 if change["cause"] == "configuration" else 1


def _split_by_record_type(change: Change) -> Iterator[tuple[str, tuple[str, ...], tuple[str, ...]]]:
    """Split a change into (record type, old addresses, new addresses).

    A held configuration change contains both the IPv4 and the IPv6 addresses of a name.
    """
    for rtype in MANAGED_RTYPES:
        old_values = tuple(value for value in change["before"] if rtype_of(value) == rtype)
        new_values = tuple(value for value in change["after"] if rtype_of(value) == rtype)
        if old_values != new_values or rtype == change["type"]:
            yield rtype, old_values, new_values


def plan_id(changes: Sequence[NetChange]) -> str:
    """Return the ID of a plan: a digest of its changes, as 12 hex digits."""
    return digest_of(tuple(map(tuple, changes)), 6).hex()


async def fetch_apply_advice(config: Config, changes: Sequence[NetChange]) -> str | None:
    """Return advice on getting the running leader to make these changes, or None if no daemon
    responds.
    """
    socket_path = find_socket(config)
    with trio.move_on_after(ADVICE_TIMEOUT_S), suppress(CommandRefused, LocalError):
        status: Status = (await call_control_api(socket_path, "/status")).body
        _check_leader(status)
        api_changes: list[Change] = (await call_control_api(socket_path, "/changes")).body
        daemon_changes = net_changes(api_changes)
        delayed = await fetch_delayed_changes(config, changes, daemon_changes)
        if daemon_changes != (due := tuple(c for c in changes if c not in delayed)):
            reason = await explain_plan_difference(config, due, daemon_changes)
            return f"the running dnslb has a different plan: {reason}"
        if (pause_message := _describe_blocking_pause(changes, status)) is not None:
            return pause_message
        zones = {change.zone for change in changes}
        if errors := [z["error"] for z in status["zones"] if z["error"] and z["name"] in zones]:
            return f"the running dnslb cannot apply all of these changes: {errors[0]}"
        if not (held_ids := [change["id"] for change in api_changes if change["state"] == "held"]):
            return "the running dnslb applies these changes automatically"
        return (
            f"this plan needs approval ({'held change' if len(held_ids) == 1 else 'held changes'} "
            f"{join_limited(held_ids)}); repeat this command with --apply {plan_id(changes)}"
        )
    return None


async def fetch_delayed_changes(
    config: Config, changes: Sequence[NetChange], daemon_changes: Sequence[NetChange]
) -> frozenset[NetChange]:
    """Return the changes that the daemon lacks because it waits for `up-after` or `down-after`.

    A plan shows those without waiting, so they do not make it differ from the daemon's.
    """
    daemon_keys = {change.key for change in daemon_changes}
    missing = [change for change in changes if change.key not in daemon_keys]
    if not missing:
        return frozenset()
    endpoints: list[Endpoint] = (await call_control_api(find_socket(config), "/endpoints")).body
    waiting = {(e["lb"], e["address"]) for e in endpoints if e["settles_at"] is not None}
    return frozenset(
        change
        for change in missing
        if any((change.name, a) in waiting for a in set(change.before) ^ set(change.after))
    )


async def fetch_leader_changes(
    config: Config, *, to_write: bool = False
) -> tuple[Status, list[Change]]:
    """Fetch the running daemon's status and the leader's unfinished changes.

    Raises `DnslbError` if no daemon is running or there is no usable leader. With ``to_write``, a
    daemon in dry-run mode is rejected too.
    """
    socket_path = find_socket(config)
    try:
        status: Status = (await call_control_api(socket_path, "/status")).body
    except DaemonNotRunning as error:
        dry_run_hint = "with --dry-run if it must not write to DNS"
        advice = f"and {_AUTO_APPLY_NOTE}" if to_write else dry_run_hint
        raise LocalError(f"{error}; start it, {advice}") from error
    if to_write or not status["dry_run"]:
        _check_leader(status)
    response = await call_control_api(socket_path, "/changes")
    if stale_reason := response.headers.get(STALE_HEADER.lower()):
        raise CommandRefused(f"cannot reach the leader, so nothing was changed: {stale_reason}")
    return status, [change for change in response.body if change["state"] in _OPEN_STATES]


async def apply_plan(config: Config, expected_id: str) -> tuple[NetChange, ...] | None:
    """Have the leader apply the plan ``expected_id``, and return None once DNS matches it.

    If the leader's plan differs, change nothing and return the leader's changes. Raises
    `DnslbError` if the plan cannot be applied.
    """
    status, rows = await fetch_leader_changes(config, to_write=True)
    changes = net_changes(rows)
    if plan_id(changes) != expected_id:
        return changes
    if (pause_message := _describe_blocking_pause(changes, status)) is not None:
        raise CommandRefused(f"nothing was changed: {pause_message}")
    socket_path = find_socket(config)
    held_changes = [change for change in rows if change["state"] == "held"]
    _fail_if_rejected(held_changes, (await call_control_api(socket_path, "/overrides")).body)
    queued_ids = [change["id"] for change in held_changes]
    while batch_ids := queued_ids[:APPROVALS_MAX]:
        reason = f"dnslb plan --apply {expected_id}"
        command = {"kind": "approve", "subjects": batch_ids, "reason": reason}
        await call_control_api(socket_path, "/commands", command)
        if queued_ids := queued_ids[APPROVALS_MAX:]:
            # Approving one name's configuration also approves that of its table's other names.
            rows = (await call_control_api(socket_path, "/changes")).body
            queued_ids = [c["id"] for c in rows if c["state"] == "held" and c["id"] in queued_ids]
    rows = await _wait_until_applied(socket_path, changes)
    for change in changes:
        print(_describe_outcome(change, rows))
    return None


def validate_plan_id(text: str) -> None:
    """Raise `CommandRefused` unless ``text`` has the format of a plan ID."""
    if _PLAN_ID_PATTERN.fullmatch(text):
        return
    is_change_id = _CHANGE_ID_PATTERN.fullmatch(text)
    hint = f"; to approve a single change, run dnslbctl approve {text}" if is_change_id else ""
    raise CommandRefused(
        f"--apply takes the ID that dnslb plan prints (12 hex digits), not {text[:40]!r}{hint}"
    )


def _check_leader(status: Status) -> None:
    leader = status["leader"]
    if status["dry_run"]:
        raise CommandRefused(
            "the running dnslb is in dry-run mode and writes nothing. If you restart it "
            f"without --dry-run, {_AUTO_APPLY_NOTE}"
        )
    if leader is None:
        raise CommandRefused(
            "there is no leader, so nothing was changed; see dnslbctl status, and try again"
        )
    if status["role"] != "leader" and status["election"] != "raft":
        raise CommandRefused(
            "nothing was changed, because this instance is not the leader; apply the plan on the "
            f"leader, {leader['id']}"
        )


def _describe_blocking_pause(changes: Iterable[NetChange], status: Status) -> str | None:
    """Return a message about the pause that blocks any of these changes, or None."""
    providers = {zone["name"]: zone["provider"] for zone in status["zones"]}
    names = {s for c in changes for s in covering_scopes(providers.get(c.zone, ""), c.zone, c.name)}
    for pause in status["pauses"]:
        if (scope := pause["scope"]) in names:
            command = f"dnslbctl resume {scope}".rstrip()
            description = f'DNS updates for {scope or "all names"} (reason "{pause["reason"]}")'
            return f"{pause['by']} paused {description}; to resume them, run {command}"
    return None


def _fail_if_rejected(held_changes: Iterable[Change], overrides: Iterable[StandingOrder]) -> None:
    """Raise `CommandRefused` if an operator has rejected one of the held changes.

    The operator who applies the plan may not know about the rejection.
    """
    rejected_by = {o["subject"]: o["by"] for o in overrides if o["kind"] == "drop"}
    for change in held_changes:
        if operator := rejected_by.get(change["id"]):
            raise CommandRefused(
                f"nothing was changed, because {operator} rejected the change to {change['name']} "
                f"{change['type']} earlier; to apply it anyway, run dnslbctl approve {change['id']}"
            )


async def _wait_until_applied(socket_path: Path, changes: Sequence[NetChange]) -> list[Change]:
    """Wait until the changes are applied, and return the leader's list of changes.

    Raises `CommandRefused` with the reason if one fails or times out.
    """
    rows: list[Change] = []
    open_changes: list[Change] = []
    with trio.move_on_after(APPLY_WAIT_S_MAX):
        while True:
            rows = (await call_control_api(socket_path, "/changes")).body
            pending_keys = {change.key for change in net_changes(rows)} & {c.key for c in changes}
            names = {name for _, name, _ in pending_keys}
            open_changes = [c for c in rows if c["state"] in _OPEN_STATES and c["name"] in names]
            if all(change["error"] for change in open_changes):
                break
            await trio.sleep(POLL_INTERVAL_S)
    if open_changes:
        reason = open_changes[0]["error"] or open_changes[0]["reason"]
        raise CommandRefused(
            f"the plan is not fully applied yet: the change to {open_changes[0]['name']} "
            f"{open_changes[0]['type']} is outstanding ({reason}); see dnslbctl changes"
        )
    return rows


def _describe_outcome(change: NetChange, rows: Iterable[Change]) -> str:
    """Describe an RRset's records after its latest applied change.

    ``rows`` lists the newest first.
    """
    rrset_label = f"{change.name} {change.type}"
    done = (r for r in rows if (r["zone"], r["name"], r["type"]) == change.key and r["applied_at"])
    latest_change = next(done, None)
    if latest_change is None:
        return f"{rrset_label} no longer needs a change"
    return f"{rrset_label} is now {join_limited(latest_change['after'])}"


def format_plan_differences(
    cli_plan: Sequence[NetChange], live_plan: Sequence[NetChange]
) -> Iterator[str]:
    """Yield lines that compare our plan with the leader's, for each RRset where they differ."""
    cli_by_key = {change.key: change for change in cli_plan}
    live_by_key = {change.key: change for change in live_plan}
    all_keys = cli_by_key.keys() | live_by_key.keys()
    differing_keys = sorted(key for key in all_keys if cli_by_key.get(key) != live_by_key.get(key))
    for key in differing_keys[:DIFFERENCES_SHOWN_MAX]:
        zone, name, rtype = key
        yield f"{name} {rtype}  (zone {zone})"
        yield f"  this plan:         {_describe_change(cli_by_key.get(key))}"
        yield f"  the running dnslb: {_describe_change(live_by_key.get(key))}"
    if (omitted_count := len(differing_keys) - DIFFERENCES_SHOWN_MAX) > 0:
        yield f"and {plural(omitted_count, 'more difference')}"


def _describe_change(change: NetChange | None) -> str:
    if change is None:
        return "no change"
    return f"{join_limited(change.before)} becomes {join_limited(change.after)} (ttl {change.ttl})"


async def explain_plan_difference(
    config: Config, local_changes: Sequence[NetChange], daemon_changes: Sequence[NetChange]
) -> str:
    """Return the likely reason why the leader's plan differs from ours, with advice."""
    socket_path = find_socket(config)
    status: Status = (await call_control_api(socket_path, "/status")).body
    if status["gate"] is not None:
        return f"it is not updating DNS yet ({status['gate']})"
    differences = sorted(set(local_changes) ^ set(daemon_changes))
    for zone in status["zones"]:
        if zone["error"] and any(change.zone == zone["name"] for change in differences):
            return f"it has a problem with zone {zone['name']}: {zone['error']}"
    names = sorted({change.name for change in differences})
    for name in names[:DIFFERENCES_SHOWN_MAX]:
        if not await _daemon_has_same_endpoints(socket_path, config, name):
            return (
                f"it has a different configuration for {name}; run dnslbctl reload to make it "
                "reread its configuration file"
            )
    return f"it may have different settings or health check results; see dnslbctl why {names[0]}"


async def _daemon_has_same_endpoints(socket: Path, config: Config, name: str) -> bool:
    """Return whether the running daemon has the same endpoints for ``name`` as ``config``."""
    lb = next((lb for lb in config.loadbalancers if lb.name == name), None)
    if lb is None and table_of(name, config.name_tables):
        return True  # Its endpoints are not part of the configuration.
    bare_addresses = set() if lb is None else {server.address for server in lb.auto_checks.servers}

    def key(endpoint: str, address: str, priority: int) -> tuple[str, str, int]:
        """Return a key for comparing an endpoint in the configuration with one in the daemon.

        For a bare address the key omits the check, because only the daemon knows which check it has
        auto-detected.
        """
        return "" if address in bare_addresses else endpoint, address, priority

    cfg_keys = set() if lb is None else {key(e.label, e.address, e.priority) for e in lb.endpoints}
    try:
        endpoints: list[Endpoint] = (await call_control_api(socket, f"/endpoints?lb={name}")).body
    except CommandRefused:
        return lb is None
    live_keys = {key(e["endpoint"], e["address"], e["priority"]) for e in endpoints}
    return cfg_keys <= live_keys if lb is not None and lb.sources else cfg_keys == live_keys
