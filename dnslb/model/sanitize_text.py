"""Makes text from other machines safe to store and show."""

import re

from dnslb.model.path_tokens import abbreviate_path

MESSAGE_LENGTH_MAX = 200
EXCERPT_LENGTH_MAX = 80
_SECRET_PATTERN = re.compile(r"[@=]|pass|secret|token|key|credential", re.IGNORECASE)
_BEFORE_QUERY_RE = re.compile(r"[^?]*\?(?=.)", re.DOTALL)
_HTTP_PATH_RE = re.compile(r"(https?://[^/?]*)(/[^?]*)", re.IGNORECASE)
_BEFORE_ARGUMENTS_RE = re.compile(r"\s*\S+\s(?=\s*\S)")


def without_arguments(text: str) -> str:
    """Return invalid input for an error, with ``...`` for what may be a token, query or arguments.

    Those may contain a secret. The input cannot be parsed, so any text that has a slash or an
    option counts as a command.
    """
    if ("/" in text or " -" in text) and (match := _BEFORE_ARGUMENTS_RE.match(text)):
        text = f"{match[0]}..."
    text = _HTTP_PATH_RE.sub(lambda url: url[1] + abbreviate_path(url[2]), text)
    match = _BEFORE_QUERY_RE.match(text)
    return f"{match[0]}..." if match else text


def safe_excerpt(response: str) -> str:
    """Return the start of a server's response as one line; "" if it might contain a secret."""
    text = sanitize_message(response)
    if _SECRET_PATTERN.search(text[: 2 * EXCERPT_LENGTH_MAX]):
        return ""
    return truncate(text, EXCERPT_LENGTH_MAX)


def sanitize_message(text: str) -> str:
    """Return the text as one printable line of at most `MESSAGE_LENGTH_MAX` characters."""
    return truncate(single_line(text[: MESSAGE_LENGTH_MAX * 2]), MESSAGE_LENGTH_MAX)


def to_printable(text: str) -> str:
    """Replace each unprintable character with a space."""
    return text if text.isprintable() else "".join(c if c.isprintable() else " " for c in text)


def single_line(text: str) -> str:
    """Return the printable words of ``text``, separated by single spaces."""
    return " ".join(to_printable(text).split())


def truncate(text: str, length_max: int, ellipsis: str = "…") -> str:
    """Shorten ``text`` to ``length_max`` characters, ending with ``ellipsis`` if it was cut."""
    return text if len(text) <= length_max else text[: length_max - len(ellipsis)] + ellipsis
