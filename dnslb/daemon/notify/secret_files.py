"""Rereads the secret files of ``[notify]``, before each message or heartbeat.

Waiting for a failure is not enough, because a replaced URL usually keeps accepting messages.
"""

import os
from collections.abc import Callable
from dataclasses import replace

import trio

from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.http_options import read_headers
from dnslb.config.tables.notify import NotifyConfig, is_url, with_authorization_header
from dnslb.config.tables.receivers import Receiver, check_urls, url_receiver
from dnslb.daemon.observe.logs import mask_secret
from dnslb.errors import InvalidValue, LocalError
from dnslb.model.checks.http_options import HttpOptions
from dnslb.net.system.replaced_files import ReplacementWarning


class SecretRereader:
    """Returns one destination's settings as its files have them now.

    If a file is unusable, it logs a warning and returns the settings unchanged.
    """

    def __init__(self) -> None:
        self._warning = ReplacementWarning()

    async def receiver(
        self, config: NotifyConfig, receiver: Receiver
    ) -> tuple[NotifyConfig, Receiver]:
        if receiver.url is None:
            return config, receiver
        if receiver.position and receiver.url.file is not None:
            receiver = await self._reread(_reread_service, receiver)
        elif not receiver.position and _webhook_files(config):
            config = await self._reread(_reread_webhook, config)
            receiver = config.receivers[0]
        return config, receiver

    async def heartbeat(self, config: NotifyConfig) -> NotifyConfig:
        if config.heartbeat is None or config.heartbeat.file is None:
            return config
        url = await self._reread(_reread_http_url, config.heartbeat)
        return replace(config, heartbeat=url)

    async def _reread[T](self, reread: Callable[[T], T], old_value: T) -> T:
        try:
            new_value = await trio.to_thread.run_sync(reread, old_value, abandon_on_cancel=True)
        except (InvalidValue, LocalError) as error:
            self._warning.report(str(error))
            return old_value
        self._warning.clear()
        return new_value


def _reread_service(receiver: Receiver) -> Receiver:
    assert receiver.url is not None
    url = receiver.url.reread()
    if url == receiver.url:
        return receiver
    mask_secret(url.reveal())
    new_receiver = url_receiver(receiver.position, url, receiver.severity, receiver.match)
    for _, reason in check_urls([new_receiver]):
        raise InvalidValue(f"{url.file}: {new_receiver} {reason}")
    return new_receiver


def _reread_http_url(old_url: Secret) -> Secret:
    url = old_url.reread()
    if not is_url(url):
        raise InvalidValue(f"{url.file}: expected a URL such as https://host/path")
    mask_secret(url.reveal())
    return url


def _webhook_files(config: NotifyConfig) -> list[str]:
    secrets = (config.webhook, config.webhook_secret, config.password, config.token)
    sources = [config.user or "", *(value.source for _, value in config.webhook_headers)]
    paths = [str(secret.file) for secret in secrets if secret and secret.file]
    return paths + [text.removeprefix("file:") for text in sources if text.startswith("file:")]


def _reread_webhook(old_config: NotifyConfig) -> NotifyConfig:
    """Reread all files of the webhook or none, because they may belong together."""
    assert old_config.webhook is not None
    header_sources = tuple((name, value.source) for name, value in old_config.webhook_headers)
    config = replace(
        old_config,
        webhook=_reread_http_url(old_config.webhook),
        webhook_secret=old_config.webhook_secret and old_config.webhook_secret.reread(),
        webhook_headers=read_headers(header_sources, os.environ),
        password=old_config.password and old_config.password.reread(),
        token=old_config.token and old_config.token.reread(),
    )
    try:
        config = with_authorization_header(config, os.environ)
        HttpOptions(headers=config.headers)  # The constructor validates the headers.
        _ = config.key
    except ValueError:
        files = " or ".join(_webhook_files(config))
        raise InvalidValue(
            f"{files}: invalid signing key, login or header for the webhook"
        ) from None
    if config != old_config:
        for secret in config.secrets:
            mask_secret(secret.reveal())
    return config
