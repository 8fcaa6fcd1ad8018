"""The entry point of ``dnslb``: runs the daemon, or dispatches to a command.

Commands are imported on demand, so that each one starts quickly. Every error, including a usage
error, is printed to standard error and results in exit code 1.

The imports are lazy, so that none delays the blocking of SIGHUP.

Keep the imports at the top minimal: until `cli` runs, a SIGHUP terminates the process.
"""

import errno
import gc
import importlib
import os
import signal
import sys
from collections.abc import Callable, Sequence
lazy import logging

from dnslb import __version__
lazy from dnslb.cli.completion import print_candidates
lazy from dnslb.cli.framework.help_lookup import requested_help
lazy from dnslb.cli.pid1 import fork_and_act_as_init
lazy from dnslb.config.load import load_config
lazy from dnslb.config.syntax.errors import ConfigProblems
lazy from dnslb.daemon.observe.logs import set_up_logging
lazy from dnslb.errors import DnslbError
lazy from dnslb.model.typo_hints import typo_hint
lazy from dnslb.net.system.journald import print_error
lazy from dnslb.net.system.log_queue import queued_stderr
lazy from dnslb.net.system.long_lived_objects import creating_long_lived_objects

GC_THRESHOLDS = (10_000, 2, 100)
"""Garbage collector thresholds that make full collections rare.

With Python's defaults, a change to 10,000 zones triggers full collections that stall the event loop
for 0.2 s or more.
"""
THREAD_SWITCH_INTERVAL_S = 0.001
"""The interpreter's thread switch interval, in seconds.

A thread may wait this long for the GIL after each system call; with the default of 5 ms, replacing
a zone file took 0.1 s while the event loop was busy.
"""


def cli() -> None:
    """Run the ``dnslb`` console script, and exit with the command's exit code."""
    if _command_name(sys.argv[1:]) == "run":
        # Linux keeps a blocked signal pending, even an ignored one. The daemon unblocks it once it
        # has a handler; after it removes the handler, it is ignored again.
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})
    if os.getpid() == 1:
        fork_and_act_as_init()
    gc.set_threshold(*GC_THRESHOLDS)
    sys.setswitchinterval(THREAD_SWITCH_INTERVAL_S)
    sys.exit(run(sys.argv[1:]))


_HELP_ARGUMENTS = frozenset(("-h", "-help", "--help", "help"))
_VERSION_ARGUMENTS = ("-version", "--version", "version")
_CONTROL_COMMANDS = frozenset(
    ("status", "why", "endpoints", "changes", "events", "members", "console", "reload", "sync")
) | {"drain", "force-up", "force-down", "clear", "pause", "resume", "approve", "drop", "release"}
"""The dnslbctl commands that an operator may accidentally give to ``dnslb``."""
_OUTPUT_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)


COMMAND_MODULES = {
    "run": None,
    "init": "dnslb.cli.init.main",
    "check": "dnslb.cli.check.main",
    "plan": "dnslb.cli.zones.plan",
    "steer": "dnslb.cli.steer.main",
    "simulate": "dnslb.cli.history.simulate",
    "replay": "dnslb.cli.history.replay",
    "demo": "dnslb.cli.demo.main",
    "agent": "dnslb.agent.main",
    "cluster": "dnslb.cli.cluster.main",
    "pki": "dnslb.cli.certificates.pki",
    "adopt": "dnslb.cli.zones.adopt",
    "fence": "dnslb.cli.zones.fence_reset",
    "explain": "dnslb.cli.explain.main",
    "notify": "dnslb.cli.notify_command",
    "config": "dnslb.cli.config_command",
    "raft": "dnslb.cli.raft.recover",
    "completion": "dnslb.cli.completion",
}
"""The module of each command; None for the daemon. Its ``run(argv)`` returns the exit code."""


def _command_name(argv: Sequence[str]) -> str:
    """Return the name of the command in ``argv``, which is "run" if there are only flags."""
    return argv[0] if argv and not argv[0].startswith("-") else "run"


def run(argv: Sequence[str]) -> int:
    """Run the command in ``argv`` (without the program name), and return its exit code."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            # dnslb was started with this stream closed (>&-), so point it at /dev/null. Otherwise
            # the next file opened, such as the state file, would reuse its descriptor and receive
            # whatever a library prints.
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure"):
            # Escape characters that the terminal's encoding cannot represent.
            stream.reconfigure(errors="backslashreplace")
    try:
        exit_code = _dispatch(list(argv))
        sys.stdout.flush()
        return exit_code
    except ConfigProblems as problems:
        _report_problems(problems)
    except DnslbError as error:
        _print_error(f"dnslb: {error}")
    except KeyboardInterrupt:
        print("dnslb: interrupted", file=sys.stderr)
    except OSError as error:
        if not isinstance(error, BrokenPipeError):
            if error.filename is not None or error.errno not in _OUTPUT_ERRNOS:
                raise
            print(f"dnslb: standard output: {error.strerror}", file=sys.stderr)
        # Standard output is a closed pipe or a full disk. Redirect it, or Python's flush at exit
        # would fail again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 1


def _print_error(text: str) -> None:
    print_error(text, sys.stderr)


def _report_problems(problems: ConfigProblems) -> None:
    """Print each configuration error and warning on its own line."""
    for problem in problems.problems:
        _print_error(f"dnslb: {problem}")
    for warning in problems.warnings:
        _print_error(f"dnslb: warning: {warning}")
    if any(problem.place == "--election" and not problem.file for problem in problems.problems):
        _print_error(
            "dnslb: to get started, see 'dnslb config sample' and 'dnslb --help', or try "
            "'dnslb demo', which needs no configuration"
        )


def _dispatch(argv: list[str]) -> int:
    command = argv[0] if argv else ""
    if command == "__complete":
        return print_candidates(argv[1:])
    if _HELP_ARGUMENTS.intersection(argv) and (text := requested_help(argv)) is not None:
        print(text)
        return 0
    if command in _VERSION_ARGUMENTS:
        print(f"dnslb {__version__}")
        return 0
    if not command or command.startswith("-"):
        return _run_daemon(argv)
    if command not in COMMAND_MODULES:
        hint = typo_hint(command, COMMAND_MODULES) or (
            "; see 'dnslb --help', or use dnslbctl to inspect or control a running daemon"
        )
        if command in _CONTROL_COMMANDS:
            hint = f"; did you mean dnslbctl {command}?"
        elif command.endswith(".toml"):
            hint = f"; to run the daemon with that file, use dnslb run --config {command}"
        quoted_cmd = "" if "@" in command else f" {command[:80]!r}"  # A URL may contain a password.
        raise DnslbError(f"unknown command{quoted_cmd}{hint}")
    module_name = COMMAND_MODULES[command]
    return _run_daemon(argv[1:]) if module_name is None else _import_command(module_name)(argv[1:])


def _run_daemon(argv: Sequence[str]) -> int:
    """Load the configuration, log its warnings, and run the daemon until it exits."""
    with creating_long_lived_objects():
        config = load_config(argv, os.environ, is_startup=True)
    with queued_stderr():
        set_up_logging(is_debug=config.debug, as_json=config.json_logging, secrets=config.secrets)
        log = logging.getLogger(__name__)
        log.info("dnslb %s starting", __version__, extra={"fields": {"version": __version__}})
        for lb_error in config.lb_errors:
            log.error("%s", lb_error)
        for warning in config.warnings:
            log.warning("%s", warning)
        with creating_long_lived_objects():
            from dnslb.daemon.process import run_process  # noqa: PLC0415 - slow, so errors go first

        return run_process(config, lambda: load_config(argv, os.environ))


def _import_command(module_name: str) -> Callable[[Sequence[str]], int]:
    run_command: Callable[[Sequence[str]], int] = importlib.import_module(module_name).run
    return run_command
