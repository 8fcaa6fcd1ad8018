"""The exception hierarchy of dnslb, organized by cause and by whether a retry can help.

    DnslbError
    ├── ConfigError                 permanent: an invalid flag, file or value
    ├── InvalidValue                permanent: a constructor or parser rejects a value
    ├── PlanRefused                 permanent: a plan failed its safety check
    ├── CommandRefused              an operator command was rejected
    │   ├── InstanceStarting        retry once every name has been evaluated
    │   ├── NotLeader               send it to the leader instead
    │   └── NoLeader                retry after a leader is elected
    │       └── InstanceStopping    this instance is stopping
    ├── HistoryUnavailable          permanent: no history for the requested time
    ├── LocalError                  temporary: local disk, sockets or permissions
    │   └── StoreError              the state cannot be loaded or persisted
    │       ├── StoreUncertain      it may have been persisted
    │       └── StoreImmutable      the ConfigMap cannot be updated
    ├── SourceError                 temporary: a health source returned no usable data
    ├── KubernetesError             a Kubernetes API request failed
    │   ├── KubernetesConflict      the object changed or already exists: re-read
    │   ├── KubernetesRefusal       401, 403, no namespace, invalid object: operator must act
    │   │   └── KubernetesAdmissionRefusal  403 from a quota, policy or webhook
    │   ├── KubernetesTemporary     unreachable, slow or 5xx: nothing was written, retry
    │   │   ├── KubernetesThrottled 429: retry after ``retry_after_s``
    │   │   └── KubernetesOutcomeUnknown  a write got no response: re-read first
    │   └── KubernetesInvalidResponse  the response cannot be parsed
    └── ProviderError               a DNS provider request failed
        ├── ProviderTemporary       retry later
        │   └── ServerUnresponsive  a DNS server is unreachable or does not respond
        ├── ProviderRefusal         a retry cannot help until the operator acts
        ├── ProviderConflict        the zone changed since it was read: re-read and re-plan
        ├── OutcomeUnknown          a write got no response: re-read first
        └── FenceLost               another writer holds the ownership marker: stop writing
            └── MarkerChanged       no newer writer is known: try to take the marker again

Exceptions from libraries are translated once, where they arise, and chained as the cause.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple


class DnslbError(Exception):
    """Base class of dnslb's own exceptions; ``str()`` is a user-facing message."""


class InvalidValue(DnslbError, ValueError):
    """A constructor or parser rejected a value; the message says what was expected."""


def require_between(key: str, value: float, low: float, high: float, unit: str = "") -> None:
    """Raise `InvalidValue` unless the setting ``key`` is within the inclusive range."""
    if not low <= value <= high:
        value_text = value if isinstance(value, int) else f"{value:g}"
        raise InvalidValue(
            f"invalid {key} {value_text}: must be between {low} and {high} {unit}".strip()
        )


def require_one_of(key: str, value: str, choices: Sequence[str]) -> None:
    """Raise `InvalidValue` unless the setting ``key`` is one of ``choices``."""
    if value not in choices:
        raise InvalidValue(f"invalid {key} {value!r}: expected one of {', '.join(choices)}")


class ConfigError(DnslbError):
    """The configuration is invalid; the message names the key, location and expected value."""

    def __init__(self, message: str, *, file: object = None) -> None:
        super().__init__(message)
        self.file = None if file is None else str(file)
        """The path of the file that contains the error, if known."""


class PlanRefused(DnslbError):
    """A DNS plan violates a safety rule and was not sent."""


class CommandRefused(DnslbError):
    """An operator command was rejected; nothing was changed."""


class InstanceStarting(CommandRefused):
    """A request needs every name, and this instance has not evaluated them all yet."""


class ConfirmationRequired(CommandRefused):
    """An operator command was rejected, but would be accepted with ``--yes``."""

    def __init__(self, risk: str, advice: str) -> None:
        super().__init__(f"{risk}; {advice}")
        self.risk = risk


class NotLeader(CommandRefused):
    """The command requires the leader, which is another member; nothing was changed."""

    def __init__(self, leader_id: str, leader_address: str) -> None:
        super().__init__(
            f"this member is not the leader; the leader is {leader_id} at {leader_address}"
        )
        self.leader_id = leader_id
        self.leader_address = leader_address


class NoLeader(CommandRefused):
    """The command requires the leader, and no leader is known; nothing was changed."""


class InstanceStopping(NoLeader):
    """This instance is stopping and changed nothing; in a cluster, its successor may take over."""


class CommandInDoubt(CommandRefused):
    """A command failed, but unlike with other refusals, it may have been applied."""


class WaitInterrupted(CommandInDoubt, NoLeader):
    """The leader was lost during a command with ``--wait``; a retry can continue the wait."""


def describe_internal_error(error: Exception) -> str:
    """Describe an unexpected exception to a client. Its details belong only in the log."""
    return f"internal error ({type(error).__name__}); please report this bug, with dnslb's log"


class HistoryUnavailable(DnslbError):
    """The journal has no history for the requested time."""


class LocalError(DnslbError):
    """A problem with the local disk, sockets or permissions.

    ``in_use`` is True if another process holds the required resource, such as a port or a lock.
    """

    def __init__(self, message: str, *, in_use: bool = False) -> None:
        super().__init__(message)
        self.in_use = in_use


class StoreError(LocalError):
    """The state store is unusable, or could not persist a change, which thus has no effect."""


class StoreUncertain(StoreError):
    """The state store does not know if a change was persisted; it may still take effect."""


class StoreImmutable(StoreError):
    """The ConfigMap ``name`` is marked immutable and must be deleted before state can be stored."""

    def __init__(self, message: str, name: str) -> None:
        super().__init__(message)
        self.name = name


class SourceError(DnslbError):
    """A source of health reports is unreachable or returned unusable data."""


class KubernetesError(DnslbError):
    """A Kubernetes API request failed. Callers must not treat this as "object not found"."""


class KubernetesConflict(KubernetesError):
    """Another client changed or created the object concurrently; re-read it and decide again."""


class KubernetesRefusal(KubernetesError):
    """The API server will keep rejecting this request until the operator fixes the cause.

    ``status`` is the HTTP status code, or None if the request was not sent for lack of credentials.
    """

    def __init__(self, message: str, status: int | None = None) -> None:
        super().__init__(message)
        self.status = status


class KubernetesAdmissionRefusal(KubernetesRefusal):
    """A write was refused with 403 by a quota, policy or webhook, rather than by RBAC."""


class KubernetesTemporary(KubernetesError):
    """A Kubernetes API request failed and may succeed on retry.

    A write was not applied, unless the error is a `KubernetesOutcomeUnknown`.
    """


class KubernetesThrottled(KubernetesTemporary):
    """The API server is rate limiting requests; ``retry_after_s`` is its Retry-After, if any."""

    def __init__(self, message: str, retry_after_s: float | None = None) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class KubernetesOutcomeUnknown(KubernetesTemporary):
    """A write to the API server has an unknown outcome; it may still be applied later."""


class KubernetesInvalidResponse(KubernetesError):
    """A read returned something that is not a valid Kubernetes API response.

    For a write, an invalid response raises `KubernetesOutcomeUnknown` instead.
    """


class ProviderError(DnslbError):
    """A request to the DNS provider failed. Callers must not treat this as an empty result."""

    silent_server = ""
    """Host and port of the DNS server, if the cause is that it does not respond."""
    next_step = ""
    """The next step for the zone's alert, if the message does not contain the fix."""


class ProviderTemporary(ProviderError):
    """A provider request failed and may succeed on retry, after ``retry_after_s`` if set."""

    def __init__(self, message: str, retry_after_s: float | None = None) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class CallDeferred(ProviderTemporary):
    """dnslb did not send a request, to stay within the provider's rate limit.

    That is no fault of the provider or the zone, so the daemon queues the work again.
    """


class ServerUnresponsive(ProviderTemporary):
    """A DNS server is unreachable or does not respond.

    The message is ``problem`` followed by ``advice``, which an alert shows separately.
    """

    def __init__(self, problem: str, server: str, advice: str = "") -> None:
        super().__init__(f"{problem}; {advice}" if advice else problem)
        self.problem = problem
        self.advice = advice
        self.silent_server = server


class ProviderRefusal(ProviderError):
    """The provider will keep rejecting this request until the operator fixes the cause."""


class ProviderConflict(ProviderError):
    """The zone has changed since it was read; re-read it and plan again."""


class OutcomeUnknown(ProviderError):
    """A write was sent but got no response; the zone must be re-read before any further write."""


class FenceLost(ProviderError):
    """Another writer holds the zone's ownership marker, so this instance must stop writing."""


class MarkerChanged(FenceLost):
    """The ownership marker no longer holds our token, but no newer writer is known to have taken
    it.

    Trying to take the marker again either recovers it or reveals who holds it.
    """


def leaf_exceptions(group: BaseExceptionGroup[BaseException]) -> Iterator[BaseException]:
    """Yield the leaf exceptions of a possibly nested exception group, in order."""
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            yield from leaf_exceptions(error)
        else:
            yield error


class NameServersUnknown(Exception):
    """A zone's name servers could not be determined. The message gives the reason."""


COMMAND_LINE = "command line"
"""The location of an argument that belongs to no known flag. Only JSON output shows it."""


class Problem(NamedTuple):
    """A configuration error or warning with its location."""

    place: str
    """The location: a flag, an environment variable, or a file with line and key. May be empty."""
    sentence: str
    file: str = ""
    """The configuration file that lacks a required key.

    The text output names it instead of ``place``, which is the key's flag.
    """
    is_self_contained: bool = False
    """Whether the text output omits ``place``, because the sentence is clear without it."""

    def __str__(self) -> str:
        omits_location = self.is_self_contained or self.place == COMMAND_LINE
        location = "" if omits_location else self.file or self.place
        return f"{location}: {self.sentence}" if location else self.sentence
