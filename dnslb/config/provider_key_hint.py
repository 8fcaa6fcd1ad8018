"""Lists a provider's keys in the error for an unknown key that has its prefix."""

from dnslb.api.text import join_words
from dnslb.config.octodns_advice import octodns_key_hint
from dnslb.config.provider_sections import PROVIDER_TYPES
from dnslb.config.syntax.flag_types import flags_of
from dnslb.config.syntax.key_spelling import key_words
from dnslb.config.tables.table_keys import REFERENCE_HINT, SAMPLE_HINT

_PROVIDERS_THAT_FIND_ZONES = ("cloudflare", "route53")


def with_provider_keys(key: str, hint: str) -> str:
    """Return the hint for an unknown key, extended if the key starts with a provider's name."""
    provider = next(iter(key_words(key)), "")
    section = PROVIDER_TYPES.get(provider)
    if section is None or not (keys := [flag.key for flag in flags_of(section)]):
        return octodns_key_hint(key) or hint
    if provider in _PROVIDERS_THAT_FIND_ZONES and {"zone", "zones"} & set(key_words(key)):
        zones = next(flag for flag in flags_of(section) if flag.key == f"{provider}-zones")
        return (
            "; dnslb finds the account's zones by itself, so you can usually remove this key. "
            f"To choose them, set {zones.key} to {zones.kind.expected}"
        )
    listing = f"the provider {provider} has the keys {join_words(keys, 'and')}"
    if hint.endswith("?"):
        return f"{hint} ({listing})"
    return f"{hint.removesuffix(REFERENCE_HINT)}; {listing}{SAMPLE_HINT}"
