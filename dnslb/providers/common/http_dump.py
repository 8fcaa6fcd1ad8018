"""Formats a provider's HTTP requests and responses for `--dump-http`, without secrets."""

from collections.abc import Callable, Iterable, Mapping

from dnslb.model.redaction import REDACTED, Scrubber

type DumpCallback = Callable[[str], None]
"""A callback that receives each HTTP request and response as text, possibly of several lines."""

BODY_LENGTH_MAX = 8192
_VISIBLE_HEADERS = frozenset(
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


class HttpDumpFormatter:
    """Renders HTTP requests and responses as text that is safe to log.

    Headers that are not on the allowlist are shown as ``***``. The plain-text ``secrets`` are then
    redacted everywhere, in case the server echoes them. With ``hide_body``, bodies are hidden
    entirely.
    """

    def __init__(self, secrets: Iterable[str], *, hide_body: bool = False) -> None:
        self._scrub = Scrubber(secrets)
        self._hide_body = hide_body

    def request(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> str:
        return self._format_message(f"> {method} {url}", headers, body)

    def response(self, status: int, headers: Mapping[str, str], body: bytes) -> str:
        return self._format_message(f"< {status}", headers, body)

    def redact(self, text: str) -> str:
        """Return ``text`` with all secrets redacted."""
        return self._scrub(text)

    def _format_message(self, start_line: str, headers: Mapping[str, str], body: bytes) -> str:
        mark = start_line[0]
        lines = [start_line]
        for name, value in headers.items():
            shown_value = value if name.lower() in _VISIBLE_HEADERS else REDACTED
            lines.append(f"{mark} {name.lower()}: {shown_value}")
        if body:
            lines.append(f"{mark} {REDACTED}" if self._hide_body else f"{mark} {self._body(body)}")
        return "\n".join(escape_unprintable(self.redact(line)) for line in lines)

    def _body(self, body: bytes) -> str:
        # Redact before truncating: a secret that is cut in half would no longer be recognized.
        text = self.redact(body.decode(errors="replace"))
        if len(text) <= BODY_LENGTH_MAX:
            return text
        return f"{text[:BODY_LENGTH_MAX]}... ({len(body)} bytes in total)"


def escape_unprintable(text: str) -> str:
    """Return ``text`` with unprintable characters replaced by hexadecimal escapes."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in text)
