"""``dnslb cluster``: a cluster from one file for each host."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from dnslb.cli.arguments import Arguments, Options, split
from dnslb.cli.cluster import manage_hosts
from dnslb.cli.cluster.join import join
from dnslb.config.arguments import asks_for_help, option_lines
from dnslb.config.errors import found, similar
from dnslb.config.flag_types import PATH, TEXT, Flag, repeated
from dnslb.errors import DnslbError

SETTINGS: Flag[Path | None] = Flag(
    "cfg", PATH.called("F"), None, "the configuration that all members have in common"
)
AGENTS: Flag[tuple[str, ...]] = Flag(
    "agent",
    repeated(TEXT.called("ID=HOST")),
    (),
    "a host that only checks endpoints; repeat it for several",
)
LISTEN: Flag[str | None] = Flag(
    "listen",
    TEXT.called("HOST"),
    None,
    "the address of this host, if others reach it at another one, through NAT",
)
DIRECTORY: Flag[Path | None] = Flag(
    "dir",
    PATH.called("DIR"),
    None,
    "where the CA and the list of hosts are (default: pki). With join: put everything\n"
    "there, instead of /etc/dnslb and /var/lib/dnslb, and start nothing",
)
USAGE = {
    "new": "dnslb cluster new ID=HOST[:PORT] ... -cfg F [-agent ID=HOST ...] [-dir DIR]",
    "join": "dnslb cluster join FILE [-listen HOST[:PORT]] [-dir DIR]",
    "add": "dnslb cluster add ID=HOST[:PORT] ... [-agent ID=HOST ...] [-cfg F] [-dir DIR]",
    "renew": "dnslb cluster renew [ID ...] [-cfg F] [-dir DIR]",
    "move": "dnslb cluster move ID=HOST[:PORT] ... [-cfg F] [-dir DIR]",
    "remove": "dnslb cluster remove ID ... [-dir DIR]",
}
_OPTIONS: dict[str, Options] = {
    # A host file may be called X.toml, which means -cfg wherever there is such a flag.
    "join": (LISTEN, DIRECTORY),
    "move": (SETTINGS, DIRECTORY),
    "remove": (DIRECTORY,),
}
_FORMS = "\n       ".join(USAGE.values())
HELP = f"""\
usage: {_FORMS}

new     on your own machine: makes one file for each host, ID.dnslb, with its keys, its certificate
        and its configuration. It goes to the host and nowhere else
join    on the host: checks the file and the host, puts everything in its place, and starts dnslb.
        On a host that is already set up, it keeps the configuration and the secrets
add     makes the file of one more host
renew   makes the files again, with new certificates; join puts them in place
move    makes the file of a host again, for a new address
remove  removes a host from the list, which frees its id and its address

{option_lines((SETTINGS, AGENTS, LISTEN, DIRECTORY))}"""


def run(argv: Sequence[str]) -> int:
    """0 when it is done. Raises `DnslbError`."""
    if not argv or asks_for_help(argv):
        print(HELP)
        return 0
    verb = argv[0]
    if (usage := USAGE.get(verb)) is None:
        raise DnslbError(f"expected one of {', '.join(USAGE)}, {found(verb)}{similar(verb, USAGE)}")
    options = _OPTIONS.get(verb, (SETTINGS, AGENTS, DIRECTORY))
    _do(verb, split(argv[1:], options, usage, of_daemon=False), usage)
    return 0


def _do(verb: str, given: Arguments, usage: str) -> None:
    settings, agents = given[SETTINGS], given[AGENTS]
    directory = given[DIRECTORY] or Path("pki")
    if verb == "join":
        join(Path(given.one_word("file", usage)), given[DIRECTORY], given[LISTEN])
    elif verb == "renew":
        manage_hosts.renew(given.words, settings, directory)
    elif verb == "move":
        manage_hosts.move(given.words, settings, directory)
    elif verb == "remove":
        manage_hosts.remove(given.words, directory)
    elif verb == "add":
        manage_hosts.add(given.words, agents, settings, directory)
    elif settings is None:
        raise DnslbError(f"-cfg F is needed: the configuration that all members share; {usage}")
    else:
        manage_hosts.new(given.words, agents, settings, directory)
