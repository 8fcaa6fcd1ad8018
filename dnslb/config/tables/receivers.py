"""Describes the receivers of notifications."""

from __future__ import annotations

from dataclasses import dataclass

from dnslb.config.syntax.value_parsing import Secret
from dnslb.model.views.status import Severity


@dataclass(frozen=True, slots=True)
class Receiver:
    """A destination for notifications: an entry of ``to``, or ``command`` or ``webhook``."""

    position: int
    """Its position in ``to``, from 1; 0 for the table's own ``command`` or ``webhook``."""
    service: str
    """What it sends to, in words that are safe to log."""
    command: tuple[str, ...] = ()
    url: Secret | None = None
    """An Apprise URL, or at position 0 that of the webhook."""
    severity: Severity = "info"
    """The lowest severity that it gets."""

    def __str__(self) -> str:
        return f"receiver {self.position} ({self.service})" if self.position else self.service

    @property
    def destination(self) -> object:
        """What identifies it across reloads, even if it moves or its secret file is rotated."""
        return self.command if self.url is None else self.url.file or self.url
