"""Explains how dnslb does what a health check key of another product asks for."""

from __future__ import annotations

ABSENT_TEXT_SETTING = r"body = 'regex:\A(?!(?s:.*)TEXT)'"

_KEYS_BY_ADVICE = {
    "dnslb always verifies certificates: for a self-signed or private one, set ca to that "
    "certificate or its CA, and server-name to a name that it is valid for": (
        "allow-insecure",
        "ignore-tls",
        "insecure",
        "insecure-skip-verify",
        "skip-verify",
        "ssl-verify",
        "tls-skip-verify",
        "tls-verify",
        "validate-certs",
        "verify-ssl",
        "verify-tls",
    ),
    "set fall to the number of consecutive failures, which dnslb checks 50 ms apart, or "
    "down-after to the seconds for which a server must be down before it is withdrawn": (
        "consecutive-down",
        "down-thresh",
        "failure-threshold",
        "max-fails",
        "max-retries",
        "maxretries",
        "retries",
        "retry",
        "unhealthy-threshold",
    ),
    "set rise to the number of consecutive successes, or up-after to the seconds for which a "
    "server must be up before it is published": (
        "consecutive-up",
        "healthy-threshold",
        "success-threshold",
        "up-thresh",
    ),
    "set body to the text that the response must contain": (
        "expected-body",
        "keyword",
        "search-string",
    ),
    f"to fail the check if the response contains TEXT, set {ABSENT_TEXT_SETTING}": (
        "body-absent",
        "body-not",
        "body-not-contains",
        "fail-if-body-matches-regexp",
        "invert-keyword",
        "keyword-absent",
        "keyword-not-exists",
        "not-body",
        "not-contains",
        "should-not-contain",
    ),
}


def _normalize(key: str) -> str:
    return key.lower().replace("-", "").replace("_", "")


_ADVICE_BY_KEY = {
    _normalize(key): advice for advice, keys in _KEYS_BY_ADVICE.items() for key in keys
}


def foreign_key_hint(key: str) -> str:
    """Return the advice for ``key`` in kebab, snake or camel case, to append to an error; or ""."""
    advice = _ADVICE_BY_KEY.get(_normalize(key))
    return f"; {advice}" if advice else ""
