"""What ``dnslb init`` reports about each name: what is checked, then warnings and notes.

A warning needs a specific reason that the probes saw. From outside, a proxy's response can be
indistinguishable from the application's, so no finding claims that a check reaches the application.
"""

import os
import shutil
import sys
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from dnslb.advice.check_failures import (
    CA_ADVICE,
    describe_detection_failure,
    describe_limiter,
    detection_failure_advice,
)
from dnslb.api.text import join_limited, plural
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.cli.init.probes.application_report import (
    application_notes,
    application_warnings,
    describe_accepted_status,
    describe_requests,
)
from dnslb.cli.init.probes.service_check_presets import UDP_ADVICE
from dnslb.cli.init.probes.web_probe import WebProbeResult
from dnslb.cli.init.survey import SurveyedName
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.auto_checks.results import DetectionResult
from dnslb.model.checks.check_failure_reason import CERTIFICATE_ERROR_KINDS
from dnslb.model.grouping import group_pairs
from dnslb.model.sanitize_text import to_printable

NAMES_SHOWN_MAX = 10
SUMMARIES_SHOWN_MAX = 100
_ANY_NAME = "NAME"
_PORT_REASONS = {
    "given": "",
    "mail": "The port was chosen because an MX record points to this name",
    "open": "The port is a guess; change it if clients use another one",
}
_BOLD_YELLOW_TEMPLATE = "\x1b[1;33m{}\x1b[0m"


class Finding(NamedTuple):
    """One paragraph about a name."""

    level: Literal["", "warning", "note"]
    """The label; "" for a plain statement of what is checked."""
    text: str
    has_placeholder: bool = False
    """Whether the text has `_ANY_NAME` in the place of the name."""

    def labelled_text(self, names: Sequence[str] = ()) -> str:
        """Return the text with its label, and with the names that it applies to."""
        name_list = join_limited(names, NAMES_SHOWN_MAX) if names else ""
        if self.has_placeholder:
            name_list = f"for each {_ANY_NAME} in {name_list}"
        return ": ".join(filter(None, (self.level, name_list, self.text)))


def findings_of(survey: SurveyedName) -> list[Finding]:
    """Return the findings for a name. The first is a summary, which contains the name."""
    web_result = survey.web
    if survey.follows:
        summary = f"{survey.name} is an alias that follows {survey.follows}"
        return [Finding("", f"{summary}, so it needs no load balancer of its own")]
    if problem := _unchecked_reason(survey):
        return [Finding("warning", problem)]
    if survey.target is not None:
        summary = (
            f"{survey.name} is a CNAME for {survey.records.cname}, which passes the check "
            f"{survey.target.url}. To enable failover, add a second target to its endpoints; "
            "see docs/guides/cname-targets.md"
        )
        warnings = [Finding("warning", survey.target.warning)] if survey.target.warning else []
        return [Finding("", summary), *warnings]
    if survey.port:
        return list(_service_findings(survey))
    assert web_result is not None
    limiters = [Finding("warning", describe_limiter(*limiter)) for limiter in web_result.limiters]
    if web_result.auto_check is None or web_result.auto_check.protocol == "tcp":
        problem = _describe_no_website(survey.name, web_result.detections)
        problem += f". {UDP_ADVICE}" if survey.has_no_service else ""
        problems = (result.problem for result in web_result.detections if result.problem)
        if any(reason.kind in CERTIFICATE_ERROR_KINDS for reason in problems):
            problem += ". Until then, dnslb tries HTTPS without verifying the certificate"
        elif web_result.auto_check is not None:
            problem += ". Only the port is checked, so a failed application would stay in DNS"
        return [Finding("warning", problem), *limiters]
    return [*_website_findings(survey, web_result, web_result.auto_check), *limiters]


def describe_findings(surveyed_name: SurveyedName) -> str:
    """Return all findings for a name as one text, for an error or a prompt."""
    return ". ".join(finding.text for finding in findings_of(surveyed_name))


def names_by_shared_finding(surveys: Sequence[SurveyedName]) -> dict[Finding, list[str]]:
    """Return the findings that apply to several names, with those names."""
    groups = _group_warning_summaries(surveys) | _group_details(surveys)
    return {finding: names for finding, names in groups.items() if len(names) > 1}


def nameless_warning(survey: SurveyedName) -> Finding | None:
    """Return a name's summary in words that other names can share; None unless it is a warning."""
    summary = findings_of(replace(survey, name=_ANY_NAME))[0]
    return summary._replace(has_placeholder=True) if summary.level == "warning" else None


def _group_warning_summaries(surveys: Sequence[SurveyedName]) -> dict[Finding, list[str]]:
    """Return each `nameless_warning` that several names have, with those names."""
    warnings = ((nameless_warning(survey), survey.name) for survey in surveys)
    return {w: names for w, names in group_pairs(warnings).items() if w and len(names) > 1}


def print_findings(surveys: Sequence[SurveyedName]) -> None:
    """Print the summary of each name to standard error, and then each warning once.

    Notes appear only in the configuration, beside the keys that they explain.
    """
    shared = _group_warning_summaries(surveys)
    summaries = [findings_of(s)[0] for s in surveys if nameless_warning(s) not in shared]
    lines = []
    if len(surveys) > SUMMARIES_SHOWN_MAX:
        lines.append(
            f"probed {len(surveys):,} names; the configuration's comments have the results"
        )
        summaries = [summary for summary in summaries if summary.level == "warning"]
    lines += (summary.labelled_text() for summary in summaries)
    details = shared | _group_details(surveys)
    lines += (f.labelled_text(names) for f, names in details.items() if f.level == "warning")
    _print_lines(lines)


def print_skipped_names(surveys: Sequence[SurveyedName]) -> None:
    """Warn about the names that get no failover, since the exit code does not show them."""
    if skipped := [survey for survey in surveys if not (survey.has_endpoints or survey.follows)]:
        summary = f"skipped {len(skipped)} of {plural(len(surveys), 'name')}"
        lines = [f"warning: {summary}, for which this configuration provides NO FAILOVER:"]
        _print_lines([*lines, *(f"  {_unchecked_reason(survey)}" for survey in skipped)])


def _print_lines(lines: Sequence[str]) -> None:
    for line in lines:
        print(_for_terminal(line) if sys.stderr.isatty() else to_printable(line), file=sys.stderr)


def _for_terminal(line: str) -> str:
    width = shutil.get_terminal_size().columns
    wrapper = textwrap.TextWrapper(
        width, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )
    text = wrapper.fill(to_printable(line))
    has_colour = not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    if has_colour and text.startswith("warning:"):
        return text.replace("warning:", _BOLD_YELLOW_TEMPLATE.format("warning:"), 1)
    return text


def _group_details(surveyed_names: Sequence[SurveyedName]) -> dict[Finding, list[str]]:
    """Return each finding other than the summaries, with the names that it applies to."""
    names_by_finding: dict[Finding, list[str]] = {}
    for surveyed_name in surveyed_names:
        for finding in findings_of(surveyed_name)[1:]:
            names_by_finding.setdefault(finding, []).append(surveyed_name.name)
    return names_by_finding


def _unchecked_reason(survey: SurveyedName) -> str:
    """Return why a name gets no load balancer because of its DNS records; "" if it gets one."""
    records = survey.records
    name = survey.name
    if survey.target is not None:
        return survey.target.failure and (
            f"{name} is a CNAME for {records.cname}, but the check {survey.target.url} "
            f"failed ({survey.target.failure}): enter a health check URL that works for this target"
        )
    if survey.is_target_requested:
        return f"{name} is an alias for {records.cname}, which has no working load balancer either"
    if records.cname and records.blocker:
        return f"{name} is an alias for {records.cname} and cannot fail over: {records.blocker}"
    if records.cname:
        return (
            f"{name} is a CNAME for {records.cname}, so it cannot have address records. If "
            f"you own {records.cname}, run dnslb init {records.cname}; otherwise replace the "
            "CNAME with address records"
        )
    if not records.addresses:
        return f"{name} is not in DNS yet; add its servers' addresses to the configuration"
    return ""


def _service_findings(survey: SurveyedName) -> Iterator[Finding]:
    check = survey.service_check
    summary = f"{survey.name}: {check.describe(survey.port, _PORT_REASONS[survey.port_source])}"
    if not check.is_usable:
        yield Finding("warning", summary)
    elif check.app_check is not None:
        yield Finding("", f"{summary}. {describe_requests(check.app_check)}")
        yield from _application_findings(check.app_check)
    else:
        yield Finding("", summary)
        if check.warning:
            yield Finding("warning", check.warning)
        yield Finding("note", check.limitation)


def _website_findings(
    survey: SurveyedName, probe: WebProbeResult, auto_check: AutoCheck
) -> Iterator[Finding]:
    results = [result for result in probe.detections if result.protocol == auto_check.protocol]
    failures = [f"{result.host} failed ({result})" for result in results if not result.is_working]
    host = template_endpoint(survey.name, results[0].host).monitor.host_header
    url = f"{auto_check.protocol}://{host}{survey.path or '/'}"
    is_dual_stack = len({":" in result.host for result in results}) > 1
    total = f"{len(results)} addresses" if is_dual_stack else plural(len(results), "server")
    text = f"{url}: {len(results) - len(failures)} of {total} healthy"
    text = "; ".join([text, *failures[:3]])
    if probe.lost:
        text += (
            f"; {join_limited(probe.lost, 3)} gave the same response for an unrelated host name, "
            "so this website may no longer be hosted there"
        )
    if survey.records.wildcard:
        text += (
            f"; the name currently resolves through {survey.records.wildcard}, and will get its "
            "own records"
        )
    app_check = probe.app_check or ApplicationCheck(custom_path=survey.path)
    sentences = (text, describe_requests(app_check), describe_accepted_status(app_check))
    text = ". ".join(filter(None, sentences))
    yield Finding("warning" if failures or probe.lost else "", text)
    yield from _application_findings(app_check)


def _application_findings(app_check: ApplicationCheck) -> Iterator[Finding]:
    yield from (Finding("warning", text) for text in application_warnings(app_check))
    if notes := ". ".join(application_notes(app_check)):
        yield Finding("note", notes)


def _describe_no_website(name: str, results: Sequence[DetectionResult]) -> str:
    """Explain why no web server of ``name`` can be checked, and what to do about it."""
    problem_kinds = {None if r.cause or not r.problem else r.problem.kind for r in results}
    if not problem_kinds or not problem_kinds <= {"refused", "timeout"}:
        advice = detection_failure_advice(results)
        if advice == CA_ADVICE:
            advice += ", or run dnslb init with --ca FILE"
        return f"{describe_detection_failure(name, results)}; {advice}"
    reason = " or ".join(dict.fromkeys(str(result.problem) for result in results))
    advice = f"for another port or service, run dnslb init {name}:PORT"
    if "timeout" in problem_kinds:
        advice = f"check the firewall, or {advice}"
    return f"no HTTP response from {name} on port 80 or 443 ({reason}); {advice}"
