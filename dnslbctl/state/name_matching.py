"""Resolves a partial load balancer name, and distinguishes names from endpoints. No I/O."""

from collections.abc import Iterable
lazy from difflib import SequenceMatcher

from dnslb.api.text import and_more
from dnslbctl.errors import Refused

NAMES_LISTED_MAX = 20
SIMILARITY_MIN = 0.6


class AmbiguousName(Refused):
    """A partial name matches several ``names``."""

    def __init__(self, text: str, names: list[str]) -> None:
        super().__init__(f"{text} is ambiguous; it matches {format_candidates(names)}")
        self.names = names


def is_endpoint(text: str) -> bool:
    """Return whether `text` is an address, URL or site rather than a load balancer name.

    A name never contains a colon or ends in a numeric label.
    """
    return ":" in text or text.strip("[]").rpartition(".")[2].isdecimal()


def resolve_partial_name(text: str, names: Iterable[str]) -> str | None:
    """Return the one name that a partial name refers to, or None if nothing matches.

    Names whose first label is `text` take precedence over names that merely contain it. Raises
    `AmbiguousName` if several match; the same name at several providers counts as one.
    """
    text = text.casefold().rstrip(".")
    all_names = sorted(set(names))
    matches = [name for name in all_names if name.startswith(f"{text}.")]
    matches = matches or [name for name in all_names if text in name]
    if len(matches) > 1 and len(base_names := {name.partition("@")[0] for name in matches}) == 1:
        return base_names.pop()
    if len(matches) > 1:
        raise AmbiguousName(text, matches)
    return matches[0] if matches else None


def similar_names(text: str, names: Iterable[str]) -> list[str]:
    """Return the names that `text` may be a typo of.

    Trailing labels that both have in common are ignored, or all names of a zone would be similar.
    """

    def is_similar(name: str) -> bool:
        labels = text.casefold().rstrip(".").split(".")
        lb_parts = name.partition("@")[0].split(".")
        while len(labels) > 1 and len(lb_parts) > 1 and labels[-1] == lb_parts[-1]:
            del labels[-1], lb_parts[-1]
        return SequenceMatcher(None, ".".join(labels), ".".join(lb_parts)).ratio() >= SIMILARITY_MIN

    return list(filter(is_similar, sorted(set(names))))


def format_candidates(names: list[str]) -> str:
    """Format the candidates of an ambiguous name, one per line."""
    names_text = "".join(f"\n  {name}" for name in names[:NAMES_LISTED_MAX])
    return f"{len(names)} names:{names_text}" + and_more(len(names) - NAMES_LISTED_MAX, "\n  ")
