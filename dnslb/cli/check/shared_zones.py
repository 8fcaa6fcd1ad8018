"""Warns about providers that share a zone, and whose name servers dnslb may be unable to find."""

from collections.abc import Iterator

from dnslb.api.text import join_limited
from dnslb.config.config import Config
from dnslb.config.syntax.errors import format_key_path
from dnslb.errors import Problem

_PROVIDERS_SHOWN_MAX = 3


def shared_zone_warnings(config: Config) -> Iterator[str]:
    """Yield a warning for each such provider that does not list its ``verify-servers``."""
    for provider in filter(_relies_on_ns_records, config.providers):
        if rivals := [p.provider_name for p in config.providers if _are_rivals(provider, p)]:
            message = (
                f"shares zones with {join_limited(rivals, _PROVIDERS_SHOWN_MAX)}. If a name server "
                "is in the NS records at several providers, dnslb may be unable to tell whose it "
                "is, and then does not verify it; list this provider's servers in verify-servers"
            )
            yield str(Problem(format_key_path(("provider", provider.provider_name)), message))


def _relies_on_ns_records(provider: Config) -> bool:
    section = provider.section
    if section is None or not provider.verify.enabled or provider.verify.servers:
        return False
    return not section.own_host_pattern


def _are_rivals(provider: Config, other: Config) -> bool:
    """Return whether two providers have a zone in common, and are not views of one BIND server."""
    if other is provider or set(provider.zones or ("",)).isdisjoint(other.zones or ("",)):
        return False
    return not (provider.bind and other.bind and provider.bind.server == other.bind.server)
