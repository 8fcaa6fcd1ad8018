"""The Kubernetes API double's record of calls, and the faults that a test can inject."""

from dataclasses import dataclass, field
from typing import Literal

from tests.doubles.kubernetes_api.kinds import Document

Framing = Literal["kept", "closed", "unframed", "http/1.0"]
"""How a response is delimited, and whether the connection stays open (RFC 9112, 6.3 and 9.6).

- kept: a length or chunks, and another request may follow.
- closed: the same with `Connection: close`, as proxies respond.
- unframed: neither length nor chunks; closing the connection ends the response.
- http/1.0: the same from an HTTP/1.0 proxy.
"""


@dataclass(frozen=True)
class RecordedRequest:
    """One request. ``status`` is 0 if no response was sent, and ``received_at`` is monotonic."""

    verb: str
    resource: str
    name: str
    user: str
    status: int
    body: Document | None
    received_at: float


@dataclass
class Fault:
    """A fault that replaces or delays the response to the next ``times`` matching requests.

    With ``takes_effect``, the request is still executed. ``reset`` and ``hangs_up`` end the
    connection without a response. ``drip_s`` sends the response byte by byte at that interval.
    ``raw_response`` replaces the whole response, including its headers, and the connection is then
    closed.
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
    takes_effect: bool = False
    reset: bool = False
    hangs_up: bool = False
    raw_response: bytes | None = None

    def matches(self, verb: str, resource: str, user: str) -> bool:
        return (
            self.times > 0
            and self.verb in (None, verb)
            and self.resource in (None, resource)
            and self.user in (None, user)
        )
