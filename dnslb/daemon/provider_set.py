"""Manages the open DNS providers of an instance, which a reload can add to or remove from."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import trio

from dnslb.config.config import Config
from dnslb.daemon import factory
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.provider_name_mapping import DuplicateZoneFence
from dnslb.daemon.publish.verification import make_verifier, make_zone_copy
from dnslb.model.state.decision_settings import ProviderSettings
from dnslb.net.clock import Clock
from dnslb.ports import Fence, Verifier
lazy from dnslb.verify.zone_copies import ZoneCopy

CLOSE_TIMEOUT_S = 30.0


class ProviderSet:
    """The open DNS providers and their verifiers, by name. A sole provider has the name "".

    ``may_share_with_daemon`` means that another daemon may be using the same providers.
    """

    def __init__(self, clock: Clock, *, may_share_with_daemon: bool) -> None:
        self._clock = clock
        self._may_share = may_share_with_daemon
        self._configs: dict[str, Config] = {}
        self._get_zone_hosts: Callable[[str], list[Config]] = lambda zone: []
        self._zone_copies: dict[str, ZoneCopy] = {}
        self._locks_by_zone = defaultdict[str, trio.Lock](trio.Lock)
        self._separate_zone_cache = defaultdict[str, dict[str, bool]](dict)
        self._unclosed_bundles: list[ProviderBundle] = []
        # For each provider, an event that is set when a reload removes the provider. Whoever waits
        # for the event must then call `close` for that provider.
        self.removal_events: dict[str, trio.Event] = {}
        self.bundles: dict[str, ProviderBundle] = {}
        self.verifiers_by_provider: dict[str, Verifier] = {}

    def open(self, config: Config) -> list[str]:
        """Open the providers that are new in ``config``, and return their names.

        Raises `DnslbError` if one fails, in which case none of them is opened.
        """
        cfgs = [cfg for cfg in config.provider_configs if cfg.provider_name not in self._configs]
        bundles = [
            factory.make_provider_bundle(cfg, self._clock, may_share_state=self._may_share)
            for cfg in cfgs
        ]
        for provider_cfg, bundle in zip(cfgs, bundles, strict=True):
            name = provider_cfg.provider_name
            self._configs[name] = provider_cfg
            self.bundles[name] = bundle
            self.removal_events[name] = trio.Event()
            if name:
                self._zone_copies[name] = make_zone_copy(provider_cfg, bundle)
            get_other_copies = partial(self._other_copies, name)
            verifier = make_verifier(provider_cfg, bundle, self._clock, get_other_copies)
            if verifier is not None:
                self.verifiers_by_provider[name] = verifier
        self._get_zone_hosts = config.providers_for
        return [cfg.provider_name for cfg in cfgs]

    async def check_new(self, config: Config) -> None:
        """Raise the `DnslbError` that `open` would raise for ``config``, but keep nothing open."""
        for cfg in config.provider_configs:
            if cfg.provider_name not in self._configs:
                await factory.make_provider_bundle(cfg, self._clock, may_share_state=True).aclose()

    def _other_copies(self, provider: str, zone: str) -> list[ZoneCopy]:
        hosts = (cfg.provider_name for cfg in self._get_zone_hosts(zone))
        return [self._zone_copies[name] for name in hosts if name != provider]

    def wrap_fence(
        self, name: str, add_checks: Callable[[Fence], Fence], is_shared: Callable[[str], bool]
    ) -> None:
        """Add ownership checks to the fence of the provider ``name``, before the provider is used.

        ``add_checks`` wraps the fence in the coordinator's checks. ``is_shared`` returns whether
        several providers host a given zone.
        """
        bundle = self.bundles[name]
        if bundle.fence is not None:
            fence = add_checks(bundle.fence)
            if name:
                separate_zones = self._separate_zone_cache[self._configs[name].destination_digest]
                fence = DuplicateZoneFence(fence, self._locks_by_zone, is_shared, separate_zones)
            self.bundles[name] = replace(bundle, fence=fence)

    def settings(self, config: Config) -> tuple[ProviderSettings, ...]:
        """Return the controller's settings for each provider in ``config``.

        For a provider that is already running, only the zones and BIND's server and key are taken
        from the new configuration.
        """
        all_settings = []
        for cfg in config.provider_configs:
            open_config = self._configs[cfg.provider_name]
            capabilities = self.bundles[cfg.provider_name].provider.capabilities
            settings = open_config.to_provider_settings(capabilities)
            destination = open_config.destination_after_reload(cfg)
            all_settings.append(replace(settings, zones=cfg.zones, place=destination))
        return tuple(all_settings)

    def reload(self, config: Config) -> None:
        """Apply the reloadable settings to each provider in ``config``, and remove all other
        providers.
        """
        for name in self._configs.keys() - {cfg.provider_name for cfg in config.provider_configs}:
            del self._configs[name]
            self.verifiers_by_provider.pop(name, None)
            self._zone_copies.pop(name, None)
            self._unclosed_bundles.append(self.bundles.pop(name))
            self.removal_events.pop(name).set()
        for provider_config in config.provider_configs:
            self.bundles[provider_config.provider_name].reload(provider_config)

    async def close(self, bundle: ProviderBundle) -> None:
        """Close a provider that a reload has removed."""
        with trio.move_on_after(CLOSE_TIMEOUT_S):
            await bundle.aclose()
        self._unclosed_bundles = [b for b in self._unclosed_bundles if b is not bundle]

    async def aclose(self) -> None:
        """Close all providers, including removed ones that are still open."""
        async with trio.open_nursery() as nursery:
            for bundle in (*self.bundles.values(), *self._unclosed_bundles):
                nursery.start_soon(bundle.aclose)

    def effective_config(self, running_config: Config) -> Config:
        """Return ``running_config``, updated with the providers that are open now."""
        if not running_config.providers:
            return running_config
        return replace(running_config, providers=tuple(self._configs.values()))
