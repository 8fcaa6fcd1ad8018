"""``dnslb plan``: shows which DNS records would change now and why, without changing anything.

It runs the daemon in dry-run mode on a copy of the stored state, until all endpoints are checked
and all zones read. It writes only to a temporary directory, so it is safe to run beside the daemon.
With ``--apply ID``, the running daemon makes the changes (`plan_apply`).
"""

import json
import logging
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import trio

from dnslb.advice.long_ttl import LONG_TTL
from dnslb.api import messages
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.legacy_text import without_dry_run
from dnslb.api.messages import Attention, Change
from dnslb.api.text import join_limited, plural
from dnslb.cli.check.provider_readonly import (
    ProviderFinding,
    check_marker_owner,
    check_untested_precondition,
)
from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.async_runner import run_async
from dnslb.cli.framework.help_pages import PLAN_PAGE
from dnslb.cli.framework.options import APPLY_FLAG, CHECK_FLAG, JSON_FLAG
from dnslb.cli.framework.provider_access import load_required_config
from dnslb.cli.zones.alert_lines import alert_lines
from dnslb.cli.zones.plan_apply import (
    apply_plan,
    explain_plan_difference,
    fetch_apply_advice,
    fetch_delayed_changes,
    fetch_leader_changes,
    format_plan_differences,
    net_changes,
    plan_id,
    validate_plan_id,
)
from dnslb.cli.zones.plan_changes import change_lines, unhealthy_lines
from dnslb.cli.zones.plan_delays import delay_notes, without_delays
from dnslb.cli.zones.plan_sources import unplanned_names
from dnslb.config.config import Config
from dnslb.config.validation import find_pitfalls
from dnslb.control.alert_facts import alert_message_with_facts
from dnslb.control.serializers import change_message
from dnslb.daemon.instance import Instance
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.election.kubernetes.state_store import STATE_ALERT_KIND as STATE_UNREADABLE
from dnslb.election.raft.storage.sqlite_store import copy_store
from dnslb.errors import DnslbError, ProviderError
from dnslb.model.dns.readiness import RELOAD_UNTESTED
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import NOT_READY, ControllerStatus, StatusAlert
from dnslb.net.listeners import LOOPBACK_IP
from dnslb.net.system.path_checks import exists
from dnslb.sources.prober import agent_memory

USAGE = PLAN_PAGE.usage
OBSERVE_TIMEOUT_S = 300.0
SETTLE_TIMEOUT_S = 30.0
STATE_RETRY_S = 5.0
"""How long a failure to read the stored state may last before it is reported."""
_CHANGE_JSON_FIELDS = ("zone", "name", "type", "before", "after", "ttl")
_PROBLEM_FIELDS = ("severity", "subject", "sentence")
_DRY_RUN_ALERT_KIND = Kind.DRY_RUN_VOTER
"""The kind of the alert that a voter is in dry-run mode.

``dnslb plan`` hides it, because the only instance in dry-run mode is the command's own temporary
one.
"""
_OPEN_STATES = ("pending", "held")
type _Problem = tuple[str, str, str]
"""The severity, subject and message of a problem."""


class _WriteDenied(ProviderFinding):
    """A finding that the provider would deny a write.

    Findings that a zone has another owner do not use this class.
    """


def run(
    argv: Sequence[str],
    *,
    requires_readiness: bool = False,
    names_by_file: Mapping[str, str] = {},
    folds_alerts: bool = False,
    ignores_ttl: bool = False,
) -> int:
    """Run ``dnslb plan``, and return 0 if nothing would change in DNS or 2 if something would.

    Raises `DnslbError` on any error. It also counts as an error if something could not be checked,
    or if ``--apply`` did not apply the plan. With ``requires_readiness``, so does a name that could
    not fail over. ``names_by_file`` maps temporary files to the names that warnings use for them.
    With ``folds_alerts``, an alert that many names have is printed once. With ``ignores_ttl``, a
    plan that changes only TTLs returns 0.
    """
    arguments = parse_arguments(argv, (JSON_FLAG, CHECK_FLAG, APPLY_FLAG), USAGE, defer_errors=True)
    arguments.reject_unknown_flags()
    as_json = arguments[JSON_FLAG]
    apply_id = arguments[APPLY_FLAG]
    if apply_id is not None:
        validate_plan_id(apply_id)
        if as_json or arguments[CHECK_FLAG]:
            conflict = f"{'--json' if as_json else '--check'} cannot be combined with --apply"
            raise DnslbError(f"{conflict}, which reports its result in the exit code")
    config = load_required_config(arguments.daemon_flags, os.environ)
    for warning in map(str, config.warnings):
        for file, name in names_by_file.items():
            warning = warning.replace(file, name)  # noqa: PLW2901
        _print_notice(f"warning: {warning}")
    if not config.provider_configs:
        raise DnslbError("no provider is configured, so nothing can change in DNS")
    if config.local_agent is None:
        return _plan_from_daemon(config, as_json, apply_id, is_check=arguments[CHECK_FLAG])
    if apply_id is not None:
        return _apply_via_daemon(config, apply_id)
    status, refusals = _plan_locally(config)
    print_text = partial(_print_plan, folds_alerts=folds_alerts)
    code = (_print_plan_json if as_json else print_text)(status, refusals, config)
    if requires_readiness:
        _check_readiness(status, refusals)
    if arguments[CHECK_FLAG]:
        _fail_check(_all_problems(status, refusals), _unplanned_names(status, config))
    if ignores_ttl and code == 2 and all(c["before"] == c["after"] for c in _open_changes(status)):
        return 0
    return code


def _print_notice(text: str) -> None:
    print(f"dnslb: {text}", file=sys.stderr)


def _fail_check(problems: Iterable[_Problem], unplanned: Sequence[str]) -> None:
    """Raise `DnslbError` if a name could not be planned, or with the first critical problem."""
    if unplanned:
        raise DnslbError(f"--check failed: {_describe_unplanned(unplanned)}")
    if errors := [message for severity, _, message in problems if severity == "critical"]:
        suffix = f" (and {plural(len(errors) - 1, 'more critical problem')})" if errors[1:] else ""
        raise DnslbError(f"--check failed: {errors[0]}{suffix}")


def _unplanned_names(status: ControllerStatus, config: Config) -> list[str]:
    alerts = (alert_message_with_facts(alert, status.loadbalancers) for alert in status.attention)
    return unplanned_names(config, alerts)


def _describe_unplanned(names: Sequence[str]) -> str:
    return (
        f"{join_limited(names, 3)} could not be planned, because a discovery source is invalid or "
        "unreadable"
    )


def _check_readiness(status: ControllerStatus, refusals: list[ProviderFinding]) -> None:
    """Raise `DnslbError` if a name could not fail over. The plan has already shown why."""
    advice = "(see above); fix the cause, then check again with dnslb plan"
    for alert in status.attention:
        if alert.kind == NOT_READY:
            raise DnslbError(f"{alert.subject} cannot fail over {advice}")
    for finding in refusals:
        if isinstance(finding, _WriteDenied):
            raise DnslbError(f"names in {finding.subject} cannot fail over {advice}")


def _apply_via_daemon(config: Config, apply_id: str) -> int:
    """Have the running daemon apply the plan ``apply_id``, and return 0 once DNS matches it.

    If the daemon's plan differs, print the differences and raise `DnslbError`.
    """
    daemon_changes = run_async(partial(apply_plan, config, apply_id))
    if daemon_changes is None:
        return 0
    _print_notice(
        f"the running daemon has no plan with the ID {apply_id}; computing the current plan"
    )
    status, refusals = _plan_locally(config)
    local_changes = net_changes(_open_changes(status))
    if plan_id(local_changes) != apply_id:
        if _print_plan(status, refusals, config) == 0:
            _print_notice("nothing was applied, because no changes are needed")
            return 0
        raise _outdated_plan_error(apply_id)
    delayed = run_async(partial(fetch_delayed_changes, config, local_changes, daemon_changes))
    local_changes = tuple(change for change in local_changes if change not in delayed)
    if delayed:
        daemon_changes = run_async(partial(apply_plan, config, plan_id(local_changes)))
        if daemon_changes is None:
            names = join_limited(sorted({change.name for change in delayed}), 3)
            print(f"the running dnslb changes {names} once up-after or down-after has passed")
            return 0
    for line in format_plan_differences(local_changes, daemon_changes):
        print(line)
    hint = run_async(partial(explain_plan_difference, config, local_changes, daemon_changes))
    raise DnslbError(f"nothing was changed, because the running dnslb has a different plan: {hint}")


def _outdated_plan_error(id_: str) -> DnslbError:
    return DnslbError(
        f"nothing was changed, because {id_} is not the ID of the current plan, which is shown "
        "above"
    )


def _plan_from_daemon(config: Config, as_json: bool, id_: str | None, *, is_check: bool) -> int:
    """Show or apply the running daemon's plan, and return the exit code.

    This is used on an instance that runs no health checks, where only the daemon has the agents'
    reports.
    """
    if id_ is not None and run_async(partial(apply_plan, config, id_)) is None:
        return 0
    _print_notice(
        f"{config.instance_id} runs no health checks, so the plan below comes from the "
        "running dnslb and its active configuration"
    )
    status, changes = run_async(partial(fetch_leader_changes, config))
    unread_zones = [zone["name"] for zone in status["zones"] if zone["error"]]
    _require_complete_plan(status, unread_zones)
    notes = [
        f"{alert['sentence']}; {alert['next']}" if alert["kind"] == LONG_TTL else alert["sentence"]
        for alert in status["attention"]
        if alert["kind"] in (LONG_TTL, RELOAD_UNTESTED)
    ]
    alerts = [alert for alert in status["attention"] if alert["severity"] != "info"]
    problems = [(alert["severity"], alert["subject"], alert["sentence"]) for alert in alerts]
    unplanned = unplanned_names(config, alerts)
    if as_json:
        exit_code = _print_json(changes, unread_zones, unplanned, problems, notes)
    else:
        _print_notes(notes)
        exit_code = _print_daemon_plan(config, alerts, changes, unread_zones)
    if is_check:
        _fail_check(problems, unplanned)
    if exit_code and id_ is not None:
        raise _outdated_plan_error(id_)
    return exit_code


def _require_complete_plan(status: messages.Status, unread_zones: Sequence[str]) -> None:
    """Raise `DnslbError` if the daemon still waits for reports, checks or zones."""
    if status["gate"] is not None:
        raise DnslbError(f"cannot compute a plan: {status['gate']}")
    if waiting_count := status.get("names_awaiting_checks"):
        names_text = plural(waiting_count, "name")
        raise DnslbError(f"cannot compute a plan: waiting for the first checks of {names_text}")
    missing = [alert["subject"] for alert in status["attention"] if alert["kind"] == Kind.NO_ZONE]
    if status["unread_names"] > len(missing) and not unread_zones:
        raise DnslbError(
            "the running dnslb has not read all zones yet, so it has no complete plan; see "
            "dnslbctl status"
        )


def _print_daemon_plan(
    config: Config, alerts: list[Attention], changes: list[Change], unread_zones: list[str]
) -> int:
    for alert in alerts:
        if alert["kind"] in (NOT_READY, Kind.ENDPOINTS_FROM):
            print(f"{alert['severity']}: {alert['sentence']}\n  next: {alert['next']}")
    _print_changes(changes, config)
    if unread_zones:
        raise DnslbError(f"cannot determine what would change in {join_limited(unread_zones, 3)}")
    if unplanned := unplanned_names(config, alerts):
        print(_describe_unplanned(unplanned))
    if not changes:
        print("no other name would change" if unplanned else "nothing would change")
        return 0
    if advice := run_async(partial(fetch_apply_advice, config, net_changes(changes))):
        print(advice)
    return 2


def _plan_locally(config: Config) -> tuple[ControllerStatus, list[ProviderFinding]]:
    """Compute the plan in a temporary dry-run daemon, and return its status and findings."""
    # Warn if other agents vote too. With Raft, an empty list of agents means all voters.
    if config.agents != (config.instance_id,):
        _print_notice(
            "this plan uses only health checks run from this machine "
            f"({config.instance_id}); other agents may disagree"
        )
    logging.getLogger("dnslb").addHandler(logging.NullHandler())
    logging.getLogger("dnslb").propagate = False
    with tempfile.TemporaryDirectory(prefix="dnslb-plan-") as directory:
        return run_async(partial(_run_dry_instance, _isolated_config(config, Path(directory))))


def _isolated_config(config: Config, directory: Path) -> Config:
    """Return the configuration for a dry run in ``directory`` that shares no state or port with the
    daemon.
    """
    state_dir = directory / "state"
    state_dir.mkdir(mode=0o700)
    file_names = list(agent_memory.FILE_NAMES)
    raft_config = config.raft
    if raft_config is not None:
        copy_store(raft_config.directory, state_dir)
        raft_config = replace(raft_config, directory=state_dir)
    else:
        file_names.append("state.json")
    for name in file_names:
        if exists(config.state_dir / name):
            shutil.copyfile(config.state_dir / name, state_dir / name)
    return replace(
        without_delays(config),
        raft=raft_config,
        agents=(config.instance_id,),
        dry_run=True,
        is_one_off=True,
        state_dir=state_dir,
        control_socket=directory / "plan.sock",
        healthd=None,
        listen=LOOPBACK_IP,
        port=0,
    )


async def _run_dry_instance(config: Config) -> tuple[ControllerStatus, list[ProviderFinding]]:
    """Run an instance until it has settled, and return its status, the writes that would be
    refused, and notes.
    """
    instance = Instance(config)
    refusals: list[ProviderFinding] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await _wait_ready(instance)
        with trio.move_on_after(OBSERVE_TIMEOUT_S) as timeout:
            await instance.parts.discovery.wait_for_sources()
            refusals = await observe(instance, timeout)
        status = instance.status.value
        instance.stop()
    if status.gate is not None:
        raise DnslbError(f"cannot compute a plan: {status.gate}")
    if not _is_fully_observed(instance.parts.settings.current, status):
        raise DnslbError(
            f"timed out after {OBSERVE_TIMEOUT_S:g} s waiting for health checks and zone reads"
        )
    return status, [*refusals, *_delay_findings(instance.parts.settings.current, status)]


def _delay_findings(settings: Settings, status: ControllerStatus) -> Iterator[ProviderFinding]:
    """Yield a note for each change that a running dnslb may delay."""
    for change in _open_changes(status):
        if (lb := settings.by_name.get(change["name"])) is not None:
            before, after = set(change["before"]), set(change["after"])
            for note in delay_notes(
                lb.policy, adds=bool(after - before), removes=bool(before - after)
            ):
                yield ProviderFinding("info", lb.name, note)


async def observe(instance: Instance, scope: trio.CancelScope) -> list[ProviderFinding]:
    """Wait until the status is a complete plan, and return the writes that would be refused."""
    while True:
        await wait_until_observed(instance, scope)
        # Wait for the health states to settle, which takes longer on a busy machine.
        with trio.move_on_after(SETTLE_TIMEOUT_S):
            await instance.status.wait_value(is_settled)
        refusals = await _find_write_refusals(instance)
        # Auto-detection or discovery may have added checks meanwhile, which need results too.
        if _is_fully_observed(instance.parts.settings.current, instance.status.value):
            return refusals


async def wait_until_observed(instance: Instance, scope: trio.CancelScope) -> None:
    """Wait for all checks and zone reads, and extend ``scope`` while pages are on schedule.

    With thousands of names on a server, its first page checks take longer than the timeout.
    """

    def is_observed(status: ControllerStatus) -> bool:
        if any(lb.awaits_page_checks for lb in status.loadbalancers.values()):
            scope.relative_deadline = OBSERVE_TIMEOUT_S
        return _is_fully_observed(instance.parts.settings.current, status)

    await instance.status.wait_value(is_observed)


async def _wait_ready(instance: Instance) -> None:
    """Wait for the instance to start.

    Raises `DnslbError` in cases where a daemon would keep retrying.
    """
    with trio.move_on_after(OBSERVE_TIMEOUT_S):
        while True:
            with trio.move_on_after(STATE_RETRY_S):
                await instance.ready.wait()
                return
            for alert in instance.status.value.attention:
                if alert.kind == STATE_UNREADABLE and alert.severity == "critical":
                    raise DnslbError(alert.sentence)
    raise DnslbError(f"the stored state was not loaded within {OBSERVE_TIMEOUT_S:g} s")


async def _find_write_refusals(instance: Instance) -> list[ProviderFinding]:
    """Find the zones that have another owner or would deny the changes, without writing.

    The result also has notes, which are not errors, on what cannot be tested without a real write.
    """
    config = instance.config
    status = instance.status.value
    findings: list[ProviderFinding] = []
    names_by_zone: dict[str, set[str]] = {}
    for change in status.changes:
        if change.state in _OPEN_STATES and not _is_blocked(status, change.zone, change.key):
            names_by_zone.setdefault(change.zone, set()).add(change.key.name)
    for name, zone in sorted(status.zones.items()):
        if not zone.error:
            changed_names = names_by_zone.get(name, set())
            bundle = instance.parts.providers.bundles[zone.provider]
            # If no name in the zone changes, only write access to the ownership marker is tested.
            # Skip even that if the zone is already known not to be writable, because the test would
            # probably report the same problem again.
            probe_names = changed_names if changed_names or not zone.blockers else None
            findings += await _find_zone_refusals(name, probe_names, bundle, config.owner_id)
            if not zone.blockers and (finding := await check_untested_precondition(bundle, name)):
                findings.append(_WriteDenied(*finding) if finding.level == "error" else finding)
    return findings


def _is_blocked(status: ControllerStatus, zone: str, key: RRsetKey) -> bool:
    return zone in status.zones and key in status.zones[zone].blockers


async def _find_zone_refusals(
    zone: str, names: set[str] | None, bundle: ProviderBundle, owner_id: str | None
) -> list[ProviderFinding]:
    if bundle.fence is not None:
        finding = await check_marker_owner(bundle.fence, zone, owner_id)
        if finding.level == "error":
            return [finding]
    if names is not None:
        try:
            await bundle.rehearse(zone, names)
        except ProviderError as error:
            return [_WriteDenied("error", zone, str(error))]
    return []


def _is_fully_observed(settings: Settings, status: ControllerStatus) -> bool:
    """Return whether all endpoints are checked, and all zones are read or have failed."""
    if _awaits_website_checks(status):
        return False
    failed_names = [alert.subject for alert in status.attention if alert.kind == Kind.ZONE_UNKNOWN]
    failing_providers = {settings.provider_of(name).name for name in failed_names}
    pending_names = _unread_names(status) - _names_in_failed_zones(status)
    pending_providers = (settings.provider_of(name).name for name in pending_names)
    return status.gate is None and all(name in failing_providers for name in pending_providers)


def _awaits_website_checks(status: ControllerStatus) -> bool:
    views = status.loadbalancers.values()
    return any(lb.awaits_page_checks or lb.lacks_website_results for lb in views)


def _awaits_detection(status: ControllerStatus) -> bool:
    """Return whether a name has results from which auto-detection has yet to conclude anything."""
    alerts = (*status.attention, *status.unlisted_alerts)
    undetectable_names = {alert.subject for alert in alerts if alert.kind == Kind.VISITORS}
    return any(
        lb.config.auto_checks.is_detecting
        and lb.name not in undetectable_names
        and not any(e.is_inconclusive for e in lb.endpoints)
        for lb in status.loadbalancers.values()
    )


def is_settled(status: ControllerStatus) -> bool:
    """Return whether the status is final enough to show as a plan.

    Every endpoint that passes its check must already count as healthy, unless it has an override.
    The controller must also have stopped waiting for health reports, which it does at startup and
    again after a stall of the event loop. That wait does not cover endpoints that are discovered
    later, failures that `fall` has yet to confirm, or auto-detection. So every endpoint needs a
    result, even an inconclusive one, and detection must have chosen a check or reported why not.
    A new name with a healthy standby must have finished waiting for its primary.
    """
    if _awaits_website_checks(status) or _awaits_detection(status):
        return False
    if any(lb.healthy_count and lb.rule == "unknown" for lb in status.loadbalancers.values()):
        return False
    degraded_lbs = (lb for lb in status.loadbalancers.values() if lb.healthy_count < lb.total)
    return status.gate is None and not any(
        (e.verdict.state == "up" and not e.counts_as_healthy and e.override is None)
        or not (e.verdict.ups or e.verdict.downs or e.is_inconclusive)
        for lb in degraded_lbs
        for e in lb.endpoints
    )


def _unread_names(status: ControllerStatus) -> set[str]:
    """Return the names whose records have not been read, except those that are in no zone."""
    zoneless_names = {alert.subject for alert in status.attention if alert.kind == Kind.NO_ZONE}
    lb_views = status.loadbalancers.values()
    return {lb.name for lb in lb_views if lb.published is None} - zoneless_names


def _names_in_failed_zones(status: ControllerStatus) -> set[str]:
    """Return the names in zones whose latest read failed."""
    failing_zones = {name for name, zone in status.zones.items() if zone.error}
    return {lb.name for lb in status.loadbalancers.values() if lb.zone in failing_zones}


def _open_changes(status: ControllerStatus) -> list[Change]:
    return [change_message(change) for change in status.changes if change.state in _OPEN_STATES]


def _problem_alerts(status: ControllerStatus) -> list[StatusAlert]:
    """Return the warnings and critical alerts to show alongside the changes."""
    alerts = (a for a in status.attention if a.severity != "info" and a.kind != _DRY_RUN_ALERT_KIND)
    return [alert for alert in alerts if not entry_of(alert.kind).needs_approval]


def _errors(findings: list[ProviderFinding]) -> list[ProviderFinding]:
    return [finding for finding in findings if finding.level == "error"]


def _info_notes(status: ControllerStatus, findings: list[ProviderFinding]) -> list[str]:
    """Return informational notes, which do not affect the exit code."""
    subjects_by_note: dict[str, list[str]] = {}
    for finding in findings:
        if finding.level != "error":
            subjects_by_note.setdefault(finding.sentence, []).append(finding.subject)
    notes = [f"{a.sentence}; {a.next}" for a in status.attention if a.kind == LONG_TTL]
    return notes + [f"{join_limited(names, 3)}: {note}" for note, names in subjects_by_note.items()]


def _print_notes(notes: list[str]) -> None:
    for note in notes:
        print(f"info: {note}")


def _all_problems(status: ControllerStatus, refusals: list[ProviderFinding]) -> list[_Problem]:
    alerts = ((alert.severity, alert.subject, alert.sentence) for alert in _problem_alerts(status))
    return [*alerts, *(("critical", error.subject, error.sentence) for error in _errors(refusals))]


def _print_plan_json(
    status: ControllerStatus, refusals: list[ProviderFinding], config: Config
) -> int:
    problems = _all_problems(status, refusals)
    unread_names = sorted(_unread_names(status) | _names_in_failed_zones(status))
    unplanned = _unplanned_names(status, config)
    notes = _info_notes(status, refusals)
    return _print_json(_open_changes(status), unread_names, unplanned, problems, notes)


def _print_json(
    changes: list[Change],
    unread_names: list[str],
    unplanned: list[str],
    problems: Sequence[_Problem],
    notes: list[str],
) -> int:
    """Print the plan as a JSON object, and return the same exit code as the text output would."""
    output = {
        "id": plan_id(net_changes(changes)) if changes and not unread_names else None,
        "changes": [
            {
                **{key: value for key, value in change.items() if key in _CHANGE_JSON_FIELDS},
                "held": change["state"] == "held",
                "reason": without_dry_run(change["reason"]),
            }
            for change in changes
        ],
        "unknown": list(dict.fromkeys((*unread_names, *unplanned))),
        "problems": [dict(zip(_PROBLEM_FIELDS, problem, strict=True)) for problem in problems],
        "notes": notes,
    }
    print(json.dumps(output, indent=2))
    return 1 if unread_names else 2 if changes else 0


def _print_plan(
    status: ControllerStatus,
    refusals: list[ProviderFinding],
    config: Config,
    *,
    folds_alerts: bool = False,
) -> int:
    open_changes = _open_changes(status)
    _print_problems(status, refusals, config, should_fold=folds_alerts)
    _print_notes(_info_notes(status, refusals))
    for line in unhealthy_lines(status, should_fold=sys.stdout.isatty()):
        print(line)
    if unread_names := sorted(_unread_names(status) | _names_in_failed_zones(status)):
        _print_changes(open_changes, config)
        raise DnslbError(f"cannot determine what would change for {join_limited(unread_names, 3)}")
    if unplanned := _unplanned_names(status, config):
        print(_describe_unplanned(unplanned))
    empty_lbs = (lb for lb in status.loadbalancers.values() if lb.sources and not lb.total)
    if lb_names := [lb.name for lb in empty_lbs if lb.name not in unplanned]:
        print(f"the plan omits {join_limited(lb_names, 3)}, for which no endpoints were discovered")
    error_zones = {finding.subject for finding in _errors(refusals)}
    if not open_changes:
        caveat = f" now, but dnslb cannot update {join_limited(sorted(error_zones), 3)} (see above)"
        if not error_zones:
            is_critical = any(alert.severity == "critical" for alert in _problem_alerts(status))
            caveat = " now, but a critical problem remains (see above)" if is_critical else ""
        print(f"{'no other name' if unplanned else 'nothing'} would change{caveat}")
        return 0
    _print_changes(open_changes, config, partial(_find_blocker, status, error_zones))
    if advice := run_async(partial(fetch_apply_advice, config, net_changes(open_changes))):
        print(advice)
    return 2


def _find_blocker(status: ControllerStatus, error_zones: Collection[str], change: Change) -> str:
    """Return the name or zone whose problem blocks a change, or ""."""
    if _is_blocked(status, change["zone"], RRsetKey(change["name"], change["type"])):
        return change["name"]
    return f"zone {change['zone']}" if change["zone"] in error_zones else ""


def _print_problems(
    status: ControllerStatus, refusals: list[ProviderFinding], config: Config, *, should_fold: bool
) -> None:
    # These were already printed as warnings about the configuration.
    printed_keys = {(warning.kind, name) for name, warning in find_pitfalls(config.loadbalancers)}
    alerts = [a for a in _problem_alerts(status) if a.part_of is None and a.key not in printed_keys]
    for line in alert_lines(alerts, should_fold=should_fold):
        print(line)
    for finding in _errors(refusals):
        print(f"critical: {finding}")


def _print_changes(
    changes: Sequence[Change], config: Config, find_blocker: Callable[[Change], str] | None = None
) -> None:
    lines = change_lines(
        changes,
        config.server_by_address,
        should_fold=sys.stdout.isatty(),
        find_blocker=find_blocker,
    )
    for line in lines:
        print(line)
