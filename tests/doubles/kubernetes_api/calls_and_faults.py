"""The Kubernetes API double's record of calls, and the faults that a test can inject."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from tests.doubles.kubernetes_api.kinds import Document

Framing = Literal["kept", "closed", "unframed", "http/1.0"]
"""How the end of an answer shows, and what becomes of the connection (RFC 9112, 6.3 and 9.6).

kept: a length or chunks, and another request may follow. closed: the same with `Connection: close`,
as proxies answer. unframed: neither length nor chunks, the end of the connection is that of the
answer. http/1.0: the same from an HTTP/1.0 proxy.
"""


@dataclass(frozen=True)
class Seen:
    """One request; ``status`` 0: no answer was sent. ``at``: by the monotonic clock."""

    verb: str
    resource: str
    name: str
    user: str
    status: int
    body: Document | None
    at: float


@dataclass
class Fault:
    """What happens to the next ``times`` requests that fit, instead of an answer or before it.

    ``lands``: it is carried out all the same. ``reset``, ``hangs_up``: how the connection ends
    without an answer. ``drip_s``: the answer comes byte by byte, so far apart. ``raw``: these bytes
    come instead of an answer, head included, and then the connection ends.
    """

    times: int = 1
    verb: str | None = None
    resource: str | None = None
    user: str | None = None
    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    delay_s: float = 0.0
    drip_s: float = 0.0
    lands: bool = False
    reset: bool = False
    hangs_up: bool = False
    raw: bytes | None = None

    def fits(self, verb: str, resource: str, user: str) -> bool:
        return (
            self.times > 0
            and self.verb in (None, verb)
            and self.resource in (None, resource)
            and self.user in (None, user)
        )
