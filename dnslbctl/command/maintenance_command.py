"""The command that starts, schedules, ends and cancels the maintenance of names."""

from dnslb.api.labels import InvalidLabel, format_labels, parse_selector
from dnslbctl import cli
from dnslbctl.command.command_request import send_command, show_reply
from dnslbctl.connection.session import CommandSession

_COMMAND = "maintenance"


def run_maintenance(session: CommandSession) -> int:
    """Send one command for all names, so that a typo in one of them changes nothing."""
    subjects = _subjects(session.call)
    _check_options(session.call)
    kind = "end-maintenance" if session.call.has("--end") else "maintenance"
    show_reply(session, send_command(session, kind, subjects))
    return 0


def _subjects(call: cli.Invocation) -> list[str]:
    """Return the names, or the selector that the daemon expands. Raises `cli.UsageError`."""
    if call.has("--label") and call.arguments:
        raise cli.UsageError("maintenance takes either names or --label, but not both", _COMMAND)
    if call.has("--label"):
        try:
            return [f"label:{format_labels(parse_selector(call.options['--label']))}"]
        except InvalidLabel as error:
            raise cli.UsageError(f"--label: {error}", _COMMAND) from error
    # An empty argument usually comes from an unset shell variable.
    if not (call.arguments and all(map(str.strip, call.arguments))):
        message = "maintenance requires a name or --label; dnslbctl names lists them"
        raise cli.UsageError(message, _COMMAND)
    return [*dict.fromkeys(call.arguments)]


def _check_options(call: cli.Invocation) -> None:
    """Raise `cli.UsageError` unless a new window has a reason and an end."""
    if call.has("--end"):
        return
    if not (call.options.get("--reason", "").strip() and call.has("--for")):
        example = '--reason "database upgrade" --for 2h'
        raise cli.UsageError(
            f"maintenance requires --reason and --for, such as {example}", _COMMAND
        )
    if call.options["--for"] == cli.FOREVER:
        message = 'maintenance must end; for a name that should never page, set alerts = "warning"'
        raise cli.UsageError(message, _COMMAND)
