"""The reason why a health check failed, warned or was inconclusive, and its display text.

Decisions use the fields of a `Reason`, never its text, so the text here can be reworded freely. The
fields are sent to agents and members, and stored in the journal. The Go programs get the text of
`dnslb.sources.receiver.reason_text`.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple

from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX, sanitize_message, to_printable, truncate

ReasonKind = Literal[
    "other",  # any other reason; `Reason.detail` has the whole text
    "refused",
    "timeout",
    "status",  # an unexpected HTTP status code
    "external-redirect",  # a redirect to another host, which is not followed
    "not-http",
    "no-match",  # the body does not match the regular expression
    "default-page",  # the page that a web server shows after its installation
    "certificate-name",
    "certificate-expired",
    "certificate",  # the server's certificate is rejected for any other reason
    "warning",  # a command exited with WARNING, which counts as healthy
    # healthy: the port is open, but the server has never replied in the service's protocol
    "connect-only",
    "login-refused",  # healthy, but a MySQL server refuses the check's login
    "service-error",  # healthy, but a service replies with an error that may concern only the check
    "response",  # healthy, with a status that detection needs, and no rejected certificate
    "untrusted",  # healthy, but the certificate was rejected, although it covers the host name
    "untrusted-name",  # healthy, but the certificate does not cover the host name
    "unresolved",  # a CNAME target has no address, or leads back to the published name
    "wrong-role",  # a Redis server works, but has another replication role than the required one
    "primary",  # healthy: a Redis server is a primary; `Reason.detail` has its `PrimaryClaim`
    "presumed",  # the check has not failed, but those of most other websites on its server have
    "not-checked",  # a problem on the agent's machine; the check is inconclusive
    "unsupported",  # the agent is a Go healthagent, whose list of checks cannot express this one
]

_REASON_TEXTS: Mapping[ReasonKind, str] = {
    "other": "",
    "refused": "connection refused",
    "timeout": "timed out",
    "status": "HTTP {status}",
    "external-redirect": "HTTP {status} redirect to {leads_to}",
    "not-http": "the response is not HTTP",
    "no-match": "the response does not match the regular expression",
    "default-page": "the response is the web server's default page",
    "certificate-name": "the certificate is for another host name",
    "certificate-expired": "the certificate has expired",
    "certificate": "the certificate was rejected: ",
    "warning": "exit 1 (warning)",
    "connect-only": "accepts connections, but has never completed the protocol exchange: ",
    "login-refused": "the server rejects the health check's login; dnslb retries the login "
    "every 5 minutes",
    "service-error": "passes despite the error ",
    "response": "HTTP {status}",
    "untrusted": "passes unverified: ",
    "untrusted-name": "passes unverified: the certificate is for another host name",
    "unresolved": "does not resolve: ",
    "wrong-role": "the Redis server is a ",
    "primary": "Redis primary with ",
    "presumed": "presumed down, as other websites on the server are failing",
    "not-checked": "not checked: ",
    "unsupported": "the Go healthagent cannot run this check",
}

CERTIFICATE_ERROR_KINDS: frozenset[ReasonKind] = frozenset(
    {"certificate", "certificate-name", "certificate-expired"}
)
UNTRUSTED_KINDS: frozenset[ReasonKind] = frozenset({"untrusted", "untrusted-name"})
_NOTICE_KINDS: frozenset[ReasonKind] = UNTRUSTED_KINDS | {
    "warning", "connect-only", "login-refused", "service-error", "primary", "response",
}  # fmt: skip

FailureCause = Literal[
    "client-certificate", "http2", "intermediate-certificate", "proxy-protocol", "moved"
]
"""A recognized cause of a failed health check.

It selects the advice shown to the operator, and never changes the check's result. ``moved`` can
change an auto-detected check (`dnslb.decide.moved_redirect`).
"""

CAUSE_TEXTS: Mapping[FailureCause, str] = {
    "client-certificate": "the server requires a client certificate",
    "http2": "the server speaks only HTTP/2, as gRPC servers do, but checks use HTTP/1.1",
    "intermediate-certificate": "an intermediate certificate is missing, or the CA is unknown",
    "proxy-protocol": "the server expects the PROXY protocol",
    "moved": "that host name resolves to other servers",
}

LIMITER_ADVICE = (
    "if that is a rate limit or a ban, exempt the agents from it; if the status is normal, set "
    "expect to accept it"
)
"""Ends the reason for a response that a limiter may have given."""
CACHE_NOTE = "; the front page still loaded without a query, probably from a cache"
"""Ends the reason of a website that fails only with the changing query, on all its servers."""


class Reason(NamedTuple):
    """The reason that a health check failed, warned or was inconclusive.

    ``str()`` returns the display text.
    """

    kind: ReasonKind
    detail: str = ""
    """Free text that is appended to the standard text for ``kind``.

    It includes any leading separator, such as ": ".
    """
    status: int = 0
    """The HTTP status code, for ``status``, ``external-redirect`` and a website's notices."""
    leads_to: str = ""
    """The scheme and authority that an ``external-redirect`` points to; see `is_at_www_twin`."""
    redirected_to: str = ""
    """The URL of the request that failed, if the check followed a redirect to it."""
    cause: FailureCause | None = None

    @property
    def is_notice(self) -> bool:
        """Whether this reason accompanies a successful check, rather than explaining a failure."""
        return self.kind in _NOTICE_KINDS

    @property
    def is_at_www_twin(self) -> bool:
        """Whether the check has failed at ``leads_to``, which adds or removes ``www``.

        That website may be hosted elsewhere, although the check has tried it on the same server.
        """
        return bool(self.leads_to) and self.kind != "external-redirect"

    @property
    def may_be_rate_limit(self) -> bool:
        """Whether a rate limit may cause this. nginx's ``limit_req`` returns 503 by default."""
        return self.status in (429, 503)

    def without_quotations(self) -> Reason:
        """Return this failure without any text from the server, which may name other websites."""
        if self.kind in ("status", "external-redirect"):
            return Reason("status", status=self.status)
        text = _REASON_TEXTS[self.kind]
        if text.endswith(": "):
            return Reason("other", text.removesuffix(": "))
        is_complete = text and not text.endswith(" ")
        return Reason(self.kind) if is_complete else Reason("other", "the check failed")

    def sanitized(self, length_max: int = MESSAGE_LENGTH_MAX) -> Reason:
        """Return this reason with printable texts of at most ``length_max`` characters in all.

        Use it for each reason that is sent, stored or received.
        """
        all_text = self.leads_to + self.redirected_to + self.detail
        if len(all_text) <= length_max and all_text.isprintable():
            return self
        leads_to = _clip(self.leads_to, length_max)
        redirected_to = _clip(self.redirected_to, length_max - len(leads_to))
        detail = _clip(self.detail, length_max - len(leads_to) - len(redirected_to))
        return self._replace(detail=detail, leads_to=leads_to, redirected_to=redirected_to)

    def __str__(self) -> str:
        text = _REASON_TEXTS[self.kind].format(status=self.status, leads_to=self.leads_to)
        if self.cause is not None:
            text = join_cause(text, CAUSE_TEXTS[self.cause])
        if self.redirected_to:
            text = f"redirected to {self.redirected_to}: {text}"
        return sanitize_message(text + self.detail)


SELF_SIGNED_REASON = Reason("certificate", "it is self-signed and not trusted")
SELF_SIGNED_NOTICE = Reason("untrusted", _REASON_TEXTS["certificate"] + SELF_SIGNED_REASON.detail)
"""Accompanies an unverified pass with a self-signed certificate that covers the name."""
EXPIRED_NOTICE = Reason("untrusted", _REASON_TEXTS["certificate-expired"])
"""Accompanies an unverified pass with a certificate that covers the name, but has expired."""


def _clip(text: str, length_max: int) -> str:
    """Shorten a text and make it printable. Unlike `sanitize_message`, keep a leading space."""
    return to_printable(truncate(text, length_max)) if length_max else ""


def join_cause(text: str, cause: str) -> str:
    """Append the explanation ``cause`` to the failure message ``text``, with ": " between them if
    needed.
    """
    return f"{text}{cause}" if text[-1:] in ("", " ") else f"{text}: {cause}"
