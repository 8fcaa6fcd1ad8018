"""The ``exec`` check: runs a configured command and interprets its exit code.

A command runs only if it is in the configuration of the host that runs it (`checks.md` 4.13). It
never comes from a list of monitors, from discovery or from the stored state. A command that cannot
tell whether the server works is inconclusive, and gives no vote.

The command's environment contains none of the daemon's secrets. For the exit codes of monitoring
plugins, see https://nagios-plugins.org/doc/guidelines.html.
"""

import os

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.exec_check import EXIT_CRITICAL, EXIT_OK, EXIT_UNKNOWN, EXIT_WARNING
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import sanitize_message
from dnslb.net.system.subprocesses import run_check_command, safe_environment
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed, inconclusive

CONCURRENCY_MAX = 16
"""The maximum number of check commands that run concurrently."""
_PLUGIN_STATE_BY_CODE = {EXIT_WARNING: "WARNING", EXIT_UNKNOWN: "UNKNOWN"}
_NOT_RUN_CODES = (126, 127)
"""The exit codes of a shell whose command is not executable, or not found."""


async def check(monitor: Monitor) -> CheckResult:
    """Run the monitor's command and return the result; cancelling the call kills the command.

    WARNING counts as healthy, as it does in Nagios by default (use_aggressive_host_checking).
    """
    program = monitor.argv[0]
    try:
        result, first_line = await run_check_command(monitor.argv, safe_environment(os.environ))
    except (OSError, ValueError) as error:
        reason = (error.strerror if isinstance(error, OSError) else None) or str(error)
        return inconclusive(f"{program} cannot be started: {reason}")
    output = result.output_tail.partition("|")[0].strip()  # strip performance data
    if _means_down(result.exit_code, first_line, monitor.dead_codes):
        return failed(sanitize_message(output or f"{program} exited with code {result.exit_code}"))
    if result.exit_code == EXIT_OK:
        return PASS_RESULT
    if result.exit_code == EXIT_WARNING:
        return CheckResult(True, Reason("warning"))
    return inconclusive(f"{program} exited with code {result.exit_code}{output and f': {output}'}")


def _means_down(exit_code: int | None, first_line: str, dead_codes: tuple[int, ...]) -> bool:
    """Return whether a command's exit code shows that the server is down.

    ``first_line`` is from standard output, where a monitoring plugin names its state. Standard
    error does not count, because clients such as ``psql`` print warnings there before they fail.
    """
    if dead_codes:
        return exit_code in (EXIT_CRITICAL, *dead_codes)
    # The code is negative if a signal killed the command.
    if exit_code is None or exit_code <= EXIT_OK or exit_code in _NOT_RUN_CODES:
        return False
    plugin_state = _PLUGIN_STATE_BY_CODE.get(exit_code)
    return plugin_state is None or plugin_state not in first_line
