"""``dnslb completion``: shell completion for bash, zsh and fish.

The scripts call ``dnslb __complete`` for the candidates, so all shells offer the same ones. They
come from the help pages; no configuration is read and no daemon is contacted.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from dnslb.cli.framework.help_lookup import PAGES, find_page, subcommands, top_level_pages
from dnslb.cli.framework.help_pages import COMPLETION
from dnslb.config.help_page_format import HelpPage
from dnslb.config.syntax.arguments import format_flag, scan_arguments
from dnslb.config.syntax.flag_types import PATH, Flag
from dnslb.errors import DnslbError

FILES = ":files"
"""The sole candidate where a path is expected. It makes the shell complete file names."""

# Readline also splits words at ':' and '=', so the bash script strips each candidate up to the last
# such character.
_BASH = r"""
# dnslb completion for bash: source <(dnslb completion bash)
_dnslb() {
    local line=${COMP_LINE:0:COMP_POINT} breaks=${COMP_WORDBREAKS//[^:=@]/} before= found text
    local word=${line##*[[:blank:]]}
    word=${word//\\/}
    [[ $breaks ]] && before=${word%"${word##*["$breaks"]}"}
    COMPREPLY=()
    while IFS=$'\t' read -r found text; do
        if [[ $found == :files ]]; then
            compopt -o filenames 2>/dev/null
            while IFS= read -r found; do
                COMPREPLY+=("$found")
            done < <(compgen -f -- "${word#-*=}")
            return
        fi
        COMPREPLY+=("${found#"$before"}")
    done < <(dnslb __complete line "$line" 2>/dev/null)
}
complete -F _dnslb dnslb
"""

_ZSH = r"""
#compdef dnslb
# dnslb completion for zsh: source <(dnslb completion zsh)
_dnslb() {
    local -a found typed
    local line
    typed=("${(@Q)words[2,CURRENT-1]}")
    ((CURRENT > 2)) || typed=()
    for line in ${(f)"$(dnslb __complete words "${typed[@]}" "${(Q)PREFIX}" 2>/dev/null)"}; do
        if [[ $line == :files ]]; then
            [[ $PREFIX == -*=* ]] && compset -P '*='
            _files
            return
        fi
        line=${line//:/\\:}
        found+=("${line/$'\t'/:}")
    done
    _describe dnslb found
}
if [[ $funcstack[1] == _dnslb ]]; then
    _dnslb "$@"
elif whence compdef >/dev/null; then
    compdef _dnslb dnslb
else
    print -u2 "dnslb: completion needs this line before it: autoload -Uz compinit && compinit"
fi
"""

_FISH = r"""
# dnslb completion for fish: dnslb completion fish | source
function __dnslb_complete
    set -l typed (commandline -opc)
    set -e typed[1]
    set -l word (commandline -ct)
    set -l bare (string unescape -- "$word"); and set word $bare
    set -l found (dnslb __complete words $typed "$word" 2>/dev/null)
    if test "$found" = :files
        set -l front (string match -r -- '^-[^=]*=' "$word")
        for path in (__fish_complete_path (string replace -r -- '^-[^=]*=' '' "$word"))
            echo "$front$path"
        end
    else
        printf '%s\n' $found
    end
end
complete -c dnslb -f -a '(__dnslb_complete)'
"""
SCRIPTS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}


def run(argv: Sequence[str]) -> int:
    """Print the completion script for a shell. Raises `DnslbError` for an unknown shell."""
    if len(argv) != 1 or argv[0] not in SCRIPTS:
        raise DnslbError(
            f"specify which shell to print the completion script for\nusage: {COMPLETION.usage}"
        )
    print(SCRIPTS[argv[0]].strip("\n"))
    return 0


def print_candidates(argv: Sequence[str]) -> int:
    """Serve ``dnslb __complete line TEXT`` (bash) and ``dnslb __complete words WORD...``."""
    words = _split_line(" ".join(argv[1:])) if argv[:1] == ["line"] else argv[1:]
    for candidate in candidates(words):
        print(candidate)
    return 0


def _split_line(line: str) -> list[str]:
    """Split the text before the cursor into the words after the program name."""
    for open_quote in ("", '"', "'"):
        try:
            # Append a NUL, so that a line that ends in a space yields an empty last word.
            words = shlex.split(f"{line}\0{open_quote}")
        except ValueError:
            continue
        return [*words[1:-1], words[-1].rstrip("\0")]
    return []


def candidates(words: Sequence[str]) -> list[str]:
    """Return the completions of the last word, some followed by a tab and a description."""
    *before, word = words or [""]
    offered = _offered(before[1:] if before[:1] == ["help"] else before, word)
    if FILES in offered:
        return [FILES]
    return [f"{one}\t{text}".rstrip() for one, text in offered.items() if one.startswith(word)]


def _offered(before: Sequence[str], word: str) -> Mapping[str, str]:
    """Return everything that may follow the words ``before``, with descriptions."""
    if not word.startswith("-"):
        if not before:
            return {page.name.split()[0]: page.summary for page in top_level_pages()}
        if len(before) == 1 and (below := subcommands(before[0])):
            offered = {name: page.summary for name, page in below.items()}
            if before[0] not in PAGES or any(name.startswith(word) for name in offered):
                return offered
    page, rest = find_page(before or ["run"])
    if page is None:
        return {}
    given = list(scan_arguments(rest, page.flags))
    if given and (flag := given[-1].flag) is not None and given[-1].value is None:
        return _values(flag, "")
    if word.startswith("-") and "=" in word:
        [current] = scan_arguments([word], page.flags)
        return _values(current.flag, word.partition("=")[0] + "=") if current.flag else {}
    if word.startswith("-"):
        return _flags(page, word)
    if page is COMPLETION:
        return {} if rest else dict.fromkeys(SCRIPTS, "")
    # A configuration file may be given without --config.
    takes_file = page.positionals == "files" or (page.positionals == "none" and "cfg" in page.flags)
    return {FILES: ""} if takes_file else {}


def _flags(page: HelpPage, word: str) -> dict[str, str]:
    """Return the flags of a command, with a single dash if ``word`` was typed that way."""
    offered = {format_flag(name): flag.meaning.splitlines()[0] for name, flag in page.flags.items()}
    offered["--help"] = "show the help"
    if word == "-" or word.startswith("--"):
        return offered
    return {f"-{name.lstrip('-')}": text for name, text in offered.items()}


def _values(flag: Flag[Any], prefix: str) -> dict[str, str]:
    """Return the completions for a flag's value: file names if it takes a path, or else its fixed
    choices.
    """
    if flag.kind.read is PATH.read:
        return {FILES: ""}
    return {prefix + value: "" for value in flag.kind.choices}
