"""Why a web server's answer does not count as healthy: what was asked, and which setting helps.

An endpoint that never lived is often only asked in a wrong way. A setting is named once a check has
succeeded with it. All this happens once for each failure, beside the checks.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import replace

import trio

from dnslb.errors import InvalidValue
from dnslb.model.http_options import HttpOptions
from dnslb.model.loadbalancer import DEFAULT_PATH, Monitor, to_address
from dnslb.model.reason import Reason
from dnslb.sources.prober.checks import http
from dnslb.sources.prober.checks.http import Trust
from dnslb.sources.prober.checks.http_codec import NOT_HTTP
from dnslb.sources.prober.result import CheckFailed

WORDS_LENGTH_MAX = 80
_NO_WORDS = re.compile(
    rb"<(head|script|style)\b.*?</\1\s*>|<!--.*?-->|<[^>]*>", re.DOTALL | re.IGNORECASE
)
_NO_LOGIN = Reason("status", status=401)
_MAY_BE_SECRET = re.compile(r"[@=]|pass|secret|token|key|credential", re.IGNORECASE)


async def explain(
    monitor: Monitor, names: Collection[str], trust: Trust, why: Reason, *, has_lived: bool
) -> str:
    """What to say behind ``why``, the reason of a check that failed with an answer."""
    asked = f" at {http.first_target(monitor)}"
    if not has_lived and http.expression_of(monitor) is None:
        for attempt, settings in _attempts(monitor, names):
            with trio.move_on_after(monitor.timeout_s):
                if (await http.check(attempt, trust, names)).healthy:
                    return f"{asked}; it succeeds with {' and '.join(settings)}"
    if why == NOT_HTTP.reason:
        return f"{asked}; it succeeds with tcp://{monitor.host_port}"
    words = ""
    with trio.move_on_after(monitor.timeout_s):
        words = await _first_words(monitor, trust)
    told = f"{asked}, which says: {words}" if words else asked
    if why == _NO_LOGIN and _has_login(monitor):
        told += "; it refuses the configured login"
    elif why == _NO_LOGIN and not has_lived:
        told += "; it wants a login: set user and password, or let expect include 401"
    return told


def _has_login(monitor: Monitor) -> bool:
    headers = monitor.http.headers if monitor.http is not None else ()
    return any(name.lower() == "authorization" for name, _ in headers)


def _attempts(monitor: Monitor, names: Collection[str]) -> Iterator[tuple[Monitor, list[str]]]:
    """Other ways to ask the same server for the same thing."""
    if monitor.http is not None and monitor.http.method == "POST":
        return
    hosts = [monitor.host_header, *[name for name in names if _is_host(name)][:1]]
    paths = [monitor.path, *(["/"] if monitor.path in ("", DEFAULT_PATH) else [])]
    protocols = [monitor.protocol]
    if monitor.protocol == "http":
        protocols.append("https")
    elif monitor.http is None or not monitor.http.headers:  # these are not for everybody to read
        protocols.append("http")
    for protocol in protocols:
        for path in paths:
            for host in dict.fromkeys(hosts):
                attempt = replace(monitor, protocol=protocol, path=path, host_header=host)
                settings = [] if attempt.url == monitor.url else [attempt.url]
                if host != monitor.host_header:
                    settings.append(f'host-header = "{host}"')
                if settings:
                    yield attempt, settings


def _is_host(name: str) -> bool:
    try:
        to_address(name)
    except InvalidValue:
        return not name.startswith("*")
    return False


async def _first_words(monitor: Monitor, trust: Trust) -> str:
    """Of the answer, as far as they can hold no secret."""
    options = monitor.http or HttpOptions()
    if options.headers or options.method == "HEAD":
        return ""  # some servers repeat what they refuse
    any_answer = replace(monitor, expect=(200, 599), http=replace(options, body="any"))
    try:
        answer = await http.ask(any_answer, http.first_target(monitor), trust, None)
    except CheckFailed:
        return ""
    text = " ".join(_NO_WORDS.sub(b" ", answer.body).decode(errors="replace").split())
    if _MAY_BE_SECRET.search(text[: 2 * WORDS_LENGTH_MAX]):
        return ""
    return text if len(text) <= WORDS_LENGTH_MAX else text[: WORDS_LENGTH_MAX - 1] + "…"
