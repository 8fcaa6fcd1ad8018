"""``dnslb check`` warns if a URL check reaches another website than the published name does."""

import itertools
import re

import pytest

from dnslb.cli.check import default_site
from dnslb.cli.check.endpoints import check_endpoints_once
from tests.config.loading import ConfigLoader
from tests.sources.prober.endpoints import run_endpoint

WWW = "www.example.org"


@pytest.mark.parametrize(
    ("unnamed_responses", "named_response", "outcome"),
    [
        (["200 "], "200 ok", "a different response"),
        (["200 ok"], "502 ", "HTTP 502"),
        (
            ["200 <title>A</title>x", "200 <title>A</title>y"],
            "200 <title>B",
            "a different response",
        ),
        (["200 ok"], "200 ok", None),
        (["200 ok"], "404 ", None),
        (["200 HOST up for 9 s"], "200 HOST up for 10 s", None),
        (["200 backend a", "200 backend b"], "200 backend c", None),
        (["200 ok", "200 ok", "200 ok", "503 "], "503 ", None),
    ],
)
async def test_only_a_stable_difference_gets_a_warning(
    tmp_path, monkeypatch, unnamed_responses, named_response, outcome
):
    unnamed_cycle = itertools.cycle(unnamed_responses)
    hosts = []

    async def serve(stream):
        host = re.search(r"Host: (\S+)", (await stream.receive_some()).decode())[1]
        hosts.append(host)
        response = named_response if host == WWW else next(unnamed_cycle)
        status, body = response.replace("HOST", host).split(" ", 1)
        head = f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n"
        await stream.send_all((head + body).encode())

    async with run_endpoint(serve) as port:
        monkeypatch.setattr(default_site, "HTTP_PORTS", {"http": port})
        toml = f'[lb."{WWW}"]\nendpoints = ["http://127.0.0.1:{port}/health"]\ntimeout = 10'
        summary = await check_endpoints_once(ConfigLoader(tmp_path).load(toml).loadbalancers)
    assert (summary.n_up, summary.failures, hosts.count(WWW)) == (1, (), 1)
    if outcome is None:
        assert summary.notices == ()
    else:
        [warning] = summary.notices
        assert f"{WWW} gets {outcome}" in warning.sentence
        assert f'set host-header = "{WWW}"' in warning.sentence


@pytest.mark.parametrize(
    ("endpoints", "keys", "is_repeated"),
    [
        ('"http://127.0.0.1/"', "", True),
        ('"https://[::1]/"', 'method = "HEAD"', True),
        ('"http://127.0.0.1:8080/"', "", False),
        ('"tcp://127.0.0.1:80"', "", False),
        ('"127.0.0.1", "http://127.0.0.1/ping"', "", False),
        ('"http://127.0.0.1/"', 'method = "POST"', False),
        ('"http://127.0.0.1/"', 'host-header = "a.example.org"', False),
        ('"http://127.0.0.1/"', 'headers = { X-Probe = "1" }', False),
        ('"http://127.0.0.1/"', 'token = "s3cret"', False),
        ('"http://127.0.0.1/"', 'body = "ok"', False),
    ],
)
def test_only_a_plain_request_on_the_default_port_is_repeated(
    tmp_path, endpoints, keys, is_repeated
):
    config = ConfigLoader(tmp_path).load(f'[lb."{WWW}"]\nendpoints = [{endpoints}]\n{keys}')
    assert bool(default_site.names_by_unnamed_check(config.loadbalancers)) == is_repeated
