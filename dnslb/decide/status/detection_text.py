"""Words the problems with auto-detected checks."""

from __future__ import annotations

from dnslb.advice.check_failures import describe_detection_failure, detection_failure_advice
from dnslb.api.text import plural
from dnslb.decide.check_detection import (
    RELEARN_S,
    ChangedResponse,
    DetectionProblem,
    NeverPassed,
    NoPage,
    NotSaved,
    StartedResponding,
)
from dnslb.decide.status import explanations


def describe_detection_problem(name: str, problem: DetectionProblem) -> tuple[str, str]:
    """Return the alert's text and next step for a problem with the check of ``name``."""
    match problem:
        case NotSaved(error):
            text = f"cannot save the auto-detected check of {name}, so DNS is unchanged: {error}"
            return text, explanations.STORE_NEXT_STEP
        case StartedResponding():
            text = (
                f"the servers of {name} have started to respond over HTTP. DNS is unchanged for "
                "now; dnslb will choose a health check when they have kept responding for"
            )
            return f"{text} {RELEARN_S:g} s", "no action needed"
        case NoPage(seen, has_tcp_check):
            effect = "DNS is unchanged"
            if has_tcp_check:
                effect = "only the TCP ports are checked, so HTTP errors do not trigger failover"
            text = f"{describe_detection_failure(name, seen)}; meanwhile {effect}"
            return text, detection_failure_advice(seen)
        case NeverPassed(failing):
            (address, why), more = failing[0], len(failing) - 1
            others = f" and {plural(more, 'other address', 'other addresses')}" if more else ""
            text = (
                f"{address}{others} never passed the health check of {name} ({why}); dnslb treats "
                "such an address as unknown and leaves its record unchanged"
            )
            drain = f"dnslbctl drain {address} --lb {name} --reason down"
            return text, f"fix the server, or take it out of DNS with {drain}"
        case ChangedResponse(seen):
            responses = ", ".join(dict.fromkeys(map(str, seen)))
            text = (
                f"all servers of {name} fail the auto-detected health check, because their "
                f"response ({responses}) has changed since the check was chosen"
            )
            return text, f"if the new response is correct, run dnslbctl learn {name}"
