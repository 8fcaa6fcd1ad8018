"""The table of dnslbctl's commands and options, and the command-line parser.

Help, shell completion and the test of the reference page all read this table. argparse is not used
because it would add a tenth to the run time of `dnslbctl status`, and because `raft` has its own
argument order. Anything unknown raises `Usage`; abbreviations are not accepted.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

PROGRAM = "dnslbctl"
FOREVER = "forever"
_UNITS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
_NUMBER = r"[0-9]{1,9}(?:\.[0-9]{1,9})?"
_PART = re.compile(rf"({_NUMBER})([dhms]?)")
_DURATION = re.compile(f"{_NUMBER}|" + "".join(f"(?:{_NUMBER}{u})?" for u in "dhms"))
_DURATION_S_MAX = 10 * 365 * 86400


class Usage(Exception):
    """A command-line error.

    `verb` is the command whose usage line should be printed, or "" for the program's own.
    """

    def __init__(self, sentence: str, verb: str = "") -> None:
        super().__init__(sentence)
        self.verb = verb


class Option:
    """A command-line option: `--name VALUE`, or a boolean flag if `value` is empty.

    `choices` lists the allowed values, of which several can be given with commas. `completes` is
    the kind of word that shell completion offers for the value.
    """

    __slots__ = ("choices", "completes", "name", "required", "text", "value")

    def __init__(
        self,
        name: str,
        value: str,
        text: str,
        *,
        required: bool = False,
        choices: Sequence[str] = (),
        completes: str = "",
    ) -> None:
        self.name, self.value, self.text, self.required = name, value, text, required
        self.choices, self.completes = choices, completes

    @property
    def usage(self) -> str:
        written = f"{self.name} {self.value}" if self.value else self.name
        return written if self.required else f"[{written}]"


class Verb:
    """The definition of one dnslbctl command: its name, summary, arguments and options.

    `arguments` is written as in the usage line; its brackets and dots determine the minimum
    (`least`) and maximum (`most`) number of arguments. With `free`, any number is accepted.
    `completes` is the kind of word that shell completion offers for them.
    """

    __slots__ = ("arguments", "completes", "least", "most", "name", "options", "text")

    def __init__(
        self,
        name: str,
        text: str,
        arguments: str = "",
        options: Sequence[Option] = (),
        completes: str = "",
        *,
        free: bool = False,
    ) -> None:
        self.name, self.text, self.arguments = name, text, arguments
        self.options, self.completes = options, completes
        self.least = 0 if free or not arguments or arguments.startswith("[") else 1
        self.most = 100 if free or "..." in arguments else int(arguments != "")

    @property
    def usage(self) -> str:
        words = [PROGRAM, "[options]", self.name, self.arguments]
        return " ".join(filter(None, [*words, *(option.usage for option in self.options)]))


class Call:
    """A parsed command line.

    `given` maps the name of each option that was given to its value, which is "" for flags.
    """

    __slots__ = ("arguments", "given", "verb")

    def __init__(self, verb: str, arguments: list[str], given: dict[str, str]) -> None:
        self.verb, self.arguments, self.given = verb, arguments, given

    def has(self, option: str) -> bool:
        return option in self.given

    def seconds(self, option: str, default: float) -> float:
        """Return the value of a duration option in seconds, or `default` if it was not given."""
        return duration_s(self.given[option]) if option in self.given else default


OPTIONS = (
    Option("--socket", "PATH", "the daemon's control socket (or DNSLB_SOCKET)", completes="files"),
    Option("--address", "HOST:PORT", "a member of a raft cluster, over the network"),
    Option("--leader", "multi:///A,B,C", "find the raft leader among these members"),
    Option("--ca", "FILE", "certificates that a member's must come from", completes="files"),
    Option("--crt", "FILE", "our own certificate", completes="files"),
    Option("--key", "FILE", "its private key", completes="files"),
    Option("--lb", "NAME", "only in this load balancer", completes="names"),
    Option("--json", "", "print JSON for scripts"),
    Option("--timeout", "S", "wait at most this long (10 s; commands 30 s)"),
    Option("--yes", "", "ask nothing; with drain: go below min-published"),
    Option("--help", "", "show this, or after a verb its own help"),
    Option("--version", "", "show the version"),
)
_ALL = Option("--all", "", "every change still in memory")
_ASYNC = Option("--async", "", "print an operation token at once, and go on without waiting")
_AT = Option("--at", "TIME", "at another time: 2026-01-31T03:12:00Z, 03:12 (UTC) or 15m ago")
_CHECK = Option("--check", "", "print only what needs a person; exit 1 when something does")
_CSV = Option("--csv", "", "print a table for spreadsheets")
_DELETE = Option("--delete", "", "delete its records; without it they stay")
_FOLLOW = Option("-f", "", "go on with what happens from now on")
_LAST = Option("-n", "N", "only the last N")
_PERIOD = Option("--since", "TIME", "from then on, such as 24h or 30d; 7 days if not given")
_SINCE = Option("--since", "TIME", "from then on, also before a restart: 10m, 2d, 03:12 (UTC)")
_READ_ONLY = Option("--read-only", "", "no key changes anything: for a screen on the wall")
_REASON = Option("--reason", "R", "why; shown to everybody who looks", required=True)
_SITE = Option("--site", "S", "only at this site, or at these: fra,ham", completes="sites")
_SORT = Option(
    "--sort",
    "KEY",
    "by name, state (the worst first), since (the latest first) or site",
    choices=("name", "state", "since", "site"),
)
_STATE = Option(
    "--state",
    "STATE",
    "only up, down, unknown, drained or forced ones; several: down,unknown",
    choices=("up", "down", "unknown", "drained", "forced"),
)
_WATCH = Option("--watch", "", "go on, and show it again when it changes; also -w")
_WATCH_EVENTS = Option("--watch", "", "like -f, also while the daemon restarts")
_WAIT = Option("--wait", "", "return when DNS answers so; exit 1 after --timeout (10 min)")
_FOR = Option("--for", "D", "ends by itself after this long, such as 90, 30m or 2h")
_FOR_FORCE = Option("--for", "D|forever", "ends by itself after this long, or never", required=True)

VERBS = (
    Verb("console", "all of it on one screen, also without a verb", options=[_READ_ONLY]),
    Verb("status", "what needs a person, then a summary", options=[_CHECK, _WATCH]),
    Verb("members", "the instances of this cluster", options=[_WATCH]),
    Verb(
        "endpoints",
        "every endpoint, its verdict and whether it is in DNS",
        "[NAME]",
        [_STATE, _SITE, _SORT, _WATCH],
        "names",
    ),
    Verb(
        "changes",
        "changes under way, held, or made in the last hour",
        options=[_ALL, _SINCE, _WATCH],
    ),
    Verb("events", "what happened, oldest first", options=[_FOLLOW, _SINCE, _LAST, _WATCH_EVENTS]),
    Verb(
        "availability",
        "how long endpoints and names were up",
        "[NAME]",
        [_PERIOD, _CSV, _WATCH],
        "names",
    ),
    Verb("overrides", "what people ordered and what is still in force", options=[_WATCH]),
    Verb(
        "why",
        "why a name or an address is published as it is",
        "NAME|ADDRESS",
        [_AT, _WATCH],
        "names",
    ),
    Verb(
        "drain",
        "take an endpoint out for maintenance",
        "ENDPOINT",
        [_REASON, _FOR, _WAIT],
        "endpoints",
    ),
    Verb("force-up", "treat an endpoint as living", "ENDPOINT", [_REASON, _FOR_FORCE], "endpoints"),
    Verb("force-down", "treat an endpoint as dead", "ENDPOINT", [_REASON, _FOR_FORCE], "endpoints"),
    Verb("clear", "end drain, force-up or force-down", "ENDPOINT", [_WAIT], "overridden"),
    Verb("undrain", "the same as clear", "ENDPOINT", [_WAIT], "overridden"),
    Verb(
        "pause",
        "write nothing to DNS, or not for a name or zone",
        "[NAME|ZONE]",
        [_REASON, _FOR],
        "scopes",
    ),
    Verb("resume", "end a pause; prints what will be written", "[NAME|ZONE]", [], "names"),
    Verb("approve", "let exactly these held changes go out", "ID...", [], "held"),
    Verb("drop", "reject these held changes", "ID...", [], "held"),
    Verb("release", "give up a name that left the configuration", "NAME", [_DELETE], "released"),
    Verb("sync", "compare with the provider now", "[NAME|ZONE...]", completes="scopes"),
    Verb("learn", "take what a name's servers answer now for healthy", "NAME", completes="names"),
    Verb("reload", "read the configuration again; names its mistakes"),
    Verb("raft", "administer a raft cluster", "COMMAND [ARGUMENTS]", [_ASYNC], free=True),
    Verb("config", "rewrite the Go program's YAML (by dnslb)", "convert F", free=True),
    Verb("pki", "make certificates for members and people (by dnslb)", "init|issue", free=True),
    Verb(
        "completion",
        "a script that completes words in your shell",
        "bash|zsh|fish",
        completes="shells",
    ),
)

_SHORT = {"-h": "--help", "-w": "--watch"}
REMOTE_OPTIONS = ("--address", "--leader", "--ca", "--crt", "--key")
_LISTED_BY = {
    "endpoints": "endpoints",
    "names": "endpoints",
    "held": "changes",
    "overridden": "overrides",
    "released": "status",
}
"""For each kind of argument, the command that lists its valid values."""
HANDED_OVER = ("config", "pki")
"""Commands that are passed on to `dnslb` with their arguments unparsed."""

COMPLETE = "__complete"
"""The hidden command that the shell completion scripts call to get candidates."""


def find_verb(name: str) -> Verb | None:
    return next((verb for verb in VERBS if verb.name == name), None)


def find_option(name: str, options: Sequence[Option]) -> Option | None:
    """Return the option with this name, accepting one dash, two dashes or its short form."""
    name = _SHORT.get(name, name)
    return next((option for option in options if option.name in (name, f"-{name}")), None)


def parse(words: Sequence[str]) -> Call:
    """Parse the arguments after the program name, raising `Usage` if they are invalid."""
    given: dict[str, str] = {}
    rest = _take_options([*words], OPTIONS, given, "", stop=True)
    if "--help" in given or "--version" in given or not rest:
        return Call("", [], given)
    name, *rest = rest
    if name in ("help", "version"):  # accepted as commands too, as in git and go
        given[f"--{name}"] = ""
        return Call(_known_verb(rest[0]).name if rest else "", [], given)
    if name == COMPLETE:
        return Call(name, rest, given)
    verb = _known_verb(name)
    if name in HANDED_OVER:
        return Call(name, rest, given)
    allowed = [*verb.options, *OPTIONS]
    arguments = _take_options(rest, allowed, given, name, stop=name == "raft")
    if "--help" not in given:
        check_options(Call(name, arguments, given))
        if name != "raft":
            _check(verb, arguments, given)
    return Call(name, arguments, given)


def _known_verb(name: str) -> Verb:
    if (verb := find_verb(name)) is None:
        raise Usage(f"there is no verb {name!r}{nearest(name, [v.name for v in VERBS])}")
    return verb


def _take_options(
    words: list[str], allowed: Sequence[Option], given: dict[str, str], verb: str, *, stop: bool
) -> list[str]:
    """Move the options in `words` into `given`, and return the positional arguments.

    With `stop`, parsing ends at the first positional argument, and the rest is returned unparsed.
    """
    rest: list[str] = []
    while words:
        word = words.pop(0)
        if word == "--":
            return [*rest, *words]
        if not word.startswith("-") or word == "-":
            rest.append(word)
            if stop:
                return [*rest, *words]
            continue
        name, equals, value = word.partition("=")
        if (option := find_option(name, allowed)) is None:
            if not verb and (having := [v.name for v in VERBS if find_option(name, v.options)]):
                raise Usage(f"{name} goes behind its verb: {', '.join(having)}")
            whose = f"{verb} has" if verb else "there is"
            near = nearest(name, [option.name for option in allowed])
            raise Usage(f"{whose} no option {name!r}{near}", verb)
        name = option.name
        if not option.value:
            if equals:
                raise Usage(f"{name} takes no value", verb)
            value = ""
        elif not equals:
            if not words:
                raise Usage(f"{name} needs a value: {name} {option.value}", verb)
            value = words.pop(0)
        given[name] = value
    return rest


def _check(verb: Verb, arguments: list[str], given: dict[str, str]) -> None:
    """Validate a command's arguments and its own options, raising `Usage` on the first error."""
    # An empty argument usually comes from an unset shell variable.
    if len([word for word in arguments if word.strip()]) < verb.least:
        listed = _LISTED_BY.get(verb.completes)
        where = f": dnslbctl {listed} lists them" if listed else ""
        raise Usage(f"{verb.name} needs {verb.arguments}{where}", verb.name)
    if len(arguments) > verb.most:
        surplus = " ".join(arguments[verb.most :])
        raise Usage(f"{verb.name} does not take {surplus!r}", verb.name)
    for one, other in (("--watch", "--at"), ("--watch", "--csv"), ("--csv", "--json")):
        if one in given and other in given:
            raise Usage(f"{one} and {other} exclude each other", verb.name)
    for option in verb.options:
        if option.required and not given.get(option.name, "").strip():
            raise Usage(f"{verb.name} needs {option.usage}: {option.text}", verb.name)
        if option.value and given.get(option.name) == "":  # probably an unset shell variable
            raise Usage(f"{option.name} needs a value: {option.name} {option.value}", verb.name)
        for part in parts(given.get(option.name, "")) if option.choices else ():
            if part not in option.choices:
                known = f"{', '.join(option.choices[:-1])} or {option.choices[-1]}"
                raise Usage(f"{option.name}: {part!r} is not {known}", verb.name)


def parts(value: str) -> list[str]:
    """Split a comma-separated option value into lowercase items."""
    return [part.strip().casefold() for part in value.split(",")] if value else []


def check_options(call: Call) -> None:
    """Validate durations and connection options, raising `Usage` on the first error."""
    given, verb = call.given, call.verb
    for name in ("--timeout", "--for"):
        if name in given and (name, given[name]) != ("--for", FOREVER):
            try:
                duration_s(given[name])
            except ValueError as error:
                raise Usage(f"{name}: {error}", verb) from error
    ways = [name for name in ("--socket", "--address", "--leader") if name in given]
    if len(ways) > 1:
        raise Usage(f"{' and '.join(ways)} exclude each other", verb)
    pair = [name for name in ("--ca", "--crt", "--key") if name in given]
    if pair and ways not in (["--address"], ["--leader"]):
        raise Usage(f"{pair[0]} goes with --address or --leader", verb)
    if len(pair) in (1, 2):
        raise Usage("--ca, --crt and --key go together", verb)


def duration_s(text: str) -> float:
    """Convert a duration such as `90`, `1.5`, `30m`, `1h30m` or `7d` to seconds.

    Raises ValueError if it is malformed, zero or longer than ten years.
    """
    found = _DURATION.fullmatch(text)
    seconds = sum(float(n) * _UNITS[u] for n, u in _PART.findall(text)) if found else 0.0
    if not 0 < seconds <= _DURATION_S_MAX:
        raise ValueError(f"{text[:40]!r} is no duration above 0 such as 90, 30m, 2h or 1h30m")
    return seconds


def nearest(word: str, known: Sequence[str]) -> str:
    """Return "; did you mean X?" for the closest match in `known`, or "" if none is close."""
    import difflib  # noqa: PLC0415 - only after a typing mistake

    near = difflib.get_close_matches(word, known, 1, 0.6)
    return f"; did you mean {near[0]}?" if near else ""
