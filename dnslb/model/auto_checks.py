"""Plain addresses: each server is checked as a visitor would use the published name.

The way that visitors go is learned once for each name, from what its servers answer. It makes
ordinary monitors, which agents of older releases understand. Pure.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any, NamedTuple

from dnslb.model.http_options import EXPRESSION, HttpOptions
from dnslb.model.loadbalancer import (
    HTTP_PORTS,
    Endpoint,
    LoadBalancer,
    Monitor,
    Protocol,
    Visits,
)
from dnslb.model.reason import Reason, ReasonKind

NOT_FOUND = 404
PAGE_S = 10.0
"""Interval and time-out of a page: it takes longer than /healthz, and costs the server more."""
NAMES_MAX = 10
"""With more names on one server, each page is checked less often, so that the server never has to
make more than one page a second for an agent."""
UNKNOWN_HERE = frozenset({400, 421})
"""What servers answer to a Host that they do not know."""
LIVING = (200, 299, 401, 420, 422, 499)
"""No visitor calls these broken. Also stands for "not configured"."""
PAGE = (200, 299, 401, 401, 429, 429)
"""The same, where the living servers have shown a page: 403 or 404 mean that it is gone. 401 asks
for a password, and 429 says that somebody asks too often."""
FIRST_PAGE = r"<title>\s*(Welcome to nginx!|Apache2 \w+ Default Page|Caddy works!)"
"""What nginx, Apache and Caddy show after their installation on Debian."""
HAS_SITE = rf"\A(?!(?s:.{{0,999}}){FIRST_PAGE})"
"""By http, a server that has lost a site may show that page instead. By https it lacks the
certificate."""
NO_SITE = Reason("default-page")
_ELSEWHERE = (300, 399)
_WAYS: tuple[Protocol, ...] = ("https", "http")
_STRENGTH: tuple[Protocol, ...] = ("tcp", "http", "https")
_TOLD_MAX = 3
_CERTIFICATE_KINDS: frozenset[ReasonKind] = frozenset(
    {"certificate", "certificate-name", "certificate-expired"}
)
_DISPUTED = Reason("other", "answers only some of the agents")


class Seen(NamedTuple):
    """What a visitor gets from one server. ``leads_to``: where a redirect leaves it. ``problem``:
    why there is no answer."""

    protocol: Protocol
    host: str
    status: int = 0
    leads_to: str = ""
    problem: Reason | None = None

    @property
    def lives(self) -> bool:
        """Whether a visitor would not call it broken."""
        if 300 <= self.status < 400:
            return bool(self.leads_to)
        return 200 <= self.status < 500 and self.status not in UNKNOWN_HERE

    @property
    def shows_page(self) -> bool:
        return _is_in(PAGE, self.status)

    @property
    def answers(self) -> bool:
        """Whether somebody is there whom browsers may understand where a check does not: they speak
        HTTP/2, and know other certificates."""
        kind = self.problem and self.problem.kind
        return kind in _CERTIFICATE_KINDS or kind == "not-http"

    def __str__(self) -> str:
        if self.problem:
            return f"{self.protocol} {self.problem}"
        text = f"{self.protocol} {self.status}"
        if self.status in UNKNOWN_HERE:
            return f"{text}, as for a name that it does not know"
        return f"{text} to {self.leads_to}" if self.leads_to else text


class Way(NamedTuple):
    """How visitors use a name. ``status``: 200 if the living servers showed a page, else the
    highest status code among them. ``leads_to``: where a redirect leaves the servers. ``tcp`` is
    for servers that answer, but not so that it can be judged."""

    protocol: Protocol
    port: int
    status: int = 200
    leads_to: str = ""


class Known(NamedTuple):
    """What was learned of a name, as it is stored. ``lived``: addresses that were healthy by it."""

    way: Way
    lived: tuple[str, ...] = ()


Ways = Mapping[str, Known]
"""By the name of the load balancer."""


def to_visit(name: str, address: str, **options: Any) -> Endpoint:
    """One server of ``name``, to be checked as visitors use it. ``options``: fields of the monitor
    that are configured."""
    host = f"www{name[1:]}" if name.startswith("*.") else name
    usual = {"interval_s": PAGE_S, "timeout_s": PAGE_S, "expect": LIVING, "host_header": host}
    return Endpoint(Monitor("https", address, 443, "/", **{**usual, **options}), address)


def questions(servers: Iterable[Endpoint]) -> tuple[Endpoint, ...]:
    """Checks of each server (`to_visit`) by https and, without headers, by http. They succeed if it
    shows a page. What an agent says of a failure is what a visitor gets (`seen_by`)."""
    return tuple(
        replace(server, monitor=_page(server.monitor, protocol, PAGE))
        for server in servers
        for protocol in _ways_to(server.monitor)
    )


def _ways_to(page: Monitor) -> tuple[Protocol, ...]:
    """Headers may hold a password, which http would show to everybody on the way."""
    return ("https",) if page.http is not None and page.http.headers else _WAYS


def _page(
    monitor: Monitor, protocol: Protocol, expect: tuple[int, ...], *, has_site: bool = True
) -> Monitor:
    """``expect``: unless something else is configured. ``has_site``: whether the first page of a
    new web server is a failure."""
    options = monitor.http or HttpOptions()
    if protocol == "http" and has_site and not options.body and options.method != "HEAD":
        options = replace(options, body=f"{EXPRESSION}{HAS_SITE}")
    return replace(
        monitor,
        protocol=protocol,
        port=HTTP_PORTS[protocol],
        expect=expect if monitor.expect == LIVING else monitor.expect,
        http=options,
    )


def _port(server: Endpoint, port: int) -> Endpoint:
    """The same check for all names on a server, so that it is made once."""
    page = server.monitor
    timeout_s = Monitor.timeout_s if page.timeout_s == PAGE_S else page.timeout_s
    return replace(server, monitor=_knock(page.host, port, timeout_s))


@lru_cache(4096)
def _knock(host: str, port: int, timeout_s: float) -> Monitor:
    return Monitor("tcp", host, port, timeout_s=timeout_s)


def asked_page(monitor: Monitor) -> str:
    """As visitors know it: ``https://www.example.org/``; "" for a check of the port."""
    if monitor.protocol not in HTTP_PORTS:
        return ""
    return f"{monitor.protocol}://{monitor.host_header}{monitor.path}"


def is_page(monitor: Monitor) -> bool:
    """Whether it checks a plain address."""
    return monitor.expect[-len(PAGE) :] in (PAGE, LIVING)


def seen_by(asked: Endpoint, failure: Reason | None) -> Seen:
    """Return what a client gets, given why a detection check failed; None if it succeeded."""
    seen = Seen(asked.monitor.protocol, asked.monitor.host)
    if failure is None:
        return seen._replace(status=200)
    options = asked.monitor.http
    looks_for_site = options is not None and options.expression == HAS_SITE
    # To agents of 0.2.0, `HAS_SITE` is an expression like any other.
    if failure.kind == "default-page" or (looks_for_site and failure.kind == "no-match"):
        return seen._replace(status=NOT_FOUND, problem=NO_SITE)
    if not failure.status:
        return seen._replace(problem=failure)
    return seen._replace(status=failure.status, leads_to=failure.leads_to)


def agreed(answers: Sequence[Seen], quorum: int) -> Seen | None:
    """What a visitor gets, as most agents see it. None: not enough of them have asked."""
    if len(answers) < quorum:
        return None
    living = [one for one in answers if one.lives]
    dead = [one for one in answers if not one.lives]
    for alike in (living, dead):
        if len(alike) >= quorum:
            return Counter(alike).most_common(1)[0][0]
    return Seen(dead[0].protocol, dead[0].host, problem=_DISPUTED)


def learn(seen: Sequence[Seen]) -> Way | None:
    """The way by which most servers live, https if it is as good as http. So no server counts as
    dead only because another one has learned https first. None: nobody answers."""
    living = {way: living_by(way, seen) for way in _WAYS}
    best = max(_WAYS, key=lambda way: len(living[way]))  # the first of equals
    if not living[best]:
        ports = [HTTP_PORTS[one.protocol] for one in seen if one.answers]
        return Way("tcp", max(ports)) if ports else None
    statuses = [one.status for one in living[best] if not (one.shows_page or one.leads_to)]
    leads_to = next((one.leads_to for one in living[best] if one.leads_to), "")
    return Way(best, HTTP_PORTS[best], max(statuses, default=200), leads_to)


def living_by(protocol: Protocol, seen: Iterable[Seen]) -> list[Seen]:
    """The servers that live if visitors use the name so. Where most of them show a page, one that
    has none is not as it should be: often it does not know the name."""
    living = [one for one in seen if one.protocol == protocol and one.lives]
    good = [one for one in living if one.shows_page or one.leads_to]
    return good if 2 * len(good) >= len(living) else living


def endpoints_of(server: Endpoint, way: Way) -> tuple[Endpoint, ...]:
    """How a server (`to_visit`) is checked: its page, and each second whether the port opens."""
    port = _port(server, way.port)
    if way.protocol == "tcp":
        return (port,)
    expect: tuple[int, ...] = PAGE if way.status == 200 else LIVING
    if way.leads_to:
        expect = (*_ELSEWHERE, *expect)
    # What is learned of a new web server, whose first page is all that it has, is NOT_FOUND, too.
    has_site = way.status != NOT_FOUND
    page = _page(server.monitor, way.protocol, expect, has_site=has_site)
    return replace(server, monitor=page), port


def checked_by(name: str, way: Way) -> str:
    """For the event log."""
    if way.protocol == "tcp":
        return f"{name} is checked by port {way.port} alone, since no answer there can be judged"
    also = f", and {way.status} is healthy" if way.status != 200 else ""
    also += f", and so is a redirect to {way.leads_to}" if way.leads_to else ""
    return f"{name} is checked as visitors use it: {way.protocol}://{name}/{also}"


_NO_VISITS = Visits()


def unlearned(servers: Sequence[Endpoint]) -> Visits:
    """While nothing is known of the name. The ports are checked already, so that nothing is new to
    the agents when a way is learned: they fetch their list only from time to time."""
    if not servers:
        return _NO_VISITS
    unseen = frozenset(server.address for server in servers)
    return Visits(tuple(servers), questions(servers), _ports(servers, _WAYS), unseen)


def _ports(servers: Iterable[Endpoint], ways: Iterable[Protocol]) -> tuple[Endpoint, ...]:
    return tuple(_port(server, HTTP_PORTS[way]) for way in ways for server in servers)


class _Made(NamedTuple):
    """What a load balancer became, and of what."""

    configured: LoadBalancer
    known: Known | None
    intervals_s: tuple[float, ...]
    result: LoadBalancer


Made = dict[str, _Made]
"""By name. Of thousands of names, few change at a time."""


def with_ways(lbs: tuple[LoadBalancer, ...], ways: Ways, made: Made) -> tuple[LoadBalancer, ...]:
    """The load balancers with the checks that were learned for their plain addresses. What they
    list besides stays as it is. ``made``: by earlier calls. Never raises."""
    names = Counter(server.address for lb in lbs for server in lb.visits.servers)
    if not names:
        return lbs
    return tuple(
        _with_way(lb, ways.get(lb.name), names, made) if lb.visits.servers else lb for lb in lbs
    )


def _with_way(
    lb: LoadBalancer, known: Known | None, names: Mapping[str, int], made: Made
) -> LoadBalancer:
    intervals_s = tuple(_interval_s(server, names) for server in lb.visits.servers)
    before = made.get(lb.name)
    if before is None or before[1:3] != (known, intervals_s) or before.configured is not lb:
        result = _visited(lb, known, intervals_s)
        before = made[lb.name] = _Made(lb, known, intervals_s, result)
    return before.result


def _visited(lb: LoadBalancer, known: Known | None, intervals_s: tuple[float, ...]) -> LoadBalancer:
    configured = lb.visits.servers
    if known is None and all(map(_is_every, configured, intervals_s)):
        return lb
    servers = [
        replace(server, monitor=replace(server.monitor, interval_s=interval_s))
        for server, interval_s in zip(configured, intervals_s, strict=True)
    ]
    visits = unlearned(servers)
    if known is not None and known.way.protocol in ("tcp", *_ways_to(configured[0].monitor)):
        stronger = _STRENGTH[_STRENGTH.index(known.way.protocol) + 1 :]
        visits = Visits(
            visits.servers,
            tuple(one for server in servers for one in endpoints_of(server, known.way)),
            (
                *(one for one in visits.checks if one.monitor.protocol in stronger),
                *_ports(servers, stronger),
            ),
            visits.unseen.difference(known.lived),
        )
    checks: dict[str, list[Endpoint]] = {}
    for one in visits.checks:
        checks.setdefault(one.address, []).append(one)
    endpoints: dict[tuple[Monitor, str], Endpoint] = {}
    for old in lb.endpoints:
        for one in checks[old.address] if old in lb.visits.checks else (old,):
            endpoints.setdefault((one.monitor, one.address), one)
    return replace(
        lb,
        endpoints=tuple(endpoints.values()),
        found=tuple(one for one in lb.found if one not in visits.checks),
        visits=replace(visits, servers=configured),
    )


def _is_every(server: Endpoint, interval_s: float) -> bool:
    return server.monitor.interval_s == interval_s


def _interval_s(server: Endpoint, names: Mapping[str, int]) -> float:
    """In steps, so that one more name on a server seldom begins all of its checks anew."""
    interval_s, beside = server.monitor.interval_s, names[server.address]
    if interval_s != PAGE_S or beside <= NAMES_MAX:
        return interval_s
    return min(PAGE_S * 2.0 ** math.ceil(math.log2(beside / NAMES_MAX)), 3600.0)


def is_weaker(new: Way, old: Way) -> bool:
    """Whether ``new`` would take for healthy what is an outage by ``old``."""
    if old.protocol == "tcp":
        return False
    return (
        _STRENGTH.index(new.protocol) < _STRENGTH.index(old.protocol)
        or new.status >= 400 > old.status
        or bool(new.leads_to and not old.leads_to)
    )


def is_common(way: Way, seen: Sequence[Seen]) -> bool:
    """Whether more than half of the servers live by it."""
    own = [one for one in seen if one.protocol == way.protocol]
    return 2 * len(living_by(way.protocol, own)) > len(own)


def _is_in(expect: Sequence[int], status: int) -> bool:
    return any(low <= status <= high for low, high in zip(expect[::2], expect[1::2], strict=True))


def told(name: str, seen: Iterable[Seen]) -> str:
    """Why nothing could be learned, server by server."""
    by_host: dict[str, list[str]] = {}
    for one in seen:
        by_host.setdefault(one.host, []).append(str(one))
    rows = [f"{host}: {', '.join(texts)}" for host, texts in by_host.items()]
    more = [f"and {len(rows) - _TOLD_MAX} more"] if len(rows) > _TOLD_MAX else []
    return f"no server shows {name} to visitors ({'; '.join([*rows[:_TOLD_MAX], *more])})"


def next_step(seen: Iterable[Seen]) -> str:
    """What helps where nothing could be learned."""
    seen = tuple(seen)
    kinds = {one.problem.kind for one in seen if one.problem is not None}
    if any(one.status in UNKNOWN_HERE for one in seen):
        return "add the name to the configuration of the servers, or set host-header"
    if any(one.status >= 500 for one in seen):
        return "look at the logs of the servers: they answer with an error"
    if "certificate-name" in kinds:
        return "give the servers a certificate for this name, or set server-name to the name in it"
    if "certificate-expired" in kinds:
        return "renew the certificate of the servers"
    if "certificate" in kinds:
        return 'name the CA of the servers: ca = "/path/to/ca.pem"'
    if any(one.answers for one in seen):
        return "nothing, if it is enough that the port takes connections"
    host = seen[0].host if seen else "192.0.2.1"
    host = f"[{host}]" if ":" in host else host
    wall = "if a firewall keeps the agents out, open it; " if "timeout" in kinds else ""
    return (
        f"{wall}if it is no web site, say how to check it: "
        f"smtp://{host}, ssh://{host} or tcp://{host}:PORT"
    )
