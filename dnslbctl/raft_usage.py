"""The commands of `dnslbctl raft` and `raftadmin`, with their arguments and help texts.

Usage errors are reported before anything is sent, in the format of the Go raftadmin, which existing
scripts expect.
"""

from __future__ import annotations

COMMANDS: dict[str, tuple[str, ...]] = {
    "add_nonvoter": ("id", "address", "previous_index"),
    "add_voter": ("id", "address", "previous_index"),
    "applied_index": (),
    "apply_log": ("data", "extensions"),
    "await": ("operation_token",),
    "barrier": (),
    "demote_voter": ("id", "previous_index"),
    "forget": ("operation_token",),
    "get_configuration": (),
    "last_contact": (),
    "last_index": (),
    "leader": (),
    "leadership_transfer": (),
    "leadership_transfer_to_server": ("id", "address"),
    "remove_server": ("id", "previous_index"),
    "shutdown": (),
    "snapshot": (),
    "state": (),
    "stats": (),
    "verify_leader": (),
}
TEXTS = {
    "add_nonvoter": "take a member in that follows, and has no vote",
    "add_voter": "take a member in, give it a vote, or change its address",
    "applied_index": "the last log entry that this member has applied",
    "apply_log": "append an entry of your own to the log; dnslb ignores it",
    "await": "wait for what --async began, and print its result",
    "barrier": "wait until all entries before this one are applied",
    "demote_voter": "take a member's vote away; it goes on to follow",
    "forget": "forget the result of what --async began",
    "get_configuration": "the members, with their addresses and votes",
    "last_contact": "when this member last heard from the leader",
    "last_index": "the last entry in this member's log",
    "leader": "who leads, and at which address",
    "leadership_transfer": "let the most current other voter lead",
    "leadership_transfer_to_server": "let this voter lead",
    "remove_server": "put a member out of the cluster; stop it afterwards",
    "shutdown": "stop this member's daemon",
    "snapshot": "write this member's state to disk and shorten its log",
    "state": "whether this member leads or follows",
    "stats": "this member's term, log, snapshot and contact in figures",
    "verify_leader": "ask a majority whether this leader still leads",
}
SAVE = "snapshot save FILE"
SAVE_TEXT = "save what the members know together to a file of yours"
RAFTADMIN = "raftadmin <host:port>"
MULTI = "multi:///"
DNSLBCTL = "dnslbctl raft"
ASKED_ABOUT = ("apply_log", "demote_voter", "remove_server", "shutdown")
"""Destructive commands, which dnslbctl runs only after confirmation or with --yes."""
OFFLINE = (
    "recover works on the directory of a member that is stopped, where that is: "
    "dnslb raft recover -cfg F"
)


class RaftUsage(Exception):
    """A usage error of a Raft command, whose message is printed to standard error unchanged."""


def usage_of(command: str) -> str:
    """Return a command's usage, such as `add_voter ID ADDRESS [PREVIOUS_INDEX]`."""
    words = [name.upper() for name in COMMANDS[command]]
    return " ".join([command, *words]).replace("PREVIOUS_INDEX", "[PREVIOUS_INDEX]")


def _help_lines_for(usage: str, text: str) -> list[str]:
    return [f"usage: {DNSLBCTL} {usage}", "", f"{text[0].upper()}{text[1:]}."]


def help_for(command: str) -> list[str]:
    """Return the lines of `dnslbctl raft COMMAND --help`."""
    if command == "snapshot save":
        return _help_lines_for(SAVE, SAVE_TEXT)
    lines = _help_lines_for(usage_of(command), TEXTS[command])
    if command == "snapshot":
        lines += ["", *_help_lines_for(SAVE, SAVE_TEXT)]
    if "previous_index" in COMMANDS[command]:
        lines += ["With PREVIOUS_INDEX, only while get_configuration shows that index."]
    return lines


def help_lines() -> list[str]:
    """Return the list of Raft commands for `dnslbctl raft --help`."""
    rows = [(usage_of(command), TEXTS[command]) for command in COMMANDS]
    rows = sorted([*rows, (SAVE, SAVE_TEXT)])
    lines = []
    for usage, text in rows:
        lines += [f"  {usage:<21}{text}"] if len(usage) < 20 else [f"  {usage}", f"{'':23}{text}"]
    return lines


def check_words(words: list[str], program: str) -> tuple[str, list[str]]:
    """Validate a Raft command line, and return the command and its arguments.

    For dnslbctl, `previous_index` is optional and defaults to 0, which makes the change
    unconditional. Raises `RaftUsage`.
    """
    if not words:
        commands = ", ".join(sorted(COMMANDS))
        more = "\ndnslbctl raft --help says what each does" if program == DNSLBCTL else ""
        raise RaftUsage(f"Usage: {program} <command> <args...>\nCommands: {commands}{more}")
    command, *arguments = words
    if command == "recover":
        raise RaftUsage(OFFLINE)
    if (names := COMMANDS.get(command)) is None:
        commands = ", ".join(sorted(COMMANDS))
        raise RaftUsage(f"Unknown command {command!r}\nCommands: {commands}")
    if program == DNSLBCTL and names[len(arguments) :] == ("previous_index",):
        arguments.append("0")
    if len(arguments) != len(names):
        usage = "".join(f" <{name}>" for name in names)
        if program == DNSLBCTL:
            usage = usage.replace("<previous_index>", "[previous_index]")
        raise RaftUsage(f"Usage: {program} {command}{usage}")
    return command, arguments
