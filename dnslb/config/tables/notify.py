"""Parses the ``[notify]`` table, which configures alert notifications and the heartbeat."""

import re
from base64 import b64decode
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from urllib.parse import urlsplit

from dnslb.api.labels import has_labels, parse_selector
from dnslb.config.syntax.errors import ProblemCollector, describe_value
from dnslb.config.syntax.flag_types import URL
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.value_parsing import Secret, world_readable_warning
from dnslb.config.tables.http_options import (
    AUTHORIZATION_HEADER,
    LOGIN_KEYS,
    authorization_header_value,
    read_headers,
    secrets_in_headers,
    world_readable_files,
)
from dnslb.config.tables.receivers import (
    MATCHED_RECEIVERS_MAX,
    RECEIVERS_MAX,
    Receiver,
    read_receivers,
)
from dnslb.config.tables.table_keys import NOTIFY_KEYS, NotifyKeys, read_keys
from dnslb.errors import InvalidValue, Problem
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.net.local_address import is_loopback
from dnslb.net.system.programs import is_misplaced_url, not_executable_reason

KEY_BYTES_MIN = 24
KEY_BYTES_MAX = 64
"""The signing key lengths that the Standard Webhooks specification allows."""
_KEY_PREFIX = "whsec_"
_MESSAGE_KEYS = ("installation", "manual-url", "remind-every", "failovers")
_MISSING_RECEIVER_TEXT = (
    "is missing, so nobody would get the alerts about other names or about dnslb itself; "
    "add one to the list"
)
_URL = re.compile(
    r"([A-Za-z]+://)([\w.~!$&'()*+,;=:%-]*@)?([^/?#@\s]+)([/?][\x21\x22\x24-\x7e]*)?", re.ASCII
)
"""Matches a URL; the groups are the scheme, credentials, host with port, and path with query."""


@dataclass(frozen=True, slots=True)
class NotifyConfig:
    """The notification settings. Alerts go to ``to``, and to either ``command`` or ``webhook``."""

    to: tuple[Receiver, ...] = ()
    command: tuple[str, ...] = ()
    webhook: Secret | None = None
    webhook_secret: Secret | None = None
    """The key that signs webhook requests, or None to send them unsigned."""
    webhook_headers: tuple[tuple[str, SourcedValue], ...] = ()
    user: str | None = None
    password: Secret | None = None
    token: Secret | None = None
    authorization_header: Secret | None = None
    """The Authorization header value built from ``user`` and ``password``, or from ``token``."""
    heartbeat: Secret | None = None
    """The URL that is requested periodically while dnslb is working (a dead man's switch)."""
    installation: str | None = None
    manual_url: str | None = None
    """The URL below which the pages of the manual are published, without a trailing slash."""
    remind_every_s: float | None = None
    failovers: bool = False
    """Whether each failover and recovery is notified, although it is no incident."""
    warnings: tuple[Problem, ...] = field(default=(), compare=False, repr=False)
    """Those of the configuration's warnings that are about this table."""

    @property
    def sends_alerts(self) -> bool:
        return bool(self.to or self.command) or self.webhook is not None

    @property
    def receivers(self) -> tuple[Receiver, ...]:
        """All receivers. Their names omit a webhook's path and a command's arguments."""
        if self.webhook is not None:
            service = f"the webhook {_location(self.webhook)}"
            return (Receiver(0, service, url=self.webhook), *self.to)
        if self.command:
            program = "(a URL)" if is_misplaced_url(self.command[0]) else self.command[0]
            return (Receiver(0, f"the command {program}", self.command), *self.to)
        return self.to

    @property
    def receiver_description(self) -> str | None:
        """A description of the receivers that is safe to log."""
        return ", ".join(receiver.description for receiver in self.receivers) or None

    @property
    def heartbeat_description(self) -> str | None:
        return None if self.heartbeat is None else f"the heartbeat {_location(self.heartbeat)}"

    @property
    def secrets(self) -> tuple[Secret, ...]:
        header_secrets = secrets_in_headers(self.headers)
        candidates = (self.webhook, self.webhook_secret, self.password, self.token, self.heartbeat)
        urls = (receiver.url for receiver in self.to)
        return (*header_secrets, *(secret for secret in (*candidates, *urls) if secret is not None))

    @property
    def headers(self) -> tuple[tuple[str, SourcedValue], ...]:
        """All configured webhook headers, including Authorization."""
        auth = self.authorization_header
        auth_headers = ((AUTHORIZATION_HEADER, SourcedValue("", auth.reveal())),) if auth else ()
        return (*self.webhook_headers, *auth_headers)

    @property
    def key(self) -> bytes | None:
        """The decoded webhook signing key. Raises ValueError if the secret is not a valid key."""
        if self.webhook_secret is None:
            return None
        key_bytes = b64decode(self.webhook_secret.reveal().removeprefix(_KEY_PREFIX), validate=True)
        if not KEY_BYTES_MIN <= len(key_bytes) <= KEY_BYTES_MAX:
            raise ValueError
        return key_bytes


def read_notify_table(
    table: object,
    origin: FromFile,
    environ: Mapping[str, str],
    problems: ProblemCollector,
    *,
    is_startup: bool = False,
) -> NotifyConfig | None:
    """Parse the ``[notify]`` table, or record an error and return None."""
    if not isinstance(table, dict):
        problems.error(origin.where(), f"expected a table [notify], {describe_value(table)}")
        return None
    other_keys = {key: value for key, value in table.items() if key != "to"}
    settings = read_keys(other_keys, NOTIFY_KEYS, origin, environ, problems)
    if "to" in table:
        if (to := _read_to(table, origin, environ, problems, is_startup=is_startup)) is None:
            return None
        settings["to"] = to
    header_flag = NotifyKeys.webhook_headers
    if header_flag.field_name in settings:
        with problems.recording_errors(origin, header_flag.key):
            headers = read_headers(settings.pop(header_flag.field_name), environ)
            HttpOptions(headers=headers)  # The constructor validates the headers.
            settings[header_flag.field_name] = headers
            for path in world_readable_files(headers):
                problems.warn(origin.where(header_flag.key), world_readable_warning(path))
    if len(settings) < len(table.keys() & NOTIFY_KEYS):
        return None
    config = NotifyConfig(**settings)
    try:
        config = with_authorization_header(config, environ)
        HttpOptions(headers=config.headers)
        if config.command and config.webhook is not None:
            raise InvalidValue(
                "command and webhook are both set; keep only one of them, or move the command into "
                "the list: to = [{ command = ... }]"
            )
        if not config.sends_alerts and config.heartbeat is None:
            raise InvalidValue(
                "no destination is configured; set to, command, webhook or heartbeat"
            )
    except InvalidValue as error:
        problems.error(origin.where(), str(error))
        return None
    _check_destinations(config, table, origin, problems)
    return config


def _read_to(
    table: Mapping[str, object],
    origin: FromFile,
    environ: Mapping[str, str],
    problems: ProblemCollector,
    *,
    is_startup: bool,
) -> tuple[Receiver, ...] | None:
    """Parse the list ``to``, or record an error and return None."""
    entries = table["to"] if isinstance(table["to"], list) else [table["to"]]
    has_own_receiver = "command" in table or "webhook" in table
    matched_count = sum(isinstance(entry, dict) and "match" in entry for entry in entries)
    for count, limit, noun in (
        (len(entries) + has_own_receiver - matched_count, RECEIVERS_MAX, "receivers"),
        (matched_count, MATCHED_RECEIVERS_MAX, "receivers with match"),
    ):
        if count > limit:
            problems.error(origin.where("to"), f"{count} {noun} exceed the limit of {limit}")
            return None
    to = read_receivers(entries, origin.child("to"), environ, problems, is_startup=is_startup)
    if not to or has_own_receiver or not all(receiver.match for receiver in to):
        return to
    if not is_startup:
        problems.error(origin.where("to"), f"a receiver without match {_MISSING_RECEIVER_TEXT}")
        return None
    # Failover must start anyway. This receiver accepts no page, which suspends the heartbeat.
    problems.warn(origin.where("to"), f"a receiver without match {_MISSING_RECEIVER_TEXT}")
    return (*to, Receiver(len(to) + 1, "without match", error=_MISSING_RECEIVER_TEXT))


def warn_of_unused_matches(
    config: NotifyConfig,
    loadbalancers: Sequence[LoadBalancer],
    origin: FromFile,
    problems: ProblemCollector,
) -> None:
    """Warn of each receiver whose ``match`` selects no name and no ``[discover]`` table."""
    label_sets = {lb.labels for lb in loadbalancers}
    for receiver in (receiver for receiver in config.to if receiver.match):
        selector = parse_selector(receiver.match)
        if not any(has_labels(labels, selector) for labels in label_sets):
            problems.warn(
                origin.child("to").where(receiver.position - 1),
                f"no name has the labels {receiver.match}, so {receiver} gets no messages",
            )


def _check_destinations(
    config: NotifyConfig, table: Mapping[str, object], origin: FromFile, problems: ProblemCollector
) -> None:
    if config.command and (reason := not_executable_reason(config.command[0])) is not None:
        if is_misplaced_url(config.command[0]):
            reason += "; put it in to or webhook"
        # This is not an error, because failover must work even if notifications do not.
        problems.warn(origin.where("command"), reason)
    if not config.sends_alerts:
        for key in _MESSAGE_KEYS:
            if key in table:
                problems.warn(origin.where(key), "has no effect without to, command or webhook")
    if config.webhook is None:
        for key in ("webhook-secret", "webhook-headers", *LOGIN_KEYS):
            if key in table:
                problems.warn(origin.where(key), "has no effect without webhook")
    else:
        _check_url(config.webhook, origin.child("webhook"), problems)
        _check_signing_key(config, origin, problems)
    if config.heartbeat is not None:
        _check_url(config.heartbeat, origin.child("heartbeat"), problems)


def with_authorization_header(config: NotifyConfig, environ: Mapping[str, str]) -> NotifyConfig:
    """Return ``config`` with the Authorization header built from its current credentials.

    Raises `InvalidValue`.
    """
    text = authorization_header_value(config.user, config.password, config.token, environ)
    return replace(config, authorization_header=None if text is None else Secret(text))


def _check_url(url: Secret, origin: FromFile, problems: ProblemCollector) -> None:
    """Validate a webhook or heartbeat URL without quoting it, because it may be secret."""
    if not is_url(url):
        problems.error(origin.where(), "expected a URL such as https://host/path")
        return
    url_parts = urlsplit(url.reveal())
    if url_parts.scheme == "http" and not is_loopback(url_parts.hostname or ""):
        message = "the URL uses plain HTTP, so requests are sent unencrypted; use https"
        problems.warn(origin.where(), message)


def is_url(url: Secret) -> bool:
    match = _URL.fullmatch(url.reveal())
    try:
        return match is not None and bool(URL.read(f"{match[1]}{match[3]}"))
    except ValueError:
        return False


def _check_signing_key(config: NotifyConfig, origin: FromFile, problems: ProblemCollector) -> None:
    try:
        _ = config.key
    except ValueError:
        problems.error(
            origin.where("webhook-secret"),
            f"expected {KEY_BYTES_MIN} to {KEY_BYTES_MAX} bytes in base64; generate a key with "
            "`openssl rand -base64 32`",
        )


def _location(url: Secret) -> str:
    """Identify a URL by its file if it has one, because even the host may be secret."""
    return f"at {_host(url)}" if url.file is None else f"from {url.file}"


def _host(url: Secret) -> str:
    """Return the URL's host, and its port if it has one, without any credentials."""
    url_parts = urlsplit(url.reveal())
    # In https://user:123/x@host, what parses as the port is the start of a password.
    if "@" in url_parts.path + url_parts.query + url_parts.fragment:
        return url_parts.hostname or ""
    return url_parts.netloc.rpartition("@")[2].lower()
