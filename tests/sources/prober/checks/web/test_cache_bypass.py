"""What a website check sends to get past caches, also behind redirects."""

import re
from dataclasses import replace

import pytest

from dnslb.model.balancers.auto_checks.kinds import may_bypass_caches
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckExchange
from tests.config.loading import ConfigLoader
from tests.sources.prober import endpoints

VALUE_RE = re.compile(r"dnslb-unique=([0-9a-f]{16})")
BYPASSING = Monitor("http", "127.0.0.1", 80, "/", kind="website", bypasses_caches=True)


def header_lines(monitor):
    return CheckExchange("/", "a.example", monitor, False).request.decode().split("\r\n")


async def follow(locations):
    """Return the result and the request targets. ``U`` stands for the parameter and its value."""
    targets = []

    async def serve(stream):
        targets.append(target := (await stream.receive_some(4096)).decode().split()[1])
        location = locations.get(VALUE_RE.sub("U", target))
        if location is None:
            await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        else:
            location = location.replace("U", target.partition("?")[2])
            await stream.send_all(f"HTTP/1.1 301 Moved\r\nLocation: {location}\r\n\r\n".encode())

    async with endpoints.run_endpoint(serve) as port:
        result = await http.check(replace(BYPASSING, port=port, host_header="a.example"))
    values = VALUE_RE.findall(" ".join(targets))
    assert len(set(values)) == len(values)
    return result, [VALUE_RE.sub("U", target) for target in targets]


def test_request_has_a_cookie_and_forbids_caching():
    added = set(header_lines(BYPASSING)) - set(
        header_lines(replace(BYPASSING, bypasses_caches=None))
    )
    assert added == {"Cookie: dnslb=1", "Cache-Control: no-cache, no-store"}


def test_configured_headers_are_kept():
    headers = (
        ("cache-control", SourcedValue("", "max-age=5")),
        ("cookie", SourcedValue("", "a=b")),
    )
    lines = header_lines(replace(BYPASSING, http=HttpOptions(headers=headers)))
    assert [line for line in lines if line.lower().startswith(("cache", "cookie"))] == [
        "cache-control: max-age=5",
        "cookie: a=b; dnslb=1",
    ]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ("", True),
        ('path = "/"', False),
        ('path = "/?dnslb-unique"', False),
        ('method = "HEAD"', False),
    ],
)
def test_only_a_check_without_a_configured_path_may_bypass_caches(tmp_path, settings, expected):
    toml = f'[lb."a.example"]\nendpoints = ["192.0.2.1", "http://192.0.2.2/"]\n{settings}'
    [lb] = ConfigLoader(tmp_path).load(toml).loadbalancers
    hosts = {e.monitor.host for e in lb.endpoints if may_bypass_caches(e.monitor)}
    assert hosts == ({"192.0.2.1"} if expected else set())


@pytest.mark.parametrize(
    ("locations", "targets"),
    [
        ({}, ["/?U"]),
        ({"/?U": "/en/"}, ["/?U", "/en/?U"]),
        ({"/?U": "/en/?U"}, ["/?U", "/en/?U"]),
        ({"/?U": "/en/?U?U"}, ["/?U", "/en/?U"]),
        ({"/?U": "/?U&lang=en"}, ["/?U", "/?lang=en&U"]),
        ({"/?U": "/"}, ["/?U", "/"]),
        ({"/?U": "http://a.example/"}, ["/?U", "/"]),
        ({"/?U": "/", "/": "/en/", "/en/?U": "/en/"}, ["/?U", "/", "/en/?U", "/en/"]),
    ],
)
async def test_each_redirect_gets_a_new_value_unless_it_strips_that(locations, targets):
    result, sent_targets = await follow(locations)
    assert result.healthy
    assert sent_targets == targets


@pytest.mark.parametrize(
    ("locations", "count"),
    [({"/?U": "/?U"}, 1), ({"/?U": "/", "/": "/"}, 2), ({"/?U": "/a", "/a?U": "/"}, 2)],
)
async def test_changing_value_does_not_hide_a_loop(locations, count):
    result, targets = await follow(locations)
    assert (result, len(targets)) == (http.REDIRECT_LOOP_RESULT, count)
