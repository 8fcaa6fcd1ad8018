"""The commands of `dnslbctl raft` and `raftadmin`, with their arguments and help texts.

Usage errors are reported before anything is sent, in the format of the Go raftadmin, which existing
scripts expect.
"""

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
HELP = {
    "add_nonvoter": "add a member that replicates the log but does not vote",
    "add_voter": "add or promote a voter, or change its address",
    "applied_index": "show the index of the last applied log entry",
    "apply_log": "append a custom log entry, which dnslb ignores",
    "await": "wait for an --async operation and print its result",
    "barrier": "wait until all earlier log entries are applied",
    "demote_voter": "demote a voter to a non-voter",
    "forget": "discard the result of an --async operation",
    "get_configuration": "list the members, their addresses and voting status",
    "last_contact": "show when this member last heard from the leader",
    "last_index": "show the index of this member's last log entry",
    "leader": "show the leader's id and address",
    "leadership_transfer": "transfer leadership to the most up-to-date voter",
    "leadership_transfer_to_server": "transfer leadership to the given voter",
    "remove_server": "remove a member from the cluster; stop it afterwards",
    "shutdown": "shut down this member's daemon",
    "snapshot": "snapshot this member's state and compact its log",
    "state": "show this member's Raft state, such as leader",
    "stats": "show this member's Raft statistics",
    "verify_leader": "check that a quorum still recognizes the leader",
}
_EXAMPLE_ARGUMENTS = {
    "id": "ams-1",
    "address": "10.20.4.5:3648",
    "data": "hello",
    "extensions": '""',
    "operation_token": "TOKEN",
}
SAVE_USAGE = "snapshot save FILE"
SAVE_HELP = "back up the cluster's replicated state to a file"
RAFTADMIN_PREFIX = "raftadmin <host:port>"
MULTI_PREFIX = "multi:///"
DNSLBCTL_PREFIX = "dnslbctl raft"
DESTRUCTIVE_COMMANDS = ("apply_log", "demote_voter", "remove_server", "shutdown")
"""Destructive commands, which dnslbctl runs only after confirmation or with --yes."""
RECOVER_OFFLINE_HINT = (
    "recover works offline: stop the member, then run on its host: dnslb raft recover --config FILE"
)


class RaftUsageError(Exception):
    """A usage error of a Raft command, whose message is printed to standard error unchanged."""


def canonical_name(word: str) -> str:
    """Return the command that `word` spells with dashes, or `word` itself if there is none."""
    name = word.replace("-", "_")
    return name if name in COMMANDS else word


def usage_of(command: str, program: str = DNSLBCTL_PREFIX) -> str:
    """Return a command's usage, such as `add-voter ID ADDRESS [PREVIOUS_INDEX]`."""
    placeholders = [name.upper() for name in COMMANDS[command]]
    name = command.replace("_", "-") if program == DNSLBCTL_PREFIX else command
    return " ".join([name, *placeholders]).replace("PREVIOUS_INDEX", "[PREVIOUS_INDEX]")


def _help_lines_for(usage: str, text: str) -> list[str]:
    return [f"usage: {DNSLBCTL_PREFIX} {usage}", "", f"{text[0].upper()}{text[1:]}."]


def command_help_lines(command: str) -> list[str]:
    """Return the lines of `dnslbctl raft COMMAND --help`."""
    if command == "snapshot save":
        return [*_help_lines_for(SAVE_USAGE, SAVE_HELP), *_example("snapshot save dnslb.snapshot")]
    lines = _help_lines_for(usage_of(command), HELP[command])
    if command == "snapshot":
        lines += ["", *_help_lines_for(SAVE_USAGE, SAVE_HELP)]
    if "previous_index" in COMMANDS[command]:
        lines += [
            "With PREVIOUS_INDEX, the change fails unless get-configuration shows that index."
        ]
    if command in DESTRUCTIVE_COMMANDS:
        lines += ["It prompts for confirmation; in a script, pass --yes before the command."]
    arguments = [_EXAMPLE_ARGUMENTS[name] for name in COMMANDS[command] if name != "previous_index"]
    return [*lines, *_example(" ".join([command.replace("_", "-"), *arguments]))]


def _example(arguments: str) -> list[str]:
    return ["", "example:", f"  {DNSLBCTL_PREFIX} {arguments}"]


def command_list_lines(program: str = DNSLBCTL_PREFIX) -> list[str]:
    """Return the list of Raft commands for the help of `dnslbctl raft` or `raftadmin`."""
    rows = [(usage_of(command, program), HELP[command]) for command in COMMANDS]
    if program == DNSLBCTL_PREFIX:
        rows = sorted([*rows, (SAVE_USAGE, SAVE_HELP)])
    else:  # raftadmin requires every argument, and omits the leader's id
        rows[[*COMMANDS].index("leader")] = ("leader", "show the leader's address")
        rows = [(usage.replace("[", "").replace("]", ""), text) for usage, text in rows]
    lines = []
    for usage, text in rows:
        lines += [f"  {usage:<21}{text}"] if len(usage) < 20 else [f"  {usage}", f"{'':23}{text}"]
    return lines


def parse_raft_command(argv: list[str], program: str) -> tuple[str, list[str]]:
    """Validate a Raft command line, and return the command and its arguments.

    For dnslbctl, `previous_index` is optional and defaults to 0, which makes the change
    unconditional. Raises `RaftUsageError`.
    """
    if not argv:
        commands = ", ".join(sorted(COMMANDS))
        hint = "\nSee dnslbctl raft --help for details." if program == DNSLBCTL_PREFIX else ""
        raise RaftUsageError(f"Usage: {program} <command> <args...>\nCommands: {commands}{hint}")
    command = canonical_name(argv[0])
    arguments = argv[1:]
    if command == "recover":
        raise RaftUsageError(RECOVER_OFFLINE_HINT)
    if (argument_names := COMMANDS.get(command)) is None:
        commands = ", ".join(sorted(COMMANDS))
        raise RaftUsageError(f"Unknown command {command!r}\nCommands: {commands}")
    if program == DNSLBCTL_PREFIX and argument_names[len(arguments) :] == ("previous_index",):
        arguments.append("0")
    if len(arguments) != len(argument_names):
        usage = "".join(f" <{name}>" for name in argument_names)
        if program == DNSLBCTL_PREFIX:
            usage = usage.replace("<previous_index>", "[previous_index]")
        raise RaftUsageError(f"Usage: {program} {command}{usage}")
    return command, arguments
