"""The candidates that shell completion offers; `dnslb.api.shell_completion` has the scripts.

Commands and options come from the table in `cli`; names and endpoints come from the daemon that
the typed command line would connect to.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence

from dnslb.api.server_names import group_by_server
from dnslb.api.shell_completion import FILES, SHELLS
from dnslbctl import cli
from dnslbctl.client import Reply
from dnslbctl.render.changes import summarize_address_diff
from dnslbctl.text.display_terms import OVERRIDE_LABELS
from dnslbctl.text.output import sanitize
lazy from dnslb.api import messages
lazy from dnslbctl.usage.raft_usage import COMMANDS, HELP, canonical_name

type Get = Callable[[str], Reply]

LINE_MODE = "line"
WORDS_MODE = "words"
"""The two ways in which a script passes the command line: as one string, or word by word."""


class _PartialCommandLine:
    """The parsed part of a command line before the word that is being completed."""

    def __init__(self, words: Iterable[str]) -> None:
        self.command: cli.CommandSpec | None = None
        self.arguments: list[str] = []
        self.option_values: dict[str, str] = {}
        # The option that still expects its value, if any.
        self.pending_option: cli.Option | None = None
        for word in words:
            self._consume_word(word)

    @property
    def options(self) -> Sequence[cli.Option]:
        return [*(self.command.options if self.command else ()), *cli.OPTIONS]

    def _consume_word(self, word: str) -> None:
        if self.pending_option is not None:
            self.option_values[self.pending_option.name] = _expand(word)
            self.pending_option = None
        elif word.startswith("-"):
            name, equals_sign, value = word.partition("=")
            option = cli.find_option(name, self.options)
            if option is not None and option.value and not equals_sign:
                self.pending_option = option
            elif option is not None:
                self.option_values[option.name] = _expand(value)
        elif self.command is None and not self.arguments:
            self.command = cli.find_command(word)
            self.arguments = [] if self.command else [word]
        else:
            self.arguments.append(word)


def _expand(word: str) -> str:
    """Expand `~` and variables, which the shell has not yet done during completion."""
    return os.path.expanduser(os.path.expandvars(word))


def complete_words(words: Sequence[str], connect: Callable[[Mapping[str, str]], Get]) -> list[str]:
    """Return the completion candidates for the last of `words`.

    Each is a word, optionally followed by a tab and a description. `connect` takes the options
    typed so far and returns a function that queries the daemon they select.
    """
    *earlier_words, word = words or [""]
    command_line = _PartialCommandLine(earlier_words)
    option = command_line.pending_option
    prefix = ""
    if option is None and word.startswith("-"):
        name, equals_sign, _ = word.partition("=")
        if not equals_sign:
            return _candidate_lines(_option_candidates(command_line.options), word)
        option = cli.find_option(name, command_line.options)
        prefix = f"{name}="
        if option is None:
            return []

    def api_get(api_path: str) -> Reply:
        return connect(command_line.option_values)(api_path)

    if option is None:
        help_by_candidate = _arg_candidates(command_line, word, api_get)
        return [FILES] if FILES in help_by_candidate else _candidate_lines(help_by_candidate, word)
    # These options take a comma-separated list, so complete only its last item.
    if option.choices or option.completion in ("sites", "labels"):
        prefix += word.removeprefix(prefix).rpartition(",")[0]
        prefix += "," if "," in word else ""
    values = dict.fromkeys(option.choices, "") or candidates_of_kind(option.completion, api_get)
    if FILES in values:
        return [FILES]
    return _candidate_lines({f"{prefix}{value}": text for value, text in values.items()}, word)


def _candidate_lines(help_by_candidate: Mapping[str, str], word: str) -> list[str]:
    return [
        f"{candidate}\t{sanitize(text)}" if text else candidate
        for candidate, text in help_by_candidate.items()
        if candidate.startswith(word)
    ]


def _option_candidates(options: Sequence[cli.Option]) -> dict[str, str]:
    """Return option names with their help texts."""
    return {option.name: option.text for option in options}


def _arg_candidates(cmdline: _PartialCommandLine, word: str, api_get: Get) -> Mapping[str, str]:
    spec = cmdline.command
    if spec is None:
        return {} if cmdline.arguments else {spec.name: spec.text for spec in cli.COMMANDS}
    if spec.name == "raft":
        return _raft_candidates(cmdline.arguments, api_get, dashed="-" in word)
    if spec.name in cli.DELEGATED_COMMANDS:
        return {FILES: ""}
    if len(cmdline.arguments) >= spec.args_max:
        return _option_candidates(cmdline.options)
    kind = "servers" if "--withdrawals" in cmdline.option_values else spec.completion
    help_by_candidate = candidates_of_kind(kind, api_get)
    if "SERVER" in spec.arguments:
        help_by_candidate |= candidates_of_kind("servers", api_get)
    if word[:1].isdigit() and kind in ("endpoints", "names", "servers"):
        help_by_candidate |= candidates_of_kind("addresses", api_get)
    return {name: text for name, text in help_by_candidate.items() if name not in cmdline.arguments}


def _raft_candidates(arguments: Sequence[str], get: Get, *, dashed: bool = False) -> dict[str, str]:
    if not arguments:
        return {name.replace("_", "-") if dashed else name: text for name, text in HELP.items()}
    command, *operands = arguments
    if command == "snapshot":
        return {"save": ""} if not operands else {FILES: ""}
    next_operand_kind = COMMANDS.get(canonical_name(command), ())[len(operands) : len(operands) + 1]
    if next_operand_kind == ("id",):
        return candidates_of_kind("members", get)
    return candidates_of_kind("members at", get) if next_operand_kind == ("address",) else {}


def candidates_of_kind(kind: str, api_get: Get) -> dict[str, str]:
    """Return the candidates of one kind (such as "sites"), each with its description."""
    if kind == "files":
        return {FILES: ""}
    if kind == "shells":
        return dict.fromkeys(SHELLS, "")
    if kind == "raft":
        return dict.fromkeys(_raft_candidates((), api_get), "")
    help_by_candidate = _DAEMON_QUERIES[kind](api_get) if kind in _DAEMON_QUERIES else {}
    # Omit candidates with characters that are special to the shell.
    return {
        word: help_by_candidate[word]
        for word in sorted(help_by_candidate)
        if word and not set(word) & set(" \t\n$`\\\"'();|&<>")
    }


def _endpoint_candidates(api_get: Get) -> dict[str, str]:
    endpoints = api_get("/endpoints").value
    site_candidates = {f"site:{e['site']}": "" for e in endpoints if e["site"]}
    checks = {e["endpoint"]: f"{e['state']}, {e['lb']}" for e in endpoints}
    return site_candidates | _server_candidates(endpoints) | checks


def _server_candidates(endpoints: Sequence[messages.Endpoint]) -> dict[str, str]:
    servers = {e["address"]: e["server_name"] for e in endpoints if "server_name" in e}
    return {name: ", ".join(group) for name, group in group_by_server(servers, servers).items()}


def _overridden_candidates(api_get: Get) -> dict[str, str]:
    """Return the subjects of drains, scheduled drains and forces, and their named servers."""
    endpoints = api_get("/endpoints").value
    servers = _server_candidates([e for e in endpoints if e["override"]])
    labels = {**OVERRIDE_LABELS, "scheduled-drain": "scheduled drain"}
    # Windows are listed last, so in reverse an override in effect replaces their description.
    return servers | {
        entry["subject"].removesuffix("."): f"{labels[entry['kind']]}: {entry['reason']}"
        for entry in reversed(api_get("/overrides").value)
        if entry["kind"] in labels
    }


_DAEMON_QUERIES: Mapping[str, Callable[[Get], dict[str, str]]] = {
    "endpoints": _endpoint_candidates,
    "addresses": lambda api_get: {e["address"]: e["lb"] for e in api_get("/endpoints").value},
    "names": lambda api_get: {e["lb"]: "" for e in api_get("/endpoints").value},
    "labels": lambda api_get: {
        f"{key}={value}": ""
        for row in api_get("/names").value
        for key, value in row["labels"].items()
    },
    "members": lambda api_get: {m["id"]: m["role"] for m in api_get("/members").value},
    "members at": lambda api_get: {m["address"]: m["id"] for m in api_get("/members").value},
    "sites": lambda api_get: {e["site"]: "" for e in api_get("/endpoints").value if e["site"]},
    "scopes": lambda api_get: (
        {e["lb"]: "name" for e in api_get("/endpoints").value}
        | {zone["name"]: "zone" for zone in api_get("/status").value["zones"]}
    ),
    "servers": lambda api_get: _server_candidates(api_get("/endpoints").value),
    "overridden": _overridden_candidates,
    "held": lambda api_get: {
        change["id"]: f"{change['name']} {summarize_address_diff(change)}"
        for change in api_get("/changes").value
        if change["state"] == "held"
    },
    "incidents": lambda api_get: {i["id"]: i["title"] for i in api_get("/incidents").value},
    "open incidents": lambda api_get: {
        incident["id"]: incident["title"] for incident in api_get("/status").value["incidents"]
    },
    "released": lambda api_get: dict.fromkeys(api_get("/status").value["released"], ""),
}
