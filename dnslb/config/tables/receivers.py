"""Describes the receivers of notifications, and parses their list, ``to`` in ``[notify]``."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from dnslb.api.alert_entry import Severity
from dnslb.api.labels import format_labels
from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.syntax.flag_types import SECRET, ValueReader
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.labels import read_labels
from dnslb.config.tables.table_keys import RECEIVER_KEYS, read_keys
from dnslb.errors import InvalidValue, LocalError
from dnslb.net.messaging.services import PAGERDUTY, service_name
from dnslb.net.system.programs import is_misplaced_url, not_executable_reason
lazy from dnslb.net.messaging.client import validate_urls

RECEIVERS_MAX = 20
MATCHED_RECEIVERS_MAX = 100
"""The limit for the receivers with ``match``, which do not count towards `RECEIVERS_MAX`."""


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
    match: str = ""
    """The labels of its names, such as ``customer=acme``; "" if it gets every incident."""
    error: str = ""
    """Why its entry is unusable, worded to follow its name. Only a starting daemon accepts that."""

    def __str__(self) -> str:
        return f"receiver {self.position} ({self.service})" if self.position else self.service

    @property
    def is_program(self) -> bool:
        """Whether it is a command or the webhook, which get JSON."""
        return bool(self.command) or not self.position

    @property
    def destination(self) -> object:
        """The destination, which stays the same if the receiver moves or its secret is rotated."""
        return self.command if self.url is None else self.url.file or self.url

    @property
    def identity(self) -> object:
        """The identity across reloads. With another ``match``, it is another receiver."""
        return self.destination, self.match

    @property
    def description(self) -> str:
        return f"{self} for {self.match}" if self.match else str(self)


def url_receiver(
    position: int, url: Secret, severity: Severity = "info", match: str = ""
) -> Receiver:
    service = service_name(url.reveal().strip())
    if service == PAGERDUTY.name and severity == "info":
        severity = "warning"  # A failover is never resolved, so it must not open an incident.
    return Receiver(position, service, url=url, severity=severity, match=match)


def read_receivers(
    entries: list[object],
    origin: FromFile,
    environ: Mapping[str, str],
    problems: ProblemCollector,
    *,
    is_startup: bool,
) -> tuple[Receiver, ...]:
    """Parse the entries of ``to``, and record an error for each invalid one.

    With ``is_startup``, nothing about a receiver may prevent or delay failover. An invalid entry
    then becomes a receiver with an ``error``, and the notifier checks the URLs later.
    """
    receivers: list[Receiver] = []
    for index, entry in enumerate(entries):
        error_count = problems.error_count
        receiver = _read_receiver(index + 1, entry, origin.child(index), environ, problems)
        if receiver is not None and (twin := _find_twin(receiver, receivers)) is not None:
            problems.error(
                origin.where(index),
                f"has the same destination as {twin} but another match, so a resolution for one "
                "would close the other's incident; keep one, and give its names a common label",
            )
            receiver = None if receiver.match else receiver
        errors = problems.pop_errors_after(error_count) if is_startup else ()
        for error in errors:
            problems.warn(error.place, error.sentence)
        reason = f"has an invalid entry ({errors[0]})" if errors else ""
        receivers.append(receiver or Receiver(index + 1, "unknown service", error=reason))
    if is_startup:
        return tuple(receivers)

    def warn(receiver: Receiver, reason: str) -> None:
        problems.warn(origin.where(receiver.position - 1), f"{receiver} {reason}")

    try:
        for receiver, reason in check_urls(receivers, warn):
            problems.error(origin.where(receiver.position - 1), f"{receiver} {reason}")
    except LocalError as worker_error:
        problems.warn(origin.where(), f"the URLs were not checked, because {worker_error}")
    return tuple(receivers)


def _read_receiver(
    position: int,
    entry: object,
    origin: FromFile,
    environ: Mapping[str, str],
    problems: ProblemCollector,
) -> Receiver | None:
    if isinstance(entry, str):
        url = ValueReader(SECRET, origin, problems, environ).read((entry,))
        return url_receiver(position, url) if isinstance(url, Secret) else None
    if not isinstance(entry, dict) or ("url" in entry) == ("command" in entry):
        problems.error(origin.where(), "expected a URL, or a table with either url or command")
        return None
    other_keys = {key: value for key, value in entry.items() if key != "match"}
    settings = read_keys(other_keys, RECEIVER_KEYS, origin, environ, problems)
    if "match" in entry:
        with problems.recording_errors(origin, "match"):
            settings["match"] = _read_match(entry["match"])
    # If the match is invalid or misspelled, sending everything would disclose the other names.
    has_table = any(isinstance(value, dict) for value in entry.values())
    if "match" not in settings and ("match" in entry or has_table):
        return None
    if "url" in settings:
        return url_receiver(position, **settings)
    if "command" not in settings:
        return None
    program = settings["command"][0]
    if is_misplaced_url(program):
        problems.error(origin.where("command"), "expected a command, found a URL; use the key url")
        return None
    if (reason := not_executable_reason(program)) is not None:
        problems.warn(origin.where("command"), reason)
    return Receiver(position, f"command {program}", **settings)


def _read_match(table: object) -> str:
    if not (labels := read_labels(table)):
        raise InvalidValue("has no label; to send every incident to this receiver, remove match")
    return format_labels(dict(labels))


def _find_twin(receiver: Receiver, others: Iterable[Receiver]) -> Receiver | None:
    """Return a receiver that would get other parts of an incident at the same destination."""
    twins = (one for one in others if one.destination == receiver.destination)
    return next((one for one in twins if one.match != receiver.match), None)


def check_urls(
    receivers: Iterable[Receiver], warn: Callable[[Receiver, str], None] | None = None
) -> list[tuple[Receiver, str]]:
    """Return the receivers whose Apprise URL is refused, each with the reason.

    ``warn`` is called for a URL that works, but not as it appears to.
    This call blocks, and sends nothing. Raises `LocalError` if Apprise cannot be run.
    """
    urls = {one: one.url.reveal().strip() for one in receivers if one.position and one.url}
    if not urls:
        return []

    refusals = []
    for receiver, failure in zip(urls, validate_urls(list(urls.values())), strict=True):
        if failure is None:
            continue
        if not failure.is_warning:
            refusals.append((receiver, failure.reason))
        elif warn is not None:
            warn(receiver, failure.reason)
    return refusals
