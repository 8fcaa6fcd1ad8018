"""Reads the sources of the ``[discover]`` tables once, for ``dnslb check``."""

from dataclasses import replace
from functools import partial

from dnslb.cli.framework.async_runner import run_async
from dnslb.config.config import Config
from dnslb.discovery.names.capacity import ReleasedRRsets
from dnslb.discovery.names.reader import make_resolver, read_names_once
from dnslb.model.balancers.discovered_names import discovered_loadbalancers
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector


def with_declared_names(config: Config) -> tuple[Config, list[str]]:
    """Return ``config`` with a load balancer for each name that is declared now, and warnings.

    The stored state is not read, so a contested name goes to the oldest object.
    """
    settings = config.to_settings()
    kubeconfigs = KubeconfigSelector(config.kubernetes.kubeconfig if config.kubernetes else None)
    released_rrsets: ReleasedRRsets = {} if config.kubernetes else None
    reader = partial(read_names_once, settings, make_resolver, kubeconfigs, released_rrsets)
    discovered, problems = run_async(reader)

    def expand_config(cfg: Config) -> Config:
        lbs = discovered_loadbalancers(cfg.name_tables, discovered, settings.dns_names, {})
        provider_configs = tuple(map(expand_config, cfg.providers))
        return replace(cfg, loadbalancers=(*cfg.loadbalancers, *lbs), providers=provider_configs)

    warnings = [f"{p.sentence}; {p.step}" for p in problems if p.severity != "info"]
    return expand_config(config), warnings
