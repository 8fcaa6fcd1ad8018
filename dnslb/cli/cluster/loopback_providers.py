"""Warns when the shared configuration sends each member to its own host for DNS updates."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from urllib.parse import urlsplit

from dnslb.config.config import Config
from dnslb.config.provider_sections import ProviderSection
from dnslb.config.syntax.flag_types import URL, Address, flags_of
from dnslb.net.local_address import is_loopback


def loopback_provider_warnings(config: Config, member_addresses: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each provider on loopback, unless all members share one host."""
    hosts = {address.rpartition(":")[0].strip("[]") for address in member_addresses}
    if len(hosts) == 1 or all(map(is_loopback, hosts)):
        return
    for section in filter(None, (provider.section for provider in config.provider_configs)):
        for key, host in _server_hosts(section):
            if is_loopback(host):
                yield (
                    f"Warning: {key} points to {host}, so each member would send DNS updates to "
                    "its own host. Unless every member's host accepts them for the same zones, "
                    f"set {key} to an address that all members can reach."
                )


def _server_hosts(section: ProviderSection) -> Iterator[tuple[str, str]]:
    """Yield the key and the host of each setting that locates the provider's server."""
    for flag in flags_of(type(section)):
        value = getattr(section, flag.field_name)
        if isinstance(value, Address):
            yield flag.key, value.host
        elif flag.kind is URL:
            yield flag.key, urlsplit(value).hostname or ""
