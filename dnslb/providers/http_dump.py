"""What `-dump-http` shows of a provider's calls."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from dnslb.providers.redaction import HIDDEN, Scrubber

Dump = Callable[[str], None]
"""Gets one text for each request and each answer; it may have several lines."""

BODY_LENGTH_MAX = 8192
_SHOWN = frozenset(
    {
        "accept",
        "accept-encoding",
        "connection",
        "content-length",
        "content-type",
        "date",
        "host",
        "retry-after",
        "transfer-encoding",
        "user-agent",
        "x-domainrobot-context",
        "x-domainrobot-ctid",
    }
)


class Redactor:
    """Only known headers are shown, all others as ``***``. Then every secret is removed, in case
    the server repeats it. ``secrets``: as plain text. ``private``: hides the bodies completely."""

    def __init__(self, secrets: Iterable[str], *, private: bool = False) -> None:
        self._scrub = Scrubber(secrets)
        self._private = private

    def request(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> str:
        return self._show(f"> {method} {url}", headers, body)

    def response(self, status: int, headers: Mapping[str, str], body: bytes) -> str:
        return self._show(f"< {status}", headers, body)

    def clean(self, text: str) -> str:
        """``text`` without the secrets."""
        return self._scrub(text)

    def _show(self, first: str, headers: Mapping[str, str], body: bytes) -> str:
        mark = first[0]
        lines = [first]
        lines += [
            f"{mark} {name.lower()}: {value if name.lower() in _SHOWN else HIDDEN}"
            for name, value in headers.items()
        ]
        if body:
            lines.append(f"{mark} {HIDDEN}" if self._private else f"{mark} {self._body(body)}")
        return "\n".join(plain(self.clean(line)) for line in lines)

    def _body(self, body: bytes) -> str:
        # Cut only after the secrets were removed: a half one would not be found.
        text = self.clean(body.decode(errors="replace"))
        if len(text) <= BODY_LENGTH_MAX:
            return text
        return f"{text[:BODY_LENGTH_MAX]}... ({len(body)} bytes in all)"


def plain(text: str) -> str:
    """``text`` with visible codes for what cannot be printed."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in text)
