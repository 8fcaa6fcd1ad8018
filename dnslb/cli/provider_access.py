"""Shared by the commands that use the provider themselves, beside a running daemon or without one.

They read the daemon's configuration, but open neither its state directory nor its sockets.
"""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TypeVar

import trio

from dnslb.cli.async_runner import run_verb
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.daemon import factory
from dnslb.daemon.logs import set_up_logging
from dnslb.daemon.publish.provider_bundle import Publication
from dnslb.errors import DnslbError
from dnslb.model.names import at_provider
from dnslb.net.clock import Clock

T = TypeVar("T")
CLOSE_S_MAX = 2.0


def load_given(arguments: Sequence[str], environ: Mapping[str, str]) -> Config:
    """As `load_config`; raises `DnslbError`, also if no configuration is given at all."""
    if not (arguments or environ.get("CFG") or environ.get("ELECTION")):
        raise DnslbError("-cfg FILE is needed: the configuration of the daemon")
    return load_config(arguments, environ)


def load(arguments: Sequence[str], environ: Mapping[str, str] | None = None) -> Config:
    """The configuration as the daemon would read it. Nothing is logged, unless -debug or -dump-http
    is set. Raises `DnslbError`."""
    config = load_given(arguments, os.environ if environ is None else environ)
    if config.debug or config.dump_http:
        set_up_logging(debug=config.debug, as_json=config.json_logging, secrets=config.secrets)
    else:
        # The command prints its results itself.
        logging.getLogger("dnslb").setLevel(logging.CRITICAL)
    return config


def each_provider(config: Config) -> tuple[Config, ...]:
    """A configuration for each provider. Raises `DnslbError` if there is none."""
    if not config.by_provider:
        raise DnslbError("no -provider is configured, so there is nobody to ask")
    return config.by_provider


def providers_of(config: Config, name: str) -> list[Config]:
    """A configuration for each provider that keeps this zone or name. Raises `DnslbError` if none
    does."""
    each_provider(config)
    if not (found := config.keepers_of(name)):
        raise DnslbError(f"{name} is in no zone of any provider: {config.provider_text}")
    return found


def provider_of(config: Config, name: str) -> Config:
    """As `providers_of`; raises `DnslbError` also if there are several."""
    found = providers_of(config, name)
    if len(found) > 1:
        names = ", ".join(at_provider(name, one.provider_name) for one in found)
        raise DnslbError(f"several providers keep {name}; say which: {names}")
    return found[0]


def with_provider(
    config: Config, work: Callable[[Publication, Clock], Awaitable[T]], *, limit_s: float
) -> T:
    """Does ``work`` with the only provider of ``config``, and closes it. Raises `DnslbError`."""

    async def run() -> T:
        clock = Clock()
        publication = factory.make_publication(config, clock, beside=True)
        try:
            with trio.fail_after(limit_s):
                return await work(publication, clock)
        except trio.TooSlowError:
            raise DnslbError(
                f"provider {config.provider_text} took longer than {limit_s:g} s"
            ) from None
        finally:
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await publication.aclose()

    return run_verb(run)


def ask(question: str, instead: str) -> str:
    """What a person types at the terminal. Without a terminal it raises `DnslbError`, which names
    the option to use ``instead``."""
    if not sys.stdin.isatty():
        raise DnslbError(f"there is no terminal to ask at: give {instead}; nothing was changed")
    try:
        return input(f"{question}: ").strip()
    except (EOFError, KeyboardInterrupt):
        print()
        raise DnslbError("nothing was typed, and nothing was changed") from None
