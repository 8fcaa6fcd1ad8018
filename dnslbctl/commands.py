"""The handler of each dnslbctl command: it calls the daemon, prints, and returns an exit code.

Only the result goes to standard output. Failures raise `Failed`, which is printed to standard
error.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from dnslbctl import cli, output, read_commands, streams
from dnslbctl.client import (
    Client,
    Deadline,
    Denied,
    Failed,
    NoLeader,
    Refused,
    Reply,
    Unreached,
    query,
)
from dnslbctl.session import COMMAND_TIMEOUT_S, Session

if TYPE_CHECKING:
    from dnslb.api import messages

WAIT_TIMEOUT_S = 600.0
AGAIN_S = 0.5
COMPLETION_TIMEOUT = "2"
MATCHING_MAX = 20
"""The maximum number of matching endpoints listed before a command that affects them all."""
NO_TERMINAL = (
    "the interactive console needs a terminal for its input and output: "
    "dnslbctl status shows what needs a person, dnslbctl --help lists the verbs"
)


def console(session: Session) -> int:
    """Start the interactive console, which requires a terminal. This is the default command."""
    dumb = os.environ.get("TERM", "dumb") in ("", "dumb")
    if dumb or not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise Failed(NO_TERMINAL)
    watched = session.watched()
    from dnslbctl.splash import Opening  # noqa: PLC0415 - only for the console

    opening = Opening(watched[0], session.terminal)
    try:
        from dnslbctl.console.launch import run  # noqa: PLC0415 - no verb may load Textual
    except BaseException:  # including Ctrl-C
        opening.undo()
        raise
    opening.end()
    return run(watched, session.terminal, read_only=session.call.has("--read-only"))


# ------------------------------------------------------------------------------------- looking


def look(session: Session) -> int:
    """Run a read-only command and print its result, repeatedly with --watch."""
    take = read_commands.VIEWS[session.call.verb]
    if session.call.has("--watch"):
        from dnslbctl.watch_mode import watch  # noqa: PLC0415 - ten times what one look needs

        return watch(session, take)
    view = take(session)
    try:
        session.show(view.value, view.page)
    except OSError:
        if view.exit_code is None:
            raise
        streams.discard_output()  # the exit code is the result, even if the text cannot be written
    return view.exit_code or 0


def events(session: Session) -> int:
    from dnslbctl import event_stream  # noqa: PLC0415 - only this verb needs it

    return event_stream.events(session)


def availability(session: Session) -> int:
    if not session.call.has("--csv"):
        return look(session)
    from dnslbctl.pages.availability import to_csv  # noqa: PLC0415 - only here

    streams.write_bytes(to_csv(read_commands.availability(session).value).encode())
    return 0


# ------------------------------------------------------------------------------------ steering


def perform(session: Session, kind: str, subjects: list[str], **more: object) -> int:
    """Send one command to the daemon and print the outcome."""
    client = session.commander()
    return _perform(session, client, kind, subjects, more)


def _perform(
    session: Session, client: Client, kind: str, subjects: list[str], more: dict[str, object]
) -> int:
    waits = session.call.has("--wait")
    timeout_s = session.call.seconds("--timeout", WAIT_TIMEOUT_S if waits else COMMAND_TIMEOUT_S)
    request: dict[str, object] = {"kind": kind, "subjects": subjects, "timeout": timeout_s, **more}
    if reason := session.call.given.get("--reason"):
        request["reason"] = reason
    if lb := session.call.given.get("--lb"):
        request["lb"] = lb
    if (length := session.call.given.get("--for")) and length != cli.FOREVER:
        request["for_seconds"] = cli.duration_s(length)
    if session.call.has("--yes"):
        request["insist"] = True
    if waits:
        request["wait"] = True
    if waits:
        reply = _persist(session, client, request, timeout_s).value
    else:
        reply = client.post("/commands", request, timeout_s).value
    session.show(reply, lambda: [output.plain(sentence) for sentence in reply["sentences"]])
    return 0


def _persist(
    session: Session, client: Client, request: dict[str, object], timeout_s: float
) -> Reply:
    """Send a --wait command, retrying until the timeout if the leader or daemon goes away.

    Retrying is safe because the commands that support --wait are idempotent.
    """
    deadline = Deadline(timeout_s - (time.monotonic() - session.began_at))
    while True:
        try:
            left_s = max(deadline.left_s, AGAIN_S)
            return client.post("/commands", {**request, "timeout": left_s}, left_s)
        except (Unreached, NoLeader):
            if deadline.left_s <= AGAIN_S:
                raise
        time.sleep(AGAIN_S)
        with contextlib.suppress(Unreached, NoLeader):
            client = session.renewed().commander()


def override(session: Session) -> int:
    """Run `drain`, `force-up`, `force-down` or `clear`.

    If the argument matches several addresses or load balancers and is not a site, the matches are
    listed first.
    """
    kind = "clear" if session.call.verb == "undrain" else session.call.verb
    name = session.call.arguments[0]
    client = session.commander()
    reply = client.get("/endpoints" + query(lb=session.call.given.get("--lb"), called=name))
    matching: list[messages.Endpoint] = reply.value
    if not matching and kind != "clear":  # an endpoint that is no longer configured can be cleared
        _refuse_name(name, kind, client)
        where = f" in {session.call.given['--lb']}" if session.call.has("--lb") else ""
        raise Refused(f"no endpoint is called {name}{where}: dnslbctl endpoints lists them")
    is_site = name.strip().lower().startswith("site:")
    places = {(endpoint["lb"], endpoint["address"]) for endpoint in matching}
    if len(places) > 1 and not (session.json or is_site):
        streams.print_lines([f"{name} is {output.count(len(matching), 'endpoint')}:"])
        shown = matching[:MATCHING_MAX]
        streams.print_lines(
            f"  {output.plain(e['lb'])}  {output.plain(e['endpoint'])}" for e in shown
        )
        if (more := len(matching) - len(shown)) > 0:
            streams.print_lines([f"  and {more} more"])
        if at_terminal() and not session.call.has("--yes"):
            ask(f"{kind} all of them?", "nothing was done; --lb NAME picks one load balancer")
            session.began_at = time.monotonic()
    try:
        return _perform(session, client, kind, [name], {})
    except Refused as refusal:
        if not matching and not isinstance(refusal, Denied):
            _refuse_name(name, kind, client)
        raise


def _refuse_name(text: str, kind: str, client: Client) -> None:
    """Raise `Refused` if `text` names a load balancer where an endpoint was expected."""
    from dnslbctl.name_matching import is_endpoint, name_meant  # noqa: PLC0415 - only on errors

    if is_endpoint(text):
        return
    if name := name_meant(text, [endpoint["lb"] for endpoint in client.get("/endpoints").value]):
        listed = f"dnslbctl endpoints {name} lists those that it has"
        raise Refused(f"{name} is a name, and {kind} takes an endpoint: {listed}")


def at_terminal() -> bool:
    """Return whether standard input and output are a terminal, so that prompting is possible."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def ask(question: str, otherwise: str) -> None:
    """Prompt for confirmation, raising `Refused(otherwise)` unless the user answers yes."""
    sys.stdout.write(f"{question} [y/N] ")
    sys.stdout.flush()
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise Refused(otherwise)


def simple(session: Session) -> int:
    """Run a command whose arguments go to the daemon unchanged, such as `pause` or `approve`."""
    return perform(session, session.call.verb, session.call.arguments)


def resume(session: Session) -> int:
    """List the pending changes, then end the pause."""
    from dnslbctl.pages.changes import changes_page  # noqa: PLC0415 - few verbs need it

    client = session.commander()
    if not session.json:
        reply = client.get("/changes")
        waiting = [change for change in reply.value if change["state"] == "pending"]
        if waiting:
            streams.print_lines(["waiting to be written:"])
            streams.print_lines(changes_page(waiting, reply.at, session.terminal))
        else:
            streams.print_lines(["nothing waits to be written"])
    return _perform(session, client, "resume", session.call.arguments, {})


def release(session: Session) -> int:
    delete = session.call.has("--delete")
    return perform(session, "release", session.call.arguments, delete=delete)


def raft(session: Session) -> int:
    """Run a `dnslbctl raft` subcommand, prompting first if it is destructive."""
    from dnslbctl import raft_usage  # noqa: PLC0415 - rare

    words, is_sure = session.call.arguments, session.call.has("--yes")
    if words[-1:] == ["--yes"] and words[0] != "apply_log":  # there it could be log data
        words, is_sure = words[:-1], True
    command = " ".join(words[:-1])
    if words[-1:] in (["--help"], ["-h"]) and command in (*raft_usage.COMMANDS, "snapshot save"):
        streams.print_lines(raft_usage.help_for(command))
        return 0
    if words[:2] == ["snapshot", "save"]:
        return save_snapshot(session, words[2:])
    try:
        command, arguments = raft_usage.check_words(words, raft_usage.DNSLBCTL)
    except raft_usage.RaftUsage as error:
        sys.stderr.write(f"{error}\n")
        return 2
    if command in raft_usage.ASKED_ABOUT and not is_sure:
        ask_about(session, command, arguments)
    request: dict[str, object] = {"command": command, "arguments": arguments}
    if session.call.has("--async"):
        request["async"] = True
    wait_s = session.call.seconds("--timeout", COMMAND_TIMEOUT_S)
    reply = session.commander().post("/raft", request, wait_s).value
    session.show(reply["values"], lambda: map(output.plain, reply["lines"]))
    return 0


def ask_about(session: Session, command: str, arguments: list[str]) -> None:
    """Show the effect of a destructive Raft command and prompt for confirmation.

    Raises `Refused` if the user declines or there is no terminal.
    """
    if not at_terminal():
        raise Refused(f"{command} wants --yes, since nobody can be asked here")
    if command in ("demote_voter", "remove_server"):
        from dnslbctl.quorum_impact import consequences  # noqa: PLC0415 - rare

        streams.print_lines(map(output.plain, consequences(session.client(), command, *arguments)))
    ask(f"{' '.join(session.call.arguments)}: really?", "nothing was done")


def save_snapshot(session: Session, arguments: list[str]) -> int:
    """Run `raft snapshot save FILE`, replacing the file atomically."""
    if len(arguments) != 1:
        raise cli.Usage("raft snapshot save needs one file", "raft")
    from dnslbctl import snapshot_file  # noqa: PLC0415 - rare

    path = arguments[0]
    if stale := snapshot_file.save(path, session.get("/snapshot").value):
        sys.stderr.write(f"dnslbctl: warning: the snapshot may be stale: {output.plain(stale)}\n")
    if not session.json:
        streams.print_lines([f"saved {output.plain(path)}; dnslb raft recover --from restores it"])
    return 0


# --------------------------------------------------------------------------------------- other


def reload(session: Session) -> int:
    wait_s = session.call.seconds("--timeout", COMMAND_TIMEOUT_S)
    reply = session.commander().post("/reload", {}, wait_s).value
    session.show(reply, lambda: [output.plain(sentence) for sentence in reply["sentences"]])
    return 0


def hand_over(session: Session) -> int:
    """Replace this process with `dnslb`, which implements `config` and `pki`."""
    words = ["dnslb", session.call.verb, *session.call.arguments]
    beside = os.path.join(os.path.dirname(os.path.abspath(sys.argv[0])), "dnslb")
    program = beside if os.access(beside, os.X_OK) and os.path.isfile(beside) else "dnslb"
    sys.stdout.flush()
    try:
        os.execvp(program, words)
    except OSError as error:
        why_not = error.strerror or str(error)
        sentence = f"cannot run {program}, which has the verb {words[1]}: {why_not}"
        raise Failed(sentence) from error


def completion(session: Session) -> int:
    from dnslbctl.completion import SHELLS, script  # noqa: PLC0415 - rare

    shell = session.call.arguments[0]
    if shell not in SHELLS:
        raise cli.Usage(f"completion is for {', '.join(SHELLS)}, not {shell!r}", "completion")
    streams.print_lines([script(shell)])
    return 0


def complete(session: Session) -> int:
    """Print completion candidates, one per line, for the shell completion scripts.

    Prints nothing if the candidates require a daemon that is unreachable. Scripts from older
    releases pass a kind of word instead of the command line.
    """
    from dnslbctl import completion  # noqa: PLC0415 - rare

    def reach(given: Mapping[str, str]) -> Callable[[str], Reply]:
        where = {o: given[o] for o in ("--socket", *cli.REMOTE_OPTIONS) if o in given}
        call = cli.Call("", [], {"--timeout": COMPLETION_TIMEOUT, **where})
        cli.check_options(call)
        return Session(call, warns=False).get

    how, *typed = session.call.arguments or [""]
    try:
        if how == completion.LINE:
            found = completion.fitting(completion.split_line("".join(typed)), reach)
        elif how == completion.WORDS:
            found = completion.fitting(typed, reach)
        else:
            found = [*completion.known(how, session.get)]
        streams.print_lines(found)
    except (Failed, cli.Usage):
        return 1
    return 0


VERBS: dict[str, Callable[[Session], int]] = {
    "console": console,
    "status": look,
    "members": look,
    "endpoints": look,
    "changes": look,
    "events": events,
    "availability": availability,
    "overrides": look,
    "why": look,
    "drain": override,
    "force-up": override,
    "force-down": override,
    "clear": override,
    "undrain": override,
    "pause": simple,
    "resume": resume,
    "approve": simple,
    "drop": simple,
    "release": release,
    "sync": simple,
    "learn": simple,
    "reload": reload,
    "raft": raft,
    "config": hand_over,
    "pki": hand_over,
    "completion": completion,
    cli.COMPLETE: complete,
}
