"""Finds out why a program cannot be started, without running it.

The system's own error often misleads: for a script whose interpreter is missing, or whose first
line ends in CRLF, it says that the script does not exist.
"""

import os
import shutil
from functools import partial

from dnslb.net.system.file_io_timeouts import call_with_timeout

_HEADER_BYTES_MAX = 256
"""How much of a file Linux reads to find its interpreter."""


def is_misplaced_url(program: str) -> bool:
    """Return whether a command's program is really a URL, which may be secret."""
    return "://" in program


def not_executable_reason(program: str) -> str | None:
    """Return why ``program``, a path or a name in ``PATH``, cannot be run; None if it can."""
    if is_misplaced_url(program):
        return "expected a command, found a URL"
    try:
        reason = call_with_timeout(partial(_find_exec_problem, program))
    except OSError as error:
        reason = error.strerror
    return reason and f"{program!r} cannot be run: {reason}"


def _find_exec_problem(program: str) -> str | None:
    if (path := shutil.which(program)) is None:
        return _not_found_reason(program)
    if not os.access(path, os.R_OK):
        return None  # A binary needs only the execute permission.
    with open(path, "rb") as file:
        header = file.read(_HEADER_BYTES_MAX)
    if not header.startswith(b"#!"):
        return None if b"\0" in header else "it does not start with #! and an interpreter"
    shebang_line = header[2:].partition(b"\n")[0]
    if shebang_line.endswith(b"\r"):
        return "its first line ends in CRLF; convert the file to Unix line endings"
    argv = [argument for argument in os.fsdecode(shebang_line).split() if argument != "-S"]
    # `env` looks up the real interpreter, unless an option or a variable comes first.
    is_env = len(argv) > 1 and os.path.basename(argv[0]) == "env"
    env_finds_interpreter = is_env and not argv[1].startswith("-") and "=" not in argv[1]
    for interpreter in argv[: 2 if env_finds_interpreter else 1]:
        if shutil.which(interpreter) is None:
            return f"its interpreter {interpreter!r}: {_not_found_reason(interpreter)}"
    return None


def _not_found_reason(program: str) -> str:
    if "/" not in program:
        return "not found in PATH"
    try:
        os.stat(program)
    except FileNotFoundError, NotADirectoryError, ValueError:
        return "no such file"
    return "it is a directory" if os.path.isdir(program) else "permission denied"
