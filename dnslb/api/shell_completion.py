"""Generates the bash, zsh and fish completion scripts of dnslb and dnslbctl.

A script calls ``PROGRAM __complete line TEXT`` (bash) or ``PROGRAM __complete words WORD...``, so
all shells offer the same candidates. The program prints one per line, optionally followed by a tab
and a description.
"""

import shlex

FILES = ":files"
"""The sole candidate where a path is expected. It makes the shell complete file names."""

# Readline also splits words at ':' and '=', which endpoints contain, so the script strips
# everything up to the last such character from each candidate.
_BASH = r"""
# PROGRAM completion for bash: source <(PROGRAM completion bash)
_PROGRAM() {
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
        ADD_CANDIDATE
    done < <(PROGRAM __complete line "$line" 2>/dev/null)
}
complete -F _PROGRAM PROGRAM
"""
_ADD = 'COMPREPLY+=("${found#"$before"}")'
_ADD_ESCAPED = r"""found=${found#"$before"}
        COMPREPLY+=("${found//\*/\\*}")"""

_ZSH = r"""
#compdef PROGRAM
# PROGRAM completion for zsh: source <(PROGRAM completion zsh)
_PROGRAM() {
    local -a found typed
    local line
    typed=("${(@Q)words[2,CURRENT-1]}")
    ((CURRENT > 2)) || typed=()
    for line in ${(f)"$(PROGRAM __complete words "${typed[@]}" "${(Q)PREFIX}" 2>/dev/null)"}; do
        if [[ $line == :files ]]; then
            [[ $PREFIX == -*=* ]] && compset -P '*='
            _files
            return
        fi
        line=${line//:/\\:}
        found+=("${line/$'\t'/:}")
    done
    _describe PROGRAM found
}
if [[ $funcstack[1] == _PROGRAM ]]; then
    _PROGRAM "$@"
elif whence compdef >/dev/null; then
    compdef _PROGRAM PROGRAM
else
    print -u2 "PROGRAM: completion needs this line before it: autoload -Uz compinit && compinit"
fi
"""

_FISH = r"""
# PROGRAM completion for fish: PROGRAM completion fish | source
function __PROGRAM_complete
    set -l typed (commandline -opc)
    set -e typed[1]
    set -l word (commandline -ct)
    set -l bare (string unescape -- "$word"); and set word $bare
    set -l found (PROGRAM __complete words $typed "$word" 2>/dev/null)
    if test "$found" = :files
        set -l front (string match -r -- '^-[^=]*=' "$word")
        for path in (__fish_complete_path (string replace -r -- '^-[^=]*=' '' "$word"))
            echo "$front$path"
        end
    else
        printf '%s\n' $found
    end
end
complete -c PROGRAM -f -a '(__PROGRAM_complete)'
"""
SHELLS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}
"""The script template of each supported shell."""


def script(program: str, shell: str, *, has_wildcards: bool = False) -> str:
    """Return the completion script of ``program`` for one of `SHELLS`.

    ``has_wildcards`` protects candidates such as *.example.org from glob expansion.
    """
    text = SHELLS[shell].replace("ADD_CANDIDATE", _ADD_ESCAPED if has_wildcards else _ADD)
    return text.replace("PROGRAM", program).strip("\n")


def split_line(line: str) -> list[str]:
    """Split a partial command line into the words after the program name.

    The cursor is at the end of `line`. After a trailing space, the last word is empty.
    """
    for quote in ("", '"', "'"):  # close an unterminated quote, if there is one
        try:
            # Append a NUL, so that a line that ends in a space yields an empty last word.
            words = shlex.split(f"{line}\0{quote}")
        except ValueError:
            continue
        return [*words[1:-1], words[-1].rstrip("\0")]
    return []
