"""``dnslb completion``: shell completion for bash, zsh and fish.

The candidates come from the help pages; no configuration is read and no daemon is contacted.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from dnslb.api.shell_completion import FILES, SHELLS, script, split_line
from dnslb.cli.framework.help_lookup import PAGES, find_page, subpages_of, top_level_pages
from dnslb.cli.framework.help_pages import COMPLETION, EXPLAIN_PAGE
from dnslb.config.help_page_format import HelpPage
from dnslb.config.syntax.arguments import format_flag, scan_arguments
from dnslb.config.syntax.flag_types import PATH, Flag
from dnslb.errors import DnslbError
lazy from dnslb.cli.explain.main import all_topics


def run(argv: Sequence[str]) -> int:
    """Print the completion script for a shell. Raises `DnslbError` for an unknown shell."""
    if len(argv) != 1 or argv[0] not in SHELLS:
        raise DnslbError(
            f"specify which shell to print the completion script for\nusage: {COMPLETION.usage}"
        )
    print(script("dnslb", argv[0]))
    return 0


def print_candidates(argv: Sequence[str]) -> int:
    """Serve ``dnslb __complete line TEXT`` (bash) and ``dnslb __complete words WORD...``."""
    words = split_line(" ".join(argv[1:])) if argv[:1] == ["line"] else argv[1:]
    for candidate in completion_candidates(words):
        print(candidate)
    return 0


def completion_candidates(words: Sequence[str]) -> list[str]:
    """Return the completions of the last word, some followed by a tab and a description."""
    *prior_words, word = words or [""]
    choices = _all_candidates(prior_words[1:] if prior_words[:1] == ["help"] else prior_words, word)
    if FILES in choices:
        return [FILES]
    return [f"{name}\t{text}".rstrip() for name, text in choices.items() if name.startswith(word)]


def _all_candidates(prior_words: Sequence[str], word: str) -> Mapping[str, str]:
    """Return everything that may follow ``prior_words``, with descriptions."""
    if not word.startswith("-"):
        if not prior_words:
            return {page.name.split()[0]: page.summary for page in top_level_pages()}
        if len(prior_words) == 1 and (subpages_by_name := subpages_of(prior_words[0])):
            completions = {name: page.summary for name, page in subpages_by_name.items()}
            if prior_words[0] not in PAGES or any(name.startswith(word) for name in completions):
                return completions
    page, page_args = find_page(prior_words or ["run"])
    if page is None:
        return {}
    arguments = list(scan_arguments(page_args, page.flags))
    if arguments and (flag := arguments[-1].flag) is not None and arguments[-1].value is None:
        return _choices(flag, "")
    if word.startswith("-") and "=" in word:
        [current_arg] = scan_arguments([word], page.flags)
        return _choices(current_arg.flag, word.partition("=")[0] + "=") if current_arg.flag else {}
    if word.startswith("-"):
        return _flag_candidates(page, word)
    return _positional_candidates(page, page_args)


def _positional_candidates(page: HelpPage, page_args: Sequence[str]) -> dict[str, str]:
    """Return the candidates for a command's next positional argument."""
    if page is COMPLETION:
        return {} if page_args else dict.fromkeys(SHELLS, "")
    if page is EXPLAIN_PAGE:
        return {} if page_args else {topic.names[0]: topic.summary for topic in all_topics()}
    # A configuration file may be given without --config.
    takes_file = page.arg_kind == "files" or (page.arg_kind == "none" and "cfg" in page.flags)
    return {FILES: ""} if takes_file else {}


def _flag_candidates(page: HelpPage, word: str) -> dict[str, str]:
    """Return the flags of a command, with a single dash if ``word`` was typed that way."""
    choices = {format_flag(name): flag.help.splitlines()[0] for name, flag in page.flags.items()}
    choices["--help"] = "show the help"
    if word == "-" or word.startswith("--"):
        return choices
    return {f"-{name.lstrip('-')}": text for name, text in choices.items()}


def _choices(flag: Flag[Any], prefix: str) -> dict[str, str]:
    """Return the completions for a flag's value: file names if it takes a path, or else its fixed
    choices.
    """
    if flag.kind.read is PATH.read:
        return {FILES: ""}
    return {prefix + value: "" for value in flag.kind.choices}
