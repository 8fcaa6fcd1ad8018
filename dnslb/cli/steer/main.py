"""Runs ``dnslb steer plan``, ``apply`` and ``undo``, for one name and provider at a time."""

import sys
import tempfile
from collections.abc import Mapping, Sequence
from functools import partial

from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.help_pages import (
    STEER_APPLY_PAGE,
    STEER_PAGE,
    STEER_PLAN_PAGE,
    STEER_UNDO_PAGE,
)
from dnslb.cli.framework.options import STEER_CHECK_FLAG, YES_FLAG
from dnslb.cli.framework.provider_access import (
    call_provider,
    load_command_config,
    prompt_operator,
    provider_configs_for,
)
from dnslb.cli.steer.plan import SteeringPlan, Target, make_plan, open_zone
from dnslb.cli.steer.preconditions import check_apply, check_undo
from dnslb.cli.steer.trial import try_record
from dnslb.cli.steer.write_report import reporting_write
from dnslb.config.config import Config
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import DnslbError, ProviderError
from dnslb.model.names import is_ip_address, parse_qualified_name, plain_name
from dnslb.model.typo_hints import typo_hint
from dnslb.net.clock import Clock

TIMEOUT_S = 300.0
_PAGES = {"plan": STEER_PLAN_PAGE, "apply": STEER_APPLY_PAGE, "undo": STEER_UNDO_PAGE}


def run(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> int:
    """Run ``dnslb steer``. Return 1 if any name failed or, with ``--check``, has other records."""
    action = argv[0] if argv else ""
    if action not in _PAGES:
        raise DnslbError(f"expected the subcommand plan, apply or undo\nusage: {STEER_PAGE.usage}")
    usage = _PAGES[action].usage
    option = STEER_CHECK_FLAG if action == "plan" else YES_FLAG
    arguments = parse_arguments(argv[1:], (option,), usage)
    if action == "undo":
        arguments.single_positional("steered name", usage)
    config = load_command_config(arguments.daemon_flags, environ)
    exit_code = 0
    for target in _select_targets(config, arguments.args):
        try:
            plan = call_provider(target.config, partial(_show, target, action), limit_s=TIMEOUT_S)
            if not plan.has_changes:
                continue
            if action != "plan":
                _confirm_and_write(target, action, plan, is_confirmed=arguments[YES_FLAG])
            elif arguments[STEER_CHECK_FLAG]:
                exit_code = 1
        except DnslbError as error:
            sys.stdout.flush()
            print(f"dnslb: {target.label}: {error}", file=sys.stderr)
            exit_code = 1
    return exit_code


def _select_targets(config: Config, texts: Sequence[str]) -> list[Target]:
    """Return the given names, or all that have a policy, at each of their providers."""
    by_name = {steered.name: steered for steered in config.steered_names}
    names = [parse_qualified_name(text) for text in texts]
    names = names or [name for name, steered in by_name.items() if not steered.is_only_watched]
    if not names:
        raise DnslbError(
            "no [steer] table has pools with weight or clients; see docs/guides/weights-and-geo.md"
        )
    targets: list[Target] = []
    for name in names:
        if (steered := by_name.get(plain_name(name))) is None:
            raise DnslbError(f"{name} has no [steer] table{typo_hint(name, by_name)}")
        if steered.is_only_watched:
            raise DnslbError(
                f"{name} is only watched; give its pools weight or clients to let dnslb write it"
            )
        targets += (Target(steered, provider) for provider in provider_configs_for(config, name))
    return targets


async def _show(target: Target, action: str, bundle: ProviderBundle, clock: Clock) -> SteeringPlan:
    """Print the plan, and raise `DnslbError` if the action must not go ahead."""
    plan = await make_plan(target, bundle, is_undo=action == "undo")
    print(f"{target.label}: {'the records differ' if plan.has_changes else 'up to date'}")
    for line in plan.describe():
        print(f"  {line if line.isprintable() else ascii(line)}")
    if action != "undo":
        for warning in target.steered.warnings:
            print(f"  warning: {warning}")
    if plan.has_changes:
        await _check_preconditions(target, action, plan)
    elif plan.after.blocker:
        print(f"  warning: {plan.after.blocker}")
    return plan


async def _check_preconditions(target: Target, action: str, plan: SteeringPlan) -> None:
    if plan.after.blocker:
        raise DnslbError(plan.after.blocker)
    if action == "apply":
        await check_apply(target, plan)
    elif action == "undo":
        await check_undo(target)


def _confirm_and_write(
    target: Target, action: str, plan: SteeringPlan, *, is_confirmed: bool
) -> None:
    name = target.steered.name
    if action == "undo":
        print(
            f"warning: with plain records, {name} has no failover until you replace its [steer] "
            f'table with [lb."{name}"] and run dnslbctl reload.'
        )
    if target.config.dry_run:
        print("Dry run: nothing was changed.")
        return
    if not is_confirmed:
        reply = prompt_operator(f"Replace the records of {target.label}? [y/N]", "--yes")
        if reply.lower() not in ("y", "yes"):
            raise DnslbError("not confirmed; nothing was changed")
    limit_s = TIMEOUT_S + target.config.verify.timeout_s
    call_provider(target.config, partial(_write, target, action, plan), limit_s=limit_s)
    if action == "undo":
        print(f"{target.label} now has plain records.")
        return
    print(f"Applied the steering record of {target.label}.")
    print("Run 'dnslbctl reload' if the daemon does not have this configuration yet.")
    if any(is_ip_address(value) for record in plan.before for value in record.values):
        print(f"If it was a load balancer, also run 'dnslbctl release {name}'.")


async def _write(
    target: Target, action: str, shown: SteeringPlan, bundle: ProviderBundle, clock: Clock
) -> None:
    zone = open_zone(bundle, shown.zone)
    if action == "apply" and zone.needs_trial:
        await try_record(target, shown, bundle)
    async with reporting_write(target, shown, clock):
        await _replace_if_unchanged(target, action, shown, bundle)


async def _replace_if_unchanged(
    target: Target, action: str, shown: SteeringPlan, bundle: ProviderBundle
) -> None:
    # The prompt and the trial may have taken minutes.
    plan = await make_plan(target, bundle, is_undo=action == "undo")
    if set(plan.before) != set(shown.before) or set(plan.after.records) != set(shown.after.records):
        raise DnslbError("the records or the pools have changed meanwhile; repeat the command")
    await _check_preconditions(target, action, plan)
    if plan.before:
        print(f"Saved the previous records in {_save_records(target, plan)}", flush=True)
    try:
        await open_zone(bundle, plan.zone).replace(plan.before, plan.after.records)
    except ProviderError as error:
        raise DnslbError(f"{error}; dnslb steer plan shows the current records") from error


def _save_records(target: Target, plan: SteeringPlan) -> str:
    """Write the records to a new file, and return its path.

    If the working directory is read-only, as in a container, that of the control socket is used.
    """
    prefix = f"{target.label.replace('*', '_')[:200]}.replaced-"
    errors = []
    for directory in (".", target.config.control_socket.parent):
        try:
            with tempfile.NamedTemporaryFile(
                "w", encoding="utf-8", prefix=prefix, suffix=".txt", dir=directory, delete=False
            ) as file:
                file.writelines(f"{record.text}\n" for record in plan.before)
        except OSError as error:
            errors.append(error.strerror)
        else:
            return file.name
    raise DnslbError(
        f"cannot save the previous records ({errors[0]}); run the command in a writable directory"
    )
