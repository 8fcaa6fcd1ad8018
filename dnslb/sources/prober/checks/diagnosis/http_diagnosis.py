"""Diagnoses failed HTTP checks: reports what was requested and which setting would help.

An endpoint that has never been healthy is often just checked with the wrong protocol, path or Host
header. A setting is suggested only after a trial request has succeeded with it. Diagnosis runs once
per failure, in the background.

It tries the path ``/``, another Host header, the other protocol and a PROXY header, at most once
each.
"""

import contextlib
import re
from collections.abc import Collection, Iterator
from dataclasses import replace

import trio

from dnslb.advice.check_failures import cause_advice
from dnslb.errors import InvalidValue
from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.auto_checks.responses import (
    HTTP_NOT_FOUND,
    is_application_failure,
    is_page_status,
)
from dnslb.model.balancers.default_host import without_default_host
from dnslb.model.checks.check_failure_reason import CACHE_NOTE, SELF_SIGNED_REASON, Reason
from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.checks.monitor import DEFAULT_PATH, Monitor, to_address
from dnslb.model.sanitize_text import safe_excerpt
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.diagnosis.protocol_mismatch import find_mismatch
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.check_services import Pace, unpaced
from dnslb.sources.prober.checks.web.codec import CLOSED, NOT_HTTP_RESULT
from dnslb.sources.prober.checks.web.connection_errors import (
    CERT_IP_MISMATCH_REASON,
)
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.refusals import RefusalLedger, is_refusal
from dnslb.sources.prober.request_pacer import REQUEST_GAP_S
from dnslb.sources.prober.result import CheckFailed, CheckResult, timed_out

# An unclosed element or comment extends to the end of the page, as in a browser. If it failed to
# match instead, the search would restart at each later "<" and take quadratic time.
_MARKUP_RE = re.compile(
    rb"<head\b.*?(?:</head\s*>|(?=<body\b)|\Z)|<(script|style)\b.*?(?:</\1\s*>|\Z)"
    rb"|<!--.*?(?:-->|\Z)|<[^<>]*>",
    re.DOTALL | re.IGNORECASE,
)
_UNAUTHORIZED_REASON = Reason("status", status=401)
_SERVER_NAME_ADVICE = "set server-name to a name in the certificate"
_CERTIFICATE_FIXES = {
    SELF_SIGNED_REASON: "set ca to trust it",
    CERT_IP_MISMATCH_REASON: _SERVER_NAME_ADVICE,
    Reason("certificate-name"): _SERVER_NAME_ADVICE,
}


def is_worth_diagnosing(monitor: Monitor, reason: Reason, *, has_passed: bool) -> bool:
    """Return whether to look for the cause of a failed check.

    Most failures of auto-detected checks are skipped, because auto-detection has its own
    explanations.
    """
    if not is_website_check(monitor) or http.is_body_mismatch(monitor, reason):
        return True
    return reason in (CLOSED.reason, NOT_HTTP_RESULT.reason) and not has_passed


async def diagnose(
    monitor: Monitor,
    names: Collection[str],
    trust: TrustStore,
    err: Reason,
    *,
    has_passed: bool,
    pace: Pace = unpaced,
    refusals: RefusalLedger | None = None,
) -> str | Reason:
    """Return a reason that replaces ``err`` if the cause is found, or else text to append to it."""
    if not has_passed and (cause := await find_mismatch(monitor, trust, err, pace)):
        return cause._replace(detail=_advice(monitor, cause))
    if http.is_body_mismatch(monitor, err) and is_website_check(monitor):
        body_text = await _body_excerpt(monitor, trust, names, pace)
        return f'; received "{body_text}"' if body_text else ""
    if is_website_check(monitor):
        return await _cache_note(monitor, names, trust, pace) if is_application_failure(err) else ""
    return _advice(monitor, err) or await explain(
        monitor, names, trust, err, has_passed=has_passed, pace=pace, refusals=refusals
    )


async def _cache_note(
    monitor: Monitor, names: Collection[str], trust: TrustStore, pace: Pace
) -> str:
    """Return a note if a website that has failed with a changing query passes without it."""
    with trio.move_on_after(monitor.timeout_s):
        result = await http.check(monitor, trust, names, pace=pace)
        if result.healthy and is_page_status(result.http_status):
            return CACHE_NOTE
    return ""


def _advice(monitor: Monitor, reason: Reason) -> str:
    if reason.cause is None or is_website_check(monitor):
        return ""
    return f"; {cause_advice(reason.cause)}"


async def explain(
    monitor: Monitor,
    names: Collection[str],
    trust: TrustStore,
    reason: Reason,
    *,
    has_passed: bool,
    pace: Pace = unpaced,
    refusals: RefusalLedger | None = None,
) -> str:
    """Return diagnostic text to append to the ``reason`` of a check with a bad response.

    The text has no parentheses, because alerts and logs put the whole reason in parentheses. It
    names the path only if the endpoint's URL does not show it.
    """
    path_note = ""
    if not any((monitor.path, reason.redirected_to)) and reason.kind == "status":
        path_note = f" for the default path {DEFAULT_PATH}"
    if not has_passed and http.body_regex_of(monitor) is None:
        refusals = refusals or RefusalLedger()
        if settings := await _find_passing_settings(monitor, names, trust, reason, pace, refusals):
            return f"{path_note}; the check passes with {' and '.join(settings)}"
    if not has_passed and (fix := _likely_fix(reason)):
        return f"; {fix}"
    if reason == NOT_HTTP_RESULT.reason:
        return f"; to check only the port, use tcp://{monitor.host_port}"
    if reason == _UNAUTHORIZED_REASON and _has_auth_header(monitor):
        return f"{path_note}; the server rejects the configured user and password"
    if reason == _UNAUTHORIZED_REASON and not has_passed:
        return f"{path_note}; set user and password, or add 401 to expect"
    endless_redirects = (http.TOO_MANY_REDIRECTS_RESULT.reason, http.REDIRECT_LOOP_RESULT.reason)
    is_redirect = reason.leads_to or reason in endless_redirects
    body_text = "" if is_redirect else await _body_excerpt(monitor, trust, names, pace)
    if not body_text:
        return path_note
    if reason.kind == "status":
        return f'{path_note}, body "{body_text}"'
    source_note = "" if monitor.path else f" from the default path {DEFAULT_PATH}"
    return f'; received "{body_text}"{source_note}'


async def _find_passing_settings(
    monitor: Monitor,
    names: Collection[str],
    trust: TrustStore,
    reason: Reason,
    pace: Pace,
    refusals: RefusalLedger,
) -> list[str]:
    """Return the settings of the first variant that passes, while the address may get trials."""
    for variant, settings in _variants(monitor, names):
        if reason.may_be_rate_limit:
            await trio.sleep(REQUEST_GAP_S)
        if not refusals.begin_trial(monitor.host, mono_s(), monitor.timeout_s):
            break
        result = timed_out(monitor.timeout_s)
        with trio.move_on_after(monitor.timeout_s):
            result = await http.check(variant, trust, names, pace=pace)
        # A 404 for the front page adds nothing to those that the check itself gets.
        is_guess = variant.path != monitor.path and reason.status != HTTP_NOT_FOUND
        was_refused = is_refusal(
            result.http_status, plain_status=reason.status, is_guessed_path=is_guess
        )
        refusals.end_trial(monitor.host, mono_s(), was_refused=was_refused)
        if result.healthy:
            return settings
    return []


def _likely_fix(reason: Reason) -> str | None:
    if reason.is_at_www_twin:
        return f"if {reason.leads_to} is hosted elsewhere, set expect = [200, 399]"
    return _CERTIFICATE_FIXES.get(reason)


def _has_auth_header(monitor: Monitor) -> bool:
    headers = monitor.http.headers if monitor.http is not None else ()
    return any(name.lower() == "authorization" for name, _ in headers)


def _variants(monitor: Monitor, names: Collection[str]) -> Iterator[tuple[Monitor, list[str]]]:
    """Yield variants of the monitor to try, each with the settings that would configure it."""
    if monitor.http is not None and monitor.http.method == "POST":
        return
    hosts = [monitor.host_header, *[name for name in names if _is_hostname(name)][:1]]
    if monitor.has_default_host:
        hosts = [monitor.host_header, None]
    paths = [monitor.path, *(["/"] if monitor.path in ("", DEFAULT_PATH) else [])]
    protocols = [monitor.protocol]
    if monitor.protocol == "http":
        protocols.append("https")
    # never send custom headers in clear text
    elif monitor.http is None or not monitor.http.headers:
        protocols.append("http")
    for protocol in protocols:
        for path in paths:
            for host in dict.fromkeys(hosts):
                base = monitor if host == monitor.host_header else without_default_host(monitor)
                variant = replace(base, protocol=protocol, path=path, host_header=host)
                settings = [] if variant.url == monitor.url else [variant.url]
                if host != monitor.host_header:
                    settings.append(f'host-header = "{host or ""}"')
                if settings:
                    yield variant, settings


def _is_hostname(name: str) -> bool:
    try:
        to_address(name)
    except InvalidValue:
        return not name.startswith("*")
    return False


async def _body_excerpt(
    monitor: Monitor, trust_store: TrustStore, names: Collection[str], pace: Pace
) -> str:
    """Return the start of the body that the check gets after redirects; see `excerpt_of`."""
    options = monitor.http or HttpOptions()
    if options.headers or options.method == "HEAD":
        return ""  # some servers echo rejected credentials
    # Read the body of every response except a redirect that the check would follow.
    status_ranges = (200, 299, 400, 599, *monitor.expect)
    lenient_monitor = replace(monitor, expect=status_ranges, http=replace(options, body="any"))
    target = first_target(monitor)
    with contextlib.suppress(CheckFailed), trio.move_on_after(monitor.timeout_s):
        for _ in range(http.REQUESTS_MAX):
            await pace()
            response = await http.send_request(lenient_monitor, target, trust_store, None)
            outcome = http.evaluate_response(lenient_monitor, target, response, names)
            if isinstance(outcome, CheckResult):
                return excerpt_of(response.body)
            target = outcome
    return ""


def excerpt_of(page: bytes) -> str:
    """Return the start of a page as plain text; "" if it might contain a secret."""
    return safe_excerpt(" ".join(_MARKUP_RE.sub(b" ", page).decode(errors="replace").split()))
