"""Helpers for commands that call the DNS provider directly, whether or not a daemon is running.

Such commands read the daemon's configuration, but never open its state directory or sockets.
"""

import logging
import os
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence

import trio

from dnslb.cli.framework.async_runner import run_async
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.daemon import factory
from dnslb.daemon.observe.logs import set_up_logging
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import DnslbError
from dnslb.model.names import qualify_name
from dnslb.net.clock import Clock

CLOSE_TIMEOUT_S = 2.0


def load_required_config(arguments: Sequence[str], environ: Mapping[str, str]) -> Config:
    """Load the configuration like `load_config`, but raise `DnslbError` if none was specified."""
    if not (arguments or environ.get("CFG") or environ.get("ELECTION")):
        raise DnslbError(
            "--config FILE is required: give the path of the daemon's configuration file"
        )
    return load_config(arguments, environ)


def load_command_config(
    arguments: Sequence[str], environ: Mapping[str, str] | None = None
) -> Config:
    """Load the daemon's configuration, and silence logging unless --debug or --dump-http is set.

    Raises `DnslbError` if the configuration is missing or invalid.
    """
    config = load_required_config(arguments, os.environ if environ is None else environ)
    if config.debug or config.dump_http:
        set_up_logging(is_debug=config.debug, as_json=config.json_logging, secrets=config.secrets)
    else:
        # Commands print their own results, so log lines would only repeat them.
        logging.getLogger("dnslb").setLevel(logging.CRITICAL)
    return config


def require_providers(config: Config) -> tuple[Config, ...]:
    """Return one configuration per provider. Raises `DnslbError` if no provider is configured."""
    if not config.provider_configs:
        raise DnslbError("this command needs a DNS provider, but none is configured")
    return config.provider_configs


def provider_configs_for(config: Config, name: str) -> list[Config]:
    """Return the configuration of each provider that hosts this zone or name.

    Raises `DnslbError` if there is none.
    """
    require_providers(config)
    if not (configs := config.providers_for(name)):
        raise DnslbError(f"no provider has a zone for {name} (configured: {config.provider_text})")
    return configs


def sole_provider_config_for(config: Config, name: str) -> Config:
    """Return the configuration of the one provider that hosts this zone or name.

    Raises `DnslbError` if there is none, or more than one.
    """
    configs = provider_configs_for(config, name)
    if len(configs) > 1:
        names = ", ".join(qualify_name(name, cfg.provider_name) for cfg in configs)
        raise DnslbError(f"several providers host {name}; specify one of: {names}")
    return configs[0]


def call_provider[T](
    config: Config, action: Callable[[ProviderBundle, Clock], Awaitable[T]], *, limit_s: float
) -> T:
    """Open the single provider of ``config``, run ``action`` with it, and close it.

    Raises `DnslbError` if the work fails or takes longer than ``limit_s``.
    """

    async def run_action() -> T:
        clock = Clock()
        bundle = factory.make_provider_bundle(config, clock, may_share_state=True)
        try:
            with trio.fail_after(limit_s):
                return await action(bundle, clock)
        except trio.TooSlowError:
            raise DnslbError(
                f"provider {config.provider_text} took longer than {limit_s:g} s"
            ) from None
        finally:
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await bundle.aclose()

    return run_async(run_action)


def prompt_operator(question: str, flag_hint: str) -> str:
    """Prompt the operator, and return the line typed.

    Without a terminal, raises a `DnslbError` that suggests the option ``flag_hint``.
    """
    if not sys.stdin.isatty():
        raise DnslbError(
            f"cannot ask for confirmation without a terminal: use {flag_hint}; nothing was changed"
        )
    try:
        return input(f"{question}: ").strip()
    except EOFError, KeyboardInterrupt:
        print()
        raise DnslbError("aborted; nothing was changed") from None
