"""Describes the agents' votes on an endpoint, and why its checks fail."""

from __future__ import annotations

from sys import intern

from dnslb.api.text import plural
from dnslb.decide.health.votes import VoteDetails
from dnslb.decide.status.explanations import NO_MAJORITY, describe_override
from dnslb.model.checks.monitor import DEFAULT_PATH, HTTP_PROTOCOLS
from dnslb.model.operator_commands import Override
from dnslb.model.votes.health import Verdict

_BAD_RESPONSES = frozenset({"status", "external-redirect", "no-match", "default-page"})
"""The kinds of failed HTTP checks that may depend on the requested path."""


def _describe_votes(verdict: Verdict, index: int, vote_details: VoteDetails) -> str:
    """Describe the agents' votes, e.g. ``2 of 3 agents report down (connection refused)``.

    With a single agent there is no voting, so the text describes the health check itself.
    """
    total = verdict.ups + verdict.downs + verdict.unknowns
    if total == 0:
        return f"{NO_MAJORITY} there are no agents"
    if verdict.state == "up":
        if total == 1:
            return "health check passed"
        return intern(f"{verdict.ups} of {total} agents report up")
    if verdict.state == "down":
        text = (
            f"{verdict.downs} of {total} agents report down" if total > 1 else "health check failed"
        )
        message = _describe_failure(vote_details, index)
        if "(" in message:  # Avoid nested parentheses.
            return f"{text}: {message}"
        return f"{text} ({message})" if message else text
    if not (verdict.ups or verdict.downs) and (reason := vote_details.why_inconclusive(index)):
        return f"{NO_MAJORITY} the check was inconclusive: {reason.detail}"
    if total == 1:
        return f"{NO_MAJORITY} the agent has no usable check result"
    return f"{NO_MAJORITY} {_describe_missing_majority(verdict, total // 2 + 1)}"


def describe_state_change(verdict: Verdict, index: int, vote_details: VoteDetails) -> str:
    """Describe an endpoint's new health state for an event, e.g. ``up (2 of 3 agents agree)``.

    The event is logged as soon as there is a majority, so it leads with the result, not the count.
    """
    total = verdict.ups + verdict.downs + verdict.unknowns
    if total <= 1 or verdict.state == "unknown":
        return _describe_votes(verdict, index, vote_details)
    if verdict.state == "up":
        return intern(f"up ({verdict.ups} of {total} agents agree)")
    text = f"down ({verdict.downs} of {total} agents agree)"
    message = _describe_failure(vote_details, index)
    return f"{text}: {message}" if message else text


def _describe_missing_majority(verdict: Verdict, needed: int) -> str:
    """Say why votes fall short of the ``needed`` majority: a disagreement, or too few results."""
    if verdict.ups and verdict.downs:
        return f"the agents disagree ({verdict.ups} up, {verdict.downs} down; {needed} must agree)"
    if not (results := verdict.ups or verdict.downs):
        return "no agent has a usable check result"
    have = "1 agent has" if results == 1 else f"{results} agents have"
    return (
        f"only {have} a check result ({'up' if verdict.ups else 'down'}) and {needed} are required"
    )


def _describe_failure(vote_details: VoteDetails, index: int) -> str:
    """Return why a check failed, with the requested path if the endpoint's URL does not show it."""
    if (reason := vote_details.why_down(index)) is None:
        return ""
    # An agent adds its diagnosis, which names the path, only some time after the first failure.
    is_explained = reason.detail or reason.redirected_to
    if is_explained or reason.kind not in _BAD_RESPONSES:
        return str(reason)
    monitor = vote_details.monitors.monitors[index]
    if monitor.path or monitor.protocol not in HTTP_PROTOCOLS:
        return str(reason)
    link = " for the default path" if reason.kind == "status" else "; dnslb requested"
    return f"{reason}{link} {DEFAULT_PATH}"


def describe_endpoint(
    verdict: Verdict,
    index: int,
    vote_details: VoteDetails,
    override: Override | None,
    waiting_s: float | None,
    flaps: int,
) -> str:
    """Describe the state of one endpoint.

    The text contains no ages, so it changes only when the state does. ``waiting_s`` is how long the
    state must last before it takes effect, or None if it is in effect.
    """
    text = _describe_votes(verdict, index, vote_details)
    if override is not None:
        whose = f"its site {override.site} is " if override.site else ""
        return f"{whose}{describe_override(override)}; {text}"
    if waiting_s is not None:
        outcome = "healthy if it stays up" if verdict.state == "up" else "failed if it stays down"
        text += f"; counts as {outcome} for {waiting_s:g} s"
        if flaps and verdict.state == "up":
            text += f" ({plural(flaps, 'recent flap')})"
    return text
