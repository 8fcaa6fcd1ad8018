"""Words the failure of a command's retry, when an earlier attempt may have been applied.

The instance that refuses a retry does not know of the earlier attempt. Its "nothing was changed"
arrives only as text, so the sender has to remove it.
"""

_NO_CHANGE = "nothing was changed"
_NO_CHANGE_CLAUSES = (
    f", so {_NO_CHANGE}",
    f", {_NO_CHANGE}",
    f"; {_NO_CHANGE}",
    f"{_NO_CHANGE}, because ",
    f"{_NO_CHANGE}: ",
    f"{_NO_CHANGE.capitalize()}: ",
)


def reports_no_change(refusal: str) -> bool:
    """Return whether a refusal states that its attempt had no effect."""
    return _NO_CHANGE in refusal.lower()


def without_no_change(refusal: str) -> str:
    """Return a refusal without that statement."""
    for clause in _NO_CHANGE_CLAUSES:
        refusal = refusal.replace(clause, "")
    return refusal


def describe_failed_retry(earlier_outcome: str, failure: str) -> str:
    """Return what is known of the earlier attempt, and why the retry failed."""
    if failure == earlier_outcome:
        return failure
    return f"{earlier_outcome}. The retry failed: {without_no_change(failure)}"
