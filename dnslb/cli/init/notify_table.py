"""Turns the ``--notify`` URLs of ``dnslb init`` into entries of ``to``, and files for secrets."""

import os
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from dnslb.cli.init.credentials import CredentialsFile
from dnslb.config.syntax.toml_values import toml_value
from dnslb.config.syntax.value_parsing import read_secret
from dnslb.config.tables.receivers import RECEIVERS_MAX, Receiver, check_urls, url_receiver
from dnslb.errors import DnslbError, InvalidValue
from dnslb.net.messaging.services import PAGERDUTY


class ReceiverEntry(NamedTuple):
    """An entry of ``to``."""

    reference: str
    """Where the URL is: env:NAME or file:PATH."""
    is_pager: bool = False

    def as_toml(self) -> str:
        url = toml_value(self.reference)
        return f'{{ url = {url}, severity = "critical" }}' if self.is_pager else url


class NotifyArgument(NamedTuple):
    """One ``--notify``."""

    text: str
    """As it was typed: a URL, env:NAME or file:PATH."""
    receiver: Receiver


def read_notify_arguments(texts: tuple[str, ...]) -> list[NotifyArgument]:
    """Validate the URLs without sending anything. Raises `DnslbError`, which quotes none."""
    if len(texts) > RECEIVERS_MAX:
        raise DnslbError(f"--notify: {len(texts)} receivers exceed the limit of {RECEIVERS_MAX}")
    arguments = []
    for position, text in enumerate(texts, 1):
        try:
            url = read_secret(text, os.environ)
        except InvalidValue as error:
            raise DnslbError(f"--notify: receiver {position}: {error}") from None
        arguments.append(NotifyArgument(text, url_receiver(position, url)))
    if refusals := check_urls((argument.receiver for argument in arguments), _print_warning):
        reasons = (f"{receiver} {reason}" for receiver, reason in refusals)
        raise DnslbError(f"--notify: {'; '.join(reasons)}")
    return arguments


def _print_warning(receiver: Receiver, reason: str) -> None:
    print(f"dnslb: warning: --notify: {receiver} {reason}", file=sys.stderr)


def receiver_entries(
    arguments: Sequence[NotifyArgument], directory: Path, *, for_service: bool
) -> tuple[list[ReceiverEntry], list[CredentialsFile]]:
    """Return the entries of ``to``, and the files in ``directory`` that they need, not yet saved.

    A URL is a secret, so it stays out of the configuration. The systemd service sees neither the
    operator's environment nor files that only root can read, unless they are in ``directory``.
    """
    directory = directory.absolute()
    entries = []
    files = []
    counts: Counter[str] = Counter()
    for text, receiver in arguments:
        assert receiver.url is not None
        is_pager = receiver.service == PAGERDUTY.name
        path = receiver.url.file and receiver.url.file.absolute()
        if text.startswith("env:") and not for_service:
            entries.append(ReceiverEntry(text, is_pager))
            continue
        if path is None or (for_service and path.parent != directory):
            name = f"{receiver.service.lower().replace(' ', '-')}-url"
            counts[name] += 1
            path = directory / (name if counts[name] == 1 else f"{name}-{counts[name]}")
            files.append(CredentialsFile(path, f"{receiver.url.reveal()}\n"))
        entries.append(ReceiverEntry(f"file:{path}", is_pager))
    return entries, files
