"""Runs `clear --wait` for several arguments side by side, each with the whole timeout.

They cannot all be applied first, as drains are, because a clear without a wait would publish a
failing server. One that fails does not stop the others, which would leave them drained.
"""

import threading
from itertools import batched

from dnslbctl.client import Failed, Unfinished
from dnslbctl.command.command_request import send_command, show_reply
from dnslbctl.connection.issued_command import IssuedCommand
from dnslbctl.connection.session import CommandSession

# The daemon accepts 96 connections from a local user, and 16 from a remote host.
LOCAL_REQUESTS_MAX = 50
REMOTE_REQUESTS_MAX = 12


def clear_and_wait(session: CommandSession, subjects: list[str]) -> None:
    """Clear the subjects, and raise `Failed` with those that did not succeed."""
    commands = {subject: IssuedCommand(session.elapsed_s) for subject in subjects}
    sentences: dict[str, list[str]] = {}
    errors: dict[str, Failed] = {}

    def clear(subject: str) -> None:
        try:
            reply = send_command(session, "clear", [subject], wait=True, command=commands[subject])
        except Failed as error:
            errors[subject] = error
        else:
            sentences[subject] = reply["sentences"]

    batch_size = REMOTE_REQUESTS_MAX if session.command_client().host else LOCAL_REQUESTS_MAX
    for batch in batched(subjects, batch_size, strict=False):
        # Daemon threads let Ctrl-C end the program at once.
        threads = [threading.Thread(target=clear, args=(s,), daemon=True) for s in batch]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        session.restart_timeout()

    lines = [line for subject in subjects if subject not in errors for line in sentences[subject]]
    if not (errors and session.json):
        show_reply(session, {"ok": True, "sentences": lines})
    if errors:
        raise _combine({subject: errors[subject] for subject in subjects if subject in errors})


def _combine(errors: dict[str, Failed]) -> Failed:
    """Return one error with all messages. A failed wait sets the exit code only if all are."""
    error = min(errors.values(), key=lambda error: isinstance(error, Unfinished))
    error.args = ("\n".join(f"{subject}: {reason}" for subject, reason in errors.items()),)
    return error
