"""The ``exec`` check: runs a configured command and interprets Nagios plugin exit codes.

The command's environment contains none of the daemon's secrets. For the exit codes, see
https://nagios-plugins.org/doc/guidelines.html.
"""

from __future__ import annotations

import math
import os

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.exec_check import EXIT_CRITICAL, EXIT_OK, EXIT_WARNING
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import sanitize_message
from dnslb.net.system.subprocesses import run_command, safe_environment
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed, inconclusive

CONCURRENCY_MAX = 16
"""The maximum number of check commands that run concurrently."""


async def check(monitor: Monitor) -> CheckResult:
    """Run the monitor's command and return the result; cancelling the call kills the command.

    WARNING counts as healthy, as it does in Nagios by default (use_aggressive_host_checking).
    """
    program = monitor.argv[0]
    try:
        result = await run_command(monitor.argv, math.inf, environment=safe_environment(os.environ))
    except (OSError, ValueError) as error:
        reason = (error.strerror if isinstance(error, OSError) else None) or str(error)
        return inconclusive(f"{program} cannot be started: {reason}")
    output = result.output_tail.partition("|")[0].strip()  # strip performance data
    if result.exit_code == EXIT_CRITICAL or result.exit_code in monitor.dead_codes:
        return failed(sanitize_message(output or f"{program} exited with code {result.exit_code}"))
    if result.exit_code == EXIT_OK:
        return PASS_RESULT
    if result.exit_code == EXIT_WARNING:
        return CheckResult(True, Reason("warning"))
    return inconclusive(f"{program} exited with code {result.exit_code}{output and f': {output}'}")
