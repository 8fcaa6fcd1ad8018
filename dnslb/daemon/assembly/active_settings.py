"""Derives the controller's settings from the configuration, the voters and the stored naming."""

from collections.abc import Callable
from dataclasses import replace

from dnslb.config.config import Config
from dnslb.model.balancers.provider_suffix_rules import HolderMap
from dnslb.model.state.decision_settings import ProviderSettings, Settings


class ActiveSettings:
    """The settings in effect. ``on_change`` gets the old and the new ones after each change."""

    def __init__(
        self,
        config: Config,
        providers: tuple[ProviderSettings, ...],
        voters: tuple[str, ...],
        on_change: Callable[[Settings, Settings], None],
    ) -> None:
        self.current = config.to_settings(providers, voters).with_provider_naming({}, {})
        self._configured_agents = config.agents
        self._voters = voters
        self._on_change = on_change

    @property
    def is_fenced(self) -> bool:
        """Whether every provider rejects the writes of a former leader."""
        providers = self.current.providers
        return bool(providers) and all(provider.capabilities.fenced for provider in providers)

    def after_reload(self, config: Config, providers: tuple[ProviderSettings, ...]) -> Settings:
        """Return the settings for ``config``, with the old values of those that need a restart."""
        settings = replace(
            config.to_settings(providers, self._voters),
            local_agent=self.current.local_agent,
            dry_run=self.current.dry_run,
            keeps_monitor_list=self.current.keeps_monitor_list,
            owner_id=self.current.owner_id,
        )
        return settings.with_provider_naming(self.current.naming, {})

    def reload(self, config: Config, settings: Settings) -> None:
        """Apply the ``settings`` that `after_reload` has returned for ``config``."""
        self._configured_agents = config.agents
        self._apply(settings)

    def change_voters(self, voters: tuple[str, ...]) -> None:
        self._voters = voters
        agents = self._configured_agents or voters
        if (agents, voters) != (self.current.agents, self.current.instances):
            self._apply(replace(self.current, agents=agents, instances=voters))

    def apply_naming(self, naming: HolderMap) -> None:
        """Apply the stored ``naming``, which says which provider's names are written without an
        ``@provider`` suffix.

        The resulting settings are also sent to the controller, so that the journal records the
        names in use.
        """
        if naming != self.current.naming:
            settings = self.current.with_provider_naming(naming, {})
            if settings is not self.current:
                self._apply(settings)

    def _apply(self, settings: Settings) -> None:
        old_settings, self.current = self.current, settings
        self._on_change(old_settings, settings)
