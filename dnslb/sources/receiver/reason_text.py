"""A `Reason` as the ``Message`` of a status in the Go programs' format, which carries only text.

Journals of format 1 have the same text. The phrases here are therefore a data format: never reword
them. Operators read the text of `dnslb.model.checks.check_failure_reason`.

    message = ["redirected to " URL ": "] phrase [[": "] cause] detail

Any other text, such as an error of the Go agent, is the detail of the kind ``other``.
"""

import re
from collections.abc import Mapping

from dnslb.model.caches import clearable_cache
from dnslb.model.checks.check_failure_reason import FailureCause, Reason, ReasonKind, join_cause
from dnslb.model.sanitize_text import sanitize_message

_REASON_PHRASES: Mapping[ReasonKind, str] = {
    "refused": "connection refused",
    "timeout": "timed out",
    "not-http": "the answer is not HTTP",
    "no-match": "the answer does not match the expression",
    "default-page": "it shows the first page of a new web server",
    "certificate-name": "certificate: it is for another host name",
    "certificate-expired": "certificate: it has expired",
    # This phrase must come after the longer ones that begin with it.
    "certificate": "certificate: ",
    "warning": "exit 1 (warning)",
    "connect-only": "connection only: ",
    "login-refused": "the check's login is refused",
    "service-error": "passes despite the error ",
    "response": "passes with its status",
    "untrusted": "passes unverified: ",
    "untrusted-name": "passes with a certificate for another host name",
    "unresolved": "does not resolve: ",
    "wrong-role": "the Redis server is a ",
    "primary": "Redis primary with ",
    "presumed": "presumed down",
    "not-checked": "not checked: ",
    "unsupported": "the Go healthagent cannot run this check",
    "other": "",  # The empty phrase must come last, because it matches any text.
}
_KINDS = {phrase: kind for kind, phrase in _REASON_PHRASES.items()}
_CAUSE_PHRASES: Mapping[FailureCause, str] = {
    "client-certificate": "the server requires a client certificate",
    "http2": "the server speaks only HTTP/2",
    "intermediate-certificate": "its intermediate certificate is missing, or its CA is unknown",
    "proxy-protocol": "the server expects the PROXY protocol",
    "moved": "that host name resolves to other servers",
}
_CAUSES_BY_PHRASE = {phrase: cause for cause, phrase in _CAUSE_PHRASES.items()}
_MESSAGE_PATTERN = re.compile(
    r"(?:redirected to (?P<redirected_to>\S+): )?"
    r"(?:status code is `(?P<status>[1-9][0-9]{2})`(?:: it leads to (?P<leads_to>\w+://[^,\s]+))?"
    rf"|(?P<phrase>{'|'.join(map(re.escape, _KINDS))}))"
    rf"(?:(?:: )?(?P<cause>{'|'.join(map(re.escape, _CAUSES_BY_PHRASE))}))?"
)


@clearable_cache(4096)
def encode_reason(reason: Reason) -> str:
    """Encode a `Reason` as a text message."""
    if reason.kind == "status":
        phrase = f"status code is `{reason.status}`"
    elif reason.kind == "external-redirect":
        phrase = f"status code is `{reason.status}`: it leads to {reason.leads_to}"
        if reason.detail[:1] not in ("", ",", " "):
            # Add a space, because parsers take only a comma or a space as the end of the URL.
            phrase += " "
    else:
        phrase = _REASON_PHRASES[reason.kind]
    if reason.cause is not None:
        phrase = join_cause(phrase, _CAUSE_PHRASES[reason.cause])
    if reason.redirected_to:
        phrase = f"redirected to {reason.redirected_to}: {phrase}"
    return sanitize_message(phrase + reason.detail)


@clearable_cache(4096)
def decode_reason(message: str) -> Reason:
    """Parse a message into a `Reason`, even if it was truncated."""
    match = _MESSAGE_PATTERN.match(message)
    assert match is not None, "the phrase of the kind 'other' is empty"
    detail = message[match.end() :]
    redirected_to = match["redirected_to"] or ""
    cause = _CAUSES_BY_PHRASE.get(match["cause"])
    if match["status"] is None:
        return Reason(_KINDS[match["phrase"]], detail, redirected_to=redirected_to, cause=cause)
    redirect_url = match["leads_to"] or ""
    kind: ReasonKind = "external-redirect" if redirect_url else "status"
    return Reason(kind, detail, int(match["status"]), redirect_url, redirected_to, cause)
