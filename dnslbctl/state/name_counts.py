"""Derives counts of names from the status."""

lazy from dnslb.api import messages


def count_unchecked_names(status: messages.Status) -> int:
    """Return how many names have unknown health, or still await their first website checks."""
    return max(status["loadbalancers"]["unknown"], status.get("names_awaiting_checks", 0))
