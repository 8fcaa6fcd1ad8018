"""Sets up the daemon's log on standard error.

The log is plain text or one JSON object per line. A record can carry structured fields:
``log.info("...", extra={"fields": {"zone": zone}})``.

Each record is one line regardless of its content, and known secrets are always masked. Under
systemd's journal, each line carries its level and no timestamp.
"""

import json
import logging
import re
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import TextIO

from dnslb.api.text import JOINERS
from dnslb.config.syntax.value_parsing import Secret
from dnslb.errors import InvalidValue
from dnslb.model.redaction import Scrubber
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.net.system.journald import JournaldFormatter, is_journald_stream
from dnslb.net.system.replaced_files import ReplacementWarning

LINE_LENGTH_MAX = 16_384
# Secrets shorter than this are not masked in logs, because that would also mask ordinary words. The
# `Secret` type still keeps them out of messages.
SECRET_LENGTH_MIN = 6
# The logger for --dump-http, which writes redacted requests and responses. The HTTP libraries' own
# logs (`_NOISY_LOGGERS`) are not used, because they show headers and full URLs, including
# credentials.
_http_log = logging.getLogger("dnslb.http")
_FIELD_LIKE_PATTERN = re.compile(r'\A"|(?:\A|\s)[\w.-]+=')
_NEEDS_QUOTING = re.compile(r'[\s="]|\A\Z')
_NOISY_LOGGERS = ("httpx", "httpcore", "h11", "asyncio")


def set_up_logging(
    *,
    is_debug: bool = False,
    as_json: bool = False,
    secrets: Iterable[Secret] = (),
    stream: TextIO | None = None,
) -> None:
    """Send all log records to ``stream`` (default: standard error).

    May be called again on reload.
    """
    handler = logging.StreamHandler(stream or sys.stderr)
    is_journald = is_journald_stream(handler.stream)
    has_time = not is_journald
    formatter = _DaemonJsonFormatter(secrets) if as_json else _LineFormatter(secrets, has_time)
    handler.setFormatter(JournaldFormatter(formatter) if is_journald else formatter)
    root_logger = logging.getLogger()
    root_logger.handlers[:] = [handler]
    root_logger.setLevel(logging.WARNING)
    logging.getLogger("dnslb").setLevel(logging.DEBUG if is_debug else logging.INFO)
    for name in _NOISY_LOGGERS:
        logging.getLogger(name).setLevel(logging.WARNING)
    # Do not print a traceback for every record when the log's reader has gone away.
    logging.raiseExceptions = False
    # Source locations, threads and processes are never shown, and collecting them takes longer than
    # writing the line.
    logging._srcfile = None  # The logging HOWTO recommends setting this private attribute.
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False


def log_http_dump(text: str) -> None:
    """Log an HTTP request or response for --dump-http, one record per line."""
    for line in text.splitlines():
        _http_log.info("%s", line)


_runtime_secrets: deque[str] = deque(maxlen=32)
"""Secrets to mask that were reread from their files after logging was set up."""


def mask_secret(secret: str) -> None:
    """Mask a newly loaded secret in all further log output."""
    if len(secret) >= SECRET_LENGTH_MIN and secret not in _runtime_secrets:
        _runtime_secrets.append(secret)


def secret_file_of(secret: Secret | None) -> SecretFile | None:
    """Return the file that a secret came from, if any.

    Values reread from it are masked in the log.
    """
    if secret is None or secret.file is None:
        return None
    warning = ReplacementWarning()

    def refresh_secret() -> bool:
        try:
            has_changed = secret.refresh_in_place()
        except InvalidValue as error:
            warning.report(str(error))
            return False
        warning.clear()
        if has_changed:
            mask_secret(secret.reveal())
        return has_changed

    return SecretFile(secret.file, refresh_secret)


@lru_cache(maxsize=1)
def _scrubber_for(configured: frozenset[str], reread: tuple[str, ...]) -> Scrubber:
    """Return the same scrubber until the secrets change, because its first call encodes them."""
    return Scrubber((*configured, *reread))


class _MaskingFormatter(logging.Formatter):
    """The base of both log formats: masks secrets and keeps each value on one line."""

    def __init__(self, secrets: Iterable[Secret]) -> None:
        super().__init__()
        secret_values = {secret.reveal() for secret in secrets}
        self._secrets = frozenset(text for text in secret_values if len(text) >= SECRET_LENGTH_MIN)

    def _sanitize(self, value: object) -> str:
        """Return ``value`` as a single line of limited length, with secrets masked."""
        text = _scrubber_for(self._secrets, tuple(_runtime_secrets))(str(value))
        if not text.isprintable():
            chars = (c if c.isprintable() or c in JOINERS else f"\\x{ord(c):02x}" for c in text)
            text = "".join(chars)
        return text if len(text) <= LINE_LENGTH_MAX else text[: LINE_LENGTH_MAX - 3] + "..."

    def _fields(self, record: logging.LogRecord) -> dict[str, object]:
        fields = getattr(record, "fields", None)
        if not isinstance(fields, Mapping):
            return {}
        scalar_types = (bool, int, float, type(None))
        return {
            self._sanitize(key): value if isinstance(value, scalar_types) else self._sanitize(value)
            for key, value in fields.items()
        }

    def _traceback_lines(self, record: logging.LogRecord) -> list[str]:
        if not record.exc_info:
            return []
        return [self._sanitize(line) for line in self.formatException(record.exc_info).splitlines()]


class _LineFormatter(_MaskingFormatter):
    """Formats a record as text: ``2026-01-31T12:00:00.000Z warning the message key=value``.

    Text that could be mistaken for one or more fields is quoted. The timestamp is only included if
    ``has_timestamps`` is set.
    """

    def __init__(self, secrets: Iterable[Secret], has_timestamps: bool) -> None:
        super().__init__(secrets)
        self._has_timestamps = has_timestamps

    def format(self, record: logging.LogRecord) -> str:
        message = self._sanitize(record.getMessage())
        if _FIELD_LIKE_PATTERN.search(message):
            message = _json_quote(message)
        fields = "".join(f" {key}={_quote_if_needed(v)}" for key, v in self._fields(record).items())
        timestamp = f"{_format_timestamp(record)} " if self._has_timestamps else ""
        first_line = f"{timestamp}{record.levelname.lower()} {message}{fields}"
        return "\n    ".join([first_line, *self._traceback_lines(record)])


def _quote_if_needed(value: object) -> object:
    return _json_quote(value) if isinstance(value, str) and _NEEDS_QUOTING.search(value) else value


def _json_quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


class _DaemonJsonFormatter(_MaskingFormatter):
    """Formats a record as one line of JSON, with the Go programs' keys plus ``logger``."""

    def format(self, record: logging.LogRecord) -> str:
        json_fields: dict[str, object] = {
            "time": _format_timestamp(record),
            "level": record.levelname.lower(),
            "msg": self._sanitize(record.getMessage()),
            "logger": record.name,
        }
        if fields := self._fields(record):
            json_fields["fields"] = fields
        if traceback_lines := self._traceback_lines(record):
            json_fields["traceback"] = traceback_lines
        return json.dumps(json_fields, ensure_ascii=False, default=str)


def _format_timestamp(record: logging.LogRecord) -> str:
    created_at = datetime.fromtimestamp(record.created, UTC)
    return created_at.isoformat(timespec="milliseconds").replace("+00:00", "Z")
