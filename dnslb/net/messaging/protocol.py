"""Defines what dnslb and its Apprise worker exchange, as JSON arrays on standard input and output.

The request is ``[URLS, MESSAGE, REACHED_TARGETS]``, and the reply has a `Failure` or null for each
URL. If the message is null, the URLs are only validated.
"""

from typing import NamedTuple


class Message(NamedTuple):
    """The fields of a notification's payload that the services need."""

    id: str
    state: str
    severity: str
    summary: str
    text: str
    instance_id: str
    worsened: bool


class Failure(NamedTuple):
    """The reason why a URL is refused, or a message was not accepted."""

    reason: str
    """The reason, worded to follow the receiver's name in a sentence. It has no part of the URL."""
    retry_after: str = ""
    """The response's Retry-After header."""
    reached_targets: tuple[str, ...] = ()
    """Identifies those of the URL's targets that have accepted the message, for a retry to skip."""
    is_warning: bool = False
    """Whether the validated URL can be used nevertheless."""
