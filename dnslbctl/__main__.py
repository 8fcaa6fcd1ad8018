"""Entry points of the command line: ``dnslbctl``, and ``raftadmin`` for its ``raft`` verb.

Turns words into a verb's call, and whatever goes wrong into one sentence and an exit code: 0
done, 1 refused or failed, 2 usage, 3 no daemon reached, 4 no leader within the time-out, 5 done but
standard output took no more of the answer.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from dnslbctl import streams

if TYPE_CHECKING:
    from dnslbctl.cli import Call

OUTPUT_LOST = 5
INTERRUPTED = 130
PIPE_CLOSED = 141


def main(words: Sequence[str] | None = None) -> int:
    """Runs ``dnslbctl`` with these words, or those of the process; returns the exit code."""
    return _end_well(_run, [*(sys.argv[1:] if words is None else words)])


def _end_well(run: Callable[[list[str]], int], words: list[str]) -> int:
    streams.open_closed()
    try:
        code = run(words)
        sys.stdout.flush()  # at exit Python would answer a failure with a traceback
        return code
    except KeyboardInterrupt:
        return INTERRUPTED
    except OSError as error:
        if error.filename is not None:
            raise
        # What fails elsewhere is translated there: this is standard output.
        streams.discard_output()
        if isinstance(error, BrokenPipeError):
            return PIPE_CLOSED  # its reader has seen enough
        sys.stderr.write(f"dnslbctl: standard output: {error.strerror or error}\n")
        return OUTPUT_LOST


def _run(words: list[str]) -> int:
    from dnslbctl import cli  # noqa: PLC0415 - a ^C during these imports is caught, too

    try:
        return _carry_out(cli.parse(words))
    except cli.Usage as error:
        verb = cli.find_verb(error.verb)
        usage = f"usage: {verb.usage}" if verb else "dnslbctl --help lists the verbs"
        sys.stderr.write(f"dnslbctl: {error}\n{usage}\n")
        return 2


def _carry_out(call: Call) -> int:
    from dnslbctl import cli  # noqa: PLC0415 - as above

    if call.has("--version"):
        from dnslbctl import __version__  # noqa: PLC0415 - as above

        print(f"dnslbctl {__version__}")
        return 0
    if call.has("--help"):
        from dnslbctl import help_text  # noqa: PLC0415 - as above

        verb = cli.find_verb(call.verb)
        print(help_text.help_for(verb) if verb else help_text.overview())
        return 0
    from dnslbctl import commands, output  # noqa: PLC0415 - help and usage need neither
    from dnslbctl.client import Failed  # noqa: PLC0415
    from dnslbctl.session import Session  # noqa: PLC0415

    try:
        carry_out = commands.VERBS[call.verb] if call.verb else commands.console
        return carry_out(Session(call))
    except Failed as error:
        lines = str(error).split("\n")
        lines[0] = f"dnslbctl: {lines[0]}"
        sys.stderr.write("".join(f"{output.plain(line)}\n" for line in lines))
        return error.exit_code


def raftadmin(words: Sequence[str] | None = None) -> int:
    """Runs ``raftadmin``: the commands of ``dnslbctl raft`` as scripts for raftadmin know them."""
    return _end_well(_run_raftadmin, [*(sys.argv[1:] if words is None else words)])


def _run_raftadmin(words: list[str]) -> int:
    from dnslbctl.raftadmin import run  # noqa: PLC0415 - as above

    return run(words)


if __name__ == "__main__":
    sys.exit(main())
