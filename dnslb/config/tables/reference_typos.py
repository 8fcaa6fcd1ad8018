"""Suggests valid references to servers and groups for one in another notation, such as ``web*``."""

import re
from collections.abc import Collection

from dnslb.api.text import join_limited
from dnslb.config.tables.endpoint_entries import URL_LENGTH_MAX, bare_address
from dnslb.config.tables.server_references import FAMILIES, Reference
from dnslb.errors import InvalidValue

_BRACED_HOST_RE = re.compile(r"\w+://\{([^{}/@]+)\}(?:[:/].*)?")
_FAMILY_SUFFIX_RE = re.compile(r"(.+)[.:](?:ipv|ip|v)([46])", re.IGNORECASE)


def reject_mistyped_endpoint(entry: object, known_names: Collection[str]) -> None:
    """Raise `InvalidValue` if an entry of ``endpoints`` names known servers in an invalid way."""
    text = entry.get("monitor", entry.get("address")) if isinstance(entry, dict) else entry
    if not isinstance(text, str) or len(text) > URL_LENGTH_MAX:
        return
    if match := _BRACED_HOST_RE.fullmatch(text):
        reject_mistyped_reference(match[1], known_names, needs_braces=True)
    elif "://" not in text:
        reject_mistyped_reference(text.strip("{}"), known_names, needs_braces=False)


def reject_mistyped_reference(
    text: str, known_names: Collection[str], *, needs_braces: bool
) -> None:
    """Raise `InvalidValue` with the nearest valid references, if ``text`` is not valid itself."""
    words = re.findall(r"[^\s,;]+", text)
    if _is_valid(text, known_names) or all(map(bare_address, words)):
        return
    matches = [_nearest_references(word, known_names) for word in words]
    if not all(matches):
        return
    names = dict.fromkeys(name for match in matches for name in match)
    spellings = [f"{{{name}}}" if needs_braces else f'"{name}"' for name in names]
    advice = "write one endpoint for each:" if len(spellings) > 1 else "write"
    raise InvalidValue(f"invalid reference {text!r}; {advice} {join_limited(spellings)}")


def _is_valid(text: str, known_names: Collection[str]) -> bool:
    reference = Reference(text)
    return reference.name in known_names and reference.family in (None, *FAMILIES)


def _nearest_references(word: str, known_names: Collection[str]) -> list[str]:
    """Return what one word probably selects; nothing if it has an unknown name."""
    if _is_valid(word, known_names) or bare_address(word):
        return [word]
    word = word.removeprefix("servers.")
    suffix = ""
    if match := _FAMILY_SUFFIX_RE.fullmatch(word):
        word = match[1]
        suffix = f".ipv{match[2]}"
    path = re.split("[.:]", word.rstrip(".*"))
    if all(name in known_names for name in path):
        return [path[-1] + suffix]
    if word.endswith("*") and (prefix := word.rstrip("*")):
        return sorted(name + suffix for name in known_names if name.startswith(prefix))
    return []
