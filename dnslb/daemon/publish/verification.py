"""Builds the verifier and the DNS clients that query a provider's name servers."""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

from dnslb.config.config import Config
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.provider_name_mapping import NameMappingVerifier
from dnslb.errors import NameServersUnknown, ProviderError
from dnslb.model.dns.records import ServerSerial
from dnslb.net.clock import Clock
from dnslb.ports import Verifier
from dnslb.providers import features
lazy from dnslb.providers.zonefile.reload_verification import QuerySerials
lazy from dnslb.verify.answer_history import AnswerHistory
lazy from dnslb.verify.dns_query import AnswerListener, DnsQueryClient
lazy from dnslb.verify.periodic import DnsVerifier
lazy from dnslb.verify.propagation import PropagationWatcher
lazy from dnslb.verify.servers import (
    ServerFinder,
    ZoneSerialQuerier,
    ZoneServers,
    resolve_addresses,
)
lazy from dnslb.verify.zone_copies import ZoneCopy

type OtherCopies = Callable[[str], Sequence[ZoneCopy]]
"""Returns the copies that other providers have of a zone."""

EXTERNAL_RELOAD_GRACE_S = 600.0
"""The time allowed for cron or a deployment tool to reload the name server when no reload command
is configured.
"""


def make_verifier(
    config: Config, bundle: ProviderBundle, clock: Clock, get_other_copies: OtherCopies
) -> Verifier | None:
    """Create the verifier for the provider's name servers, or None if verification is off."""
    if not config.verify.enabled:
        return None

    history = AnswerHistory(clock)
    client, finder = make_dns_clients(config, bundle, get_other_copies, history.record)
    provider = bundle.raw_provider
    reloads_server = config.file is None or config.file.reload_command is not None
    reload_s = 0.0 if reloads_server else EXTERNAL_RELOAD_GRACE_S
    timeout_s = config.verify.timeout_s
    get_serials = provider.serials if isinstance(provider, features.ZoneFiles) else lambda _: None
    watcher = PropagationWatcher(
        finder, client, clock, timeout_s, get_file_serials=get_serials, reload_s=reload_s
    )
    is_private = provider.is_private if isinstance(provider, features.PrivateZones) else None
    verifier = DnsVerifier(
        watcher, client, history, clock, is_quick=not bundle.is_watched, is_private=is_private
    )
    return NameMappingVerifier(verifier, config.provider_name) if config.provider_name else verifier


def make_zone_copy(config: Config, bundle: ProviderBundle) -> ZoneCopy:
    """Create the object that tells a provider's name servers from those of other providers."""
    _, finder = make_dns_clients(config, bundle)
    own_host_pattern = config.section.own_host_pattern if config.section else ""
    return ZoneCopy(config.provider_name, finder, own_host_pattern)


def make_dns_clients(
    config: Config,
    bundle: ProviderBundle,
    get_other_copies: OtherCopies = lambda zone: (),
    on_answer: AnswerListener = lambda server, question, answer: None,
) -> tuple[DnsQueryClient, ServerFinder]:
    """Create the DNS query client and the name server finder for a provider."""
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

    async def select_own(zone: str, listed: ZoneServers) -> ZoneServers:
        if not (other_copies := get_other_copies(zone)):
            return listed
        return await make_zone_copy(config, bundle).select_own(zone, listed, other_copies)

    # A host name in `verify-servers` matches no address, so only those written as one are required.
    required_addresses = {(host, port) for host, port in config.verify.servers}
    client = DnsQueryClient(
        lambda: primary.signer if primary else None, required_addresses, on_answer
    )
    finder = ServerFinder(
        client,
        configured_servers=config.verify.servers,
        get_primary=lambda: primary.server if primary else None,
        provider=provider.name_servers if isinstance(provider, features.NameServers) else None,
        look_up_addresses=resolve_name_server,
        auto_detects=config.guesses_name_servers and config.file is not None,
        guesses=config.guesses_name_servers,
        select_own=select_own,
    )
    return client, finder


def make_serial_query(servers: tuple[tuple[str, int], ...]) -> QuerySerials | None:
    if not servers:
        return None

    client = DnsQueryClient()
    querier = ZoneSerialQuerier(ServerFinder(client, configured_servers=servers), client)

    async def query_serials(zone: str) -> Collection[ServerSerial]:
        try:
            return await querier.query(zone)
        except NameServersUnknown:
            return ()  # Reported by the verifier, so no second alert is needed.

    return query_serials
