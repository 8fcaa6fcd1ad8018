"""The console script ``dnslb``: runs the daemon, or the command that is named.

Commands are imported when they are called, so that each starts without the imports of the others.
Every error, wrong usage included, is a message on standard error and exit code 1.
"""

from __future__ import annotations

import errno
import gc
import importlib
import os
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple

from dnslb import __version__
from dnslb.config.errors import ConfigProblems, found, similar
from dnslb.errors import DnslbError

GC_THRESHOLDS = (10_000, 2, 100)
"""Thresholds of the garbage collector. With Python's own, a change of 10,000 zones causes full
collections that stall the event loop for 0.2 s and more. With these they are rarer."""
SWITCH_S = 0.001
"""How long a thread waits for the interpreter lock while another one computes. It does so after
each system call: with Python's 5 ms, to replace a zone file took 0.1 s beside a busy event loop."""


def cli() -> None:
    """The console script. Exits with the code that the command or the daemon returns."""
    if os.getpid() == 1:
        from dnslb.cli.pid1 import stay_behind  # noqa: PLC0415 - lazy: in containers alone

        stay_behind()
    gc.set_threshold(*GC_THRESHOLDS)
    sys.setswitchinterval(SWITCH_S)
    sys.exit(run(sys.argv[1:]))


_HELP = ("-h", "-help", "--help", "help")
_VERSION = ("-version", "--version", "version")
WRITING = (
    "Flags have one dash or two; -flag value and -flag=value are the same. Each can also",
    "be an environment variable (its name in capitals, '-' as '_') or a key of the TOML",
    "file that -cfg names; a flag goes before the environment, that before the file.",
    "Durations are seconds, or such as 250ms, 1.5s, 2h. A secret may also be env:NAME or",
    "file:PATH.",
)
"""How flags are written."""
_OUTPUT_LOST = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)


class Verb(NamedTuple):
    """``module``: its ``run`` takes the arguments, and returns the exit code. ``also``: usage and
    meaning of a second form."""

    usage: str
    meaning: str
    module: str
    also: tuple[str, str] | None = None


VERBS: dict[str, Verb] = {
    "init": Verb(
        "init NAME... [-o F]",
        "write a configuration for names as DNS has them",
        "dnslb.cli.init.main",
    ),
    "check": Verb(
        "check -cfg F [--offline]",
        "find mistakes in a configuration, and try its endpoints",
        "dnslb.cli.check.main",
        ("check provider [--canary NAME]", "ask the provider too, and try it with a canary"),
    ),
    "plan": Verb(
        "plan -cfg F [--json]",
        "show what would change in DNS now, and change nothing",
        "dnslb.cli.plan",
        ("plan -cfg F --apply ID", "have the running dnslb do exactly what was shown"),
    ),
    "replay": Verb(
        "replay -cfg F [--since TIME]",
        "show what another configuration would have changed in DNS",
        "dnslb.cli.replay",
        ("replay --journal DIR", "see whether this release decides as a journal says"),
    ),
    "simulate": Verb(
        "simulate -cfg F --down X",
        "show what would happen without an endpoint, site or agent",
        "dnslb.cli.simulate",
    ),
    "demo": Verb(
        "demo [--duration S] [--plain]",
        "see endpoints die and return, on this machine alone",
        "dnslb.cli.demo.main",
        ("demo --cluster", "the same with three members, whose leader dies"),
    ),
    "agent": Verb(
        "agent [flags]",
        "a health agent that reports to this program or to healthd",
        "dnslb.agent.main",
    ),
    "adopt": Verb(
        "adopt ZONE -cfg F [--from OWNER]",
        "take a zone (--all: every zone) over from another owner",
        "dnslb.cli.adopt",
    ),
    "fence": Verb(
        "fence reset ZONE -cfg F [--yes]",
        "remove a lost marker of a zone (--all: of every zone)",
        "dnslb.cli.fence_reset",
    ),
    "notify": Verb(
        "notify test -cfg F",
        "send an example to whom [notify] names",
        "dnslb.cli.notify_command",
    ),
    "config": Verb(
        "config convert F.yaml [-o F.toml]",
        "turn a configuration of the Go program into TOML",
        "dnslb.cli.config_convert",
    ),
    "pki": Verb(
        "pki init|issue",
        "make a CA, and certificates with roles",
        "dnslb.cli.pki",
    ),
    "cluster": Verb(
        "cluster new ID=HOST ... -cfg F",
        "make one file for each host of a new cluster",
        "dnslb.cli.cluster.main",
        ("cluster join FILE", "set this host up with its file"),
    ),
    "raft": Verb(
        "raft recover -cfg F [--dead ID]",
        "make a new cluster of the one member that is left",
        "dnslb.cli.raft_recover",
    ),
}


def run(argv: Sequence[str]) -> int:
    """Runs the command in ``argv`` (without the program's name), and returns the exit code."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            # Closed by the caller (>&-). The next file, such as a state file, would get its number,
            # and with it whatever a library prints.
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure"):
            # Characters that the terminal's encoding does not have are escaped.
            stream.reconfigure(errors="backslashreplace")
    try:
        code = _dispatch(list(argv))
        sys.stdout.flush()
        return code
    except ConfigProblems as problems:
        _report_problems(problems)
    except DnslbError as error:
        _print_error(f"dnslb: {error}")
    except KeyboardInterrupt:
        print("dnslb: interrupted", file=sys.stderr)
    except OSError as error:
        if not isinstance(error, BrokenPipeError):
            if error.filename is not None or error.errno not in _OUTPUT_LOST:
                raise
            print(f"dnslb: standard output: {error.strerror}", file=sys.stderr)
        # Its reader has gone, or a disk is full; Python would try once more at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 1


def _print_error(text: str) -> None:
    from dnslb.net.journald import print_error  # noqa: PLC0415 - lazy: most commands have none

    print_error(text, sys.stderr)


def _report_problems(problems: ConfigProblems) -> None:
    """Every mistake and every warning, one on each line."""
    for problem in problems.problems:
        _print_error(f"dnslb: {problem}")
    for warning in problems.warnings:
        _print_error(f"dnslb: warning: {warning}")
    if any(problem.place == "-election" for problem in problems.problems):
        _print_error("dnslb: to see it work without any configuration: dnslb demo")


def _dispatch(argv: list[str]) -> int:
    first = argv[0] if argv else ""
    if first in _HELP:
        print(_help_text())
        return 0
    if first in _VERSION:
        print(f"dnslb {__version__}")
        return 0
    if not first or first.startswith("-"):
        return _run_daemon(argv)
    verb = VERBS.get(first)
    if verb is None:
        hint = similar(first, VERBS) or "; a running dnslb is looked at and steered with dnslbctl"
        if first.endswith(".toml"):
            hint = f"; to run the daemon with that file: dnslb -cfg {first}"
        raise DnslbError(f"expected flags or one of {', '.join(VERBS)}, {found(first)}{hint}")
    return _load(verb.module)(argv[1:])


def _run_daemon(argv: Sequence[str]) -> int:
    """Loads the configuration, logs its warnings, and runs until the daemon ends."""
    import logging  # noqa: PLC0415 - lazy: help and errors do without these

    from dnslb.config.load import load_config  # noqa: PLC0415
    from dnslb.daemon.logs import set_up_logging  # noqa: PLC0415

    config = load_config(argv, os.environ, at_start=True)
    set_up_logging(debug=config.debug, as_json=config.json_logging, secrets=config.secrets)
    logging.getLogger(__name__).info(
        "dnslb %s starting", __version__, extra={"fields": {"version": __version__}}
    )
    for fault in config.faults:
        logging.getLogger(__name__).error("%s", fault)
    for warning in config.warnings:
        logging.getLogger(__name__).warning("%s", warning)
    from dnslb.daemon.process import run_process  # noqa: PLC0415 - the slowest: errors come first

    return run_process(config, lambda: load_config(argv, os.environ))


def _load(module: str) -> Callable[[Sequence[str]], int]:
    run_verb: Callable[[Sequence[str]], int] = importlib.import_module(module).run
    return run_verb


def _help_text() -> str:
    """Usage, verbs and all flags."""
    from dnslb.config.reference import help_lines  # noqa: PLC0415 - lazy: only the help needs it

    rows = [row for verb in VERBS.values() for row in (verb[:2], verb.also) if row]
    width = max(len(usage) for usage, _ in rows) + 2
    verbs = [f"  dnslb {usage:{width}}{meaning}" for usage, meaning in rows]
    return "\n".join(
        [
            "dnslb keeps only living endpoints published in DNS.",
            "",
            "  dnslb [flags]" + " " * (width - 7) + "run the daemon",
            *verbs,
            "",
            *WRITING,
            *help_lines(),
        ]
    )
