"""Conversions between reasons and text, for tests that state either."""

from collections.abc import Mapping

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.receiver.reason_text import decode_reason


def decode_reasons(messages_by_index: Mapping[int, str]) -> dict[int, Reason]:
    """Return the reasons of an agent that sends these messages."""
    return {index: decode_reason(message) for index, message in messages_by_index.items()}


def reason_texts(reasons: Mapping[int, Reason]) -> dict[int, str]:
    """Return the reasons as operators read them."""
    return {index: str(reason) for index, reason in reasons.items()}


def health_and_message(result: CheckResult) -> tuple[bool | None, str]:
    """Return whether a check succeeded, and the text that operators read."""
    return result.healthy, result.message
