"""Builds the verifier and the DNS clients that query a provider's name servers."""

# ruff: noqa: PLC0415 - lazy: a daemon loads only the components that it uses

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING

from dnslb.config.config import Config
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.provider_name_mapping import NameMappingVerifier
from dnslb.errors import NameServersUnknown, ProviderError
from dnslb.model.dns.records import ServerSerial
from dnslb.net.clock import Clock
from dnslb.ports import Verifier
from dnslb.providers import features

if TYPE_CHECKING:
    from dnslb.providers.zonefile.reload_verification import QuerySerials
    from dnslb.verify.dns_query import DnsQueryClient
    from dnslb.verify.servers import ServerFinder


EXTERNAL_RELOAD_GRACE_S = 600.0
"""The time allowed for cron or a deployment tool to reload the name server when no reload command
is configured.
"""


def make_verifier(config: Config, bundle: ProviderBundle, clock: Clock) -> Verifier | None:
    """Create the verifier for the provider's name servers, or None if verification is off."""
    if config.unverified_reason(bundle.provider.capabilities) is not None:
        return None
    from dnslb.verify.periodic import DnsVerifier
    from dnslb.verify.propagation import PropagationWatcher

    client, finder = make_dns_clients(config, bundle)
    provider = bundle.raw_provider
    reloads_server = config.file is None or config.file.reload_command is not None
    reload_s = 0.0 if reloads_server else EXTERNAL_RELOAD_GRACE_S
    timeout_s = config.verify.timeout_s
    get_serials = provider.serials if isinstance(provider, features.ZoneFiles) else lambda _: None
    watcher = PropagationWatcher(
        finder, client, clock, timeout_s, get_file_serials=get_serials, reload_s=reload_s
    )
    verifier = DnsVerifier(watcher, client, clock, is_quick=not bundle.is_watched)
    return NameMappingVerifier(verifier, config.provider_name) if config.provider_name else verifier


def make_dns_clients(config: Config, bundle: ProviderBundle) -> tuple[DnsQueryClient, ServerFinder]:
    """Create the DNS query client and the name server finder for a provider."""
    from dnslb.verify.dns_query import DnsQueryClient
    from dnslb.verify.servers import ServerFinder, resolve_addresses

    provider = bundle.raw_provider
    primary = provider if isinstance(provider, features.UsesDynamicUpdates) else None

    async def resolve_name_server(host: str) -> tuple[str, ...]:
        provider_addresses = None
        if isinstance(provider, features.ZoneFiles):
            # Ask the provider for the name server's addresses first. If the provider fails, which
            # is reported elsewhere, use the system resolver.
            with suppress(ProviderError):
                provider_addresses = await provider.addresses(host)
        return await resolve_addresses(host) if provider_addresses is None else provider_addresses

    client = DnsQueryClient(lambda: primary.signer if primary else None)
    finder = ServerFinder(
        client,
        configured_servers=config.verify.servers,
        get_primary=lambda: primary.server if primary else None,
        provider=provider.name_servers if isinstance(provider, features.NameServers) else None,
        look_up_addresses=resolve_name_server,
        auto_detects=config.guesses_name_servers,
    )
    return client, finder


def make_serial_query(servers: tuple[tuple[str, int], ...]) -> QuerySerials | None:
    if not servers:
        return None
    from dnslb.verify.dns_query import DnsQueryClient
    from dnslb.verify.servers import ServerFinder, ZoneSerialQuerier

    client = DnsQueryClient()
    querier = ZoneSerialQuerier(ServerFinder(client, configured_servers=servers), client)

    async def query_serials(zone: str) -> Collection[ServerSerial]:
        try:
            return await querier.query(zone)
        except NameServersUnknown:
            return ()  # Reported by the verifier, so no second alert is needed.

    return query_serials
