"""Lists a provider's keys in the error for an unknown key that has its prefix."""

from __future__ import annotations

from dnslb.api.text import join_words
from dnslb.config.provider_sections import PROVIDER_TYPES
from dnslb.config.syntax.flag_types import flags_of
from dnslb.config.syntax.key_spelling import key_words
from dnslb.config.tables.table_keys import REFERENCE_HINT, SAMPLE_HINT


def with_provider_keys(key: str, hint: str) -> str:
    """Return the hint for an unknown key, extended if the key starts with a provider's name."""
    provider = next(iter(key_words(key)), "")
    section = PROVIDER_TYPES.get(provider)
    if section is None or not (keys := [flag.key for flag in flags_of(section)]):
        return hint
    listing = f"the provider {provider} has the keys {join_words(keys, 'and')}"
    if hint.endswith("?"):
        return f"{hint} ({listing})"
    return f"{hint.removesuffix(REFERENCE_HINT)}; {listing}{SAMPLE_HINT}"
