"""Entry points of the `dnslbctl` and `raftadmin` programs.

Parses the arguments, runs the command, and turns any failure into one error message and an exit
code: 0 success, 1 refused or failed, 2 usage error, 3 daemon unreachable, 4 no leader within the
timeout, 5 the command succeeded but its output could not be written.

The imports are lazy, so that a Ctrl-C during them is caught too, and help loads little.
"""

import sys
from collections.abc import Callable, Sequence

from dnslbctl.text import streams
lazy from dnslbctl import __version__, cli, help_text
lazy from dnslbctl.cli import Invocation
lazy from dnslbctl.client import Failed
lazy from dnslbctl.command import commands
lazy from dnslbctl.connection.session import CommandSession
lazy from dnslbctl.raft import admin
lazy from dnslbctl.text import output

EXIT_OUTPUT_LOST = 5
EXIT_INTERRUPTED = 130
EXIT_PIPE_CLOSED = 141


def main(argv: Sequence[str] | None = None) -> int:
    """Run `dnslbctl` with the given arguments (default: `sys.argv`) and return the exit code."""
    return _run_guarded(_run_dnslbctl, [*(sys.argv[1:] if argv is None else argv)])


def _run_guarded(run: Callable[[list[str]], int], argv: list[str]) -> int:
    """Run a program, mapping Ctrl-C and failures of standard output to exit codes."""
    streams.reopen_closed_streams()
    try:
        exit_code = run(argv)
        # Flush here, because a flush that fails at interpreter exit prints a traceback.
        sys.stdout.flush()
        return exit_code
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except OSError as error:
        if error.filename is not None:
            raise
        # Other I/O errors are handled where they occur, so an error that gets here is a failed
        # write to standard output.
        streams.discard_output()
        if isinstance(error, BrokenPipeError):
            return EXIT_PIPE_CLOSED  # the reader, such as `head`, closed the pipe
        sys.stderr.write(f"dnslbctl: standard output: {error.strerror or error}\n")
        return EXIT_OUTPUT_LOST


def _run_dnslbctl(argv: list[str]) -> int:
    try:
        return _dispatch(cli.parse_args(argv))
    except cli.UsageError as error:
        spec = cli.find_command(error.command)
        usage = f"usage: {spec.usage}" if spec else "see dnslbctl --help for the list of commands"
        sys.stderr.write(f"dnslbctl: {error}\n{usage}\n")
        return 2


def _dispatch(cmdline: Invocation) -> int:
    """Run a parsed command line, print any `Failed` error, and return the exit code."""
    if cmdline.has("--version"):
        print(f"dnslbctl {__version__}")
        return 0
    if cmdline.has("--help"):
        spec = cli.find_command(cmdline.command)
        print(help_text.command_help(spec) if spec else help_text.main_help())
        return 0

    if cmdline.has("--lb") and not cli.uses_lb(cmdline.command, cmdline.options):
        sys.stderr.write(f"dnslbctl: warning: {cmdline.command or 'console'} ignores --lb\n")
    try:
        handler = commands.HANDLERS[cmdline.command] if cmdline.command else commands.run_console
        return handler(CommandSession(cmdline))
    except Failed as error:
        lines = str(error).split("\n")
        lines[0] = f"dnslbctl: {lines[0]}"
        width = streams.terminal_width(sys.stderr)
        lines = [part for line in lines for part in output.wrap_message(line, width)]
        sys.stderr.write("".join(f"{line}\n" for line in lines))
        return error.exit_code


def raftadmin(argv: Sequence[str] | None = None) -> int:
    """Run `raftadmin`, the drop-in replacement for the Go program, and return the exit code."""
    return _run_guarded(_run_raftadmin, [*(sys.argv[1:] if argv is None else argv)])


def _run_raftadmin(argv: list[str]) -> int:
    """Refer to `admin` only here, so that `_run_guarded` covers its import."""
    return admin.run(argv)


if __name__ == "__main__":
    sys.exit(main())
