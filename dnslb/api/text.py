"""Text helpers that the daemon and dnslbctl share: names, lists and invisible characters."""

from collections.abc import Sequence, Sized

JOINERS = frozenset("\u00ad\u200c\u200d").union(map(chr, range(0xE0020, 0xE0080)))
"""The soft hyphen, the zero-width joiners (Persian, Indic scripts, emoji) and the tag characters of
flag emoji. Unlike other characters that Python considers unprintable, they cannot move the cursor
or reorder text.
"""

_WITHOUT = dict.fromkeys(map(ord, JOINERS))


def endpoint_name(address: str, check: str = "", site: str | None = None) -> str:
    """Name an endpoint for the operator, such as `192.0.2.1` or `192.0.2.1 (site fra)`.

    Pass ``check`` only if the load balancer has another endpoint with this address.
    """
    qualifiers = ", ".join(filter(None, (check, site and f"site {site}")))
    return address.removesuffix(".") + (f" ({qualifiers})" if qualifiers else "")


def without_joiners(text: str) -> str:
    return text if text.isascii() else text.translate(_WITHOUT)


def join_words(words: Sequence[str], conjunction: str = "and") -> str:
    """Join words as in prose: ``a``, ``a and b`` or ``a, b and c``."""
    return f" {conjunction} ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def and_more(omitted: int, before: str = " ", after: str = "", *, grouped: bool = False) -> str:
    """Return the "and N more" that ends a shortened list, or "" unless ``omitted`` is positive.

    ``before`` and ``after`` surround the phrase. ``grouped`` adds thousands separators.
    """
    return f"{before}and {omitted:{',' if grouped else ''}} more{after}" if omitted > 0 else ""


def join_limited(values: Sequence[str], most: int = 6, *, keep_dots: bool = False) -> str:
    """Join up to ``most`` values with commas, and summarize the rest as "and N more".

    A single remaining value is listed too, since that is as short as "and 1 more". A CNAME target
    loses its trailing dot, which would read as the end of a sentence, unless ``keep_dots``.
    """
    most += len(values) == most + 1
    text = ", ".join([value if keep_dots else value.removesuffix(".") for value in values[:most]])
    return text + and_more(len(values) - most) if values else "nothing"


def is_or_are(things: Sized) -> str:
    """Return "is" or "are" to agree with the number of ``things``."""
    return "is" if len(things) == 1 else "are"


def plural(count: int, noun: str, nouns: str = "", *, grouped: bool = False) -> str:
    """Format a count with its noun in the right form, such as `1 endpoint` or `3 endpoints`.

    ``nouns`` is the plural if it is irregular. ``grouped`` adds thousands separators.
    """
    return f"{count:{',' if grouped else ''}} {noun if count == 1 else nouns or noun + 's'}"


def describe_obsolete_ids(ids: Sequence[str]) -> str:
    """Return the error for ids that no held change has.

    dnslbctl recognizes the refusal of a single id by this text.
    """
    noun, pronoun = ("id", "it") if len(ids) == 1 else ("ids", "they")
    return (
        f"no held change has the {noun} {', '.join(ids)}; {pronoun} may have been applied or "
        "replaced already, so run dnslbctl changes for the current ids"
    )


def in_more_names(count: int) -> str:
    """Return the end of the message of an event that has the field ``more_names``."""
    return f", in {plural(count, 'more name')}"


def first_sentence(text: str) -> str:
    return text.partition(". ")[0]
