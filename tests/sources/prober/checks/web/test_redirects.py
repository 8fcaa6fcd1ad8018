"""An http check follows a redirect only to the same site, on the endpoint's own address."""

import contextlib
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import HttpOptions, Method
from dnslb.model.checks.monitor import Monitor
from dnslb.net.tls import TlsFiles
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.request_target import RequestTarget, first_target
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult
from tests.reasons import health_and_message
from tests.sources.prober import endpoints, http_check_paths

TRUSTED_CA = trustme.CA()
PUBLISHED_NAMES = ("www.example.org", "*.apps.example.org", "xn--strae-oqa.example", "192.0.2.1")


class RedirectingSite:
    """A server that responds to each path with a status, or with a redirect."""

    def __init__(
        self, responses_by_path: Mapping[str, int | str], redirect_status: int = 301
    ) -> None:
        self.responses_by_path = responses_by_path
        self.redirect_status = redirect_status
        self.port = 0
        self.requests: list[tuple[str, str]] = []
        self.methods: list[str] = []

    async def serve(self, stream: trio.abc.Stream) -> None:
        request = b""
        while not request.endswith(b"\r\n\r\n"):
            request += bytes(await stream.receive_some(4096))
        request_line, host, *_ = request.decode("latin-1").split("\r\n")
        method, path, _ = request_line.split()
        self.methods.append(method)
        self.requests.append((path, host.removeprefix("Host: ")))
        response = self.responses_by_path.get(path, 404)
        if isinstance(response, int):
            await stream.send_all(b"HTTP/1.1 %d x\r\n\r\n" % response)
        else:
            location = response.replace("PORT", str(self.port)).encode("utf-8", "surrogateescape")
            head_template = b"HTTP/1.1 %d x\r\nX : y\r\nlocation :%b\r\n\r\n"
            await stream.send_all(head_template % (self.redirect_status, location))


@contextlib.asynccontextmanager
async def open_site(
    responses_by_path: Mapping[str, int | str], *cert_names: str, redirect_status: int = 301
) -> AsyncIterator[RedirectingSite]:
    site = RedirectingSite(responses_by_path, redirect_status)
    ssl_context = None
    if cert_names:
        ssl_context = endpoints.make_server_tls_context(TRUSTED_CA.issue_cert(*cert_names))
    async with endpoints.run_endpoint(site.serve, ssl_context) as site.port:
        yield site


@pytest.fixture(scope="module")
def trust_store(tmp_path_factory: pytest.TempPathFactory) -> TrustStore:
    path = tmp_path_factory.mktemp("trust") / "ca.pem"
    TRUSTED_CA.cert_pem.write_to_path(path)
    return TrustStore(TlsFiles(ca=path))


async def run_check(
    site: RedirectingSite, trust_store: TrustStore | None = None, **options: object
) -> CheckResult:
    monitor = Monitor("http", "127.0.0.1", site.port, **options)  # type: ignore[arg-type]
    earlier_requests, site.requests = site.requests, []
    result = await http.check(monitor, trust_store, PUBLISHED_NAMES)
    requests, site.requests = site.requests, []
    assert (
        await http_check_paths.check_without_task(monitor, trust_store, PUBLISHED_NAMES) == result
    )
    assert site.requests == requests
    site.requests = earlier_requests + requests
    return result


@pytest.mark.slow
@pytest.mark.parametrize("redirect_status", [301, 302, 303, 307, 308])
async def test_redirect_target_determines_result(redirect_status: int) -> None:
    async with open_site(
        {"/healthz": "/ready", "/ready": 204}, redirect_status=redirect_status
    ) as site:
        assert (await run_check(site)).healthy
        site.responses_by_path = {"/healthz": "/ready?token=1", "/ready?token=1": 503}
        assert health_and_message(await run_check(site)) == (
            False,
            f"redirected to http://127.0.0.1:{site.port}/ready: HTTP 503",
        )


@pytest.mark.parametrize(
    ("method", "redirect_status", "next_method"),
    [
        ("POST", 301, "GET"),
        ("POST", 302, "GET"),
        ("POST", 303, "GET"),
        ("POST", 307, "POST"),
        ("POST", 308, "POST"),
        ("OPTIONS", 302, "OPTIONS"),
        ("OPTIONS", 303, "GET"),
        ("HEAD", 303, "HEAD"),
    ],
)
async def test_method_after_redirect_follows_rfc_9110(
    method: Method, redirect_status: int, next_method: str
) -> None:
    """RFC 9110, 15.4."""
    async with open_site(
        {"/healthz": "/ready", "/ready": 204}, redirect_status=redirect_status
    ) as site:
        assert (await run_check(site, http=HttpOptions(method=method))).healthy
        assert site.methods == [method, next_method] * 2


@pytest.mark.parametrize("status", [300, 304, 305])
async def test_other_codes_are_no_redirects(status: int) -> None:
    async with open_site({"/healthz": "/ready", "/ready": 204}, redirect_status=status) as site:
        assert (await run_check(site)).message == f"HTTP {status}"


async def test_redirect_with_expected_status_is_not_followed() -> None:
    async with open_site({"/healthz": "/ready", "/ready": 503}) as site:
        assert (await run_check(site, expect=(200, 399))).healthy
        assert len(site.requests) == 1
        assert (await run_check(site, expect=(503, 503))).healthy


@pytest.mark.slow
@pytest.mark.parametrize(
    ("location", "expected_path"),
    [
        ("ready/", "/a/ready/"),
        ("../ready", "/ready"),
        ("?deep", "/a/healthz?deep"),
        ("/ready#part", "/ready"),
        ("/r é%20", "/r%20%C3%A9%20"),
        ("/r\udce9", "/r%E9"),
        ("\r\n /ready", "/ready"),
        ("\r\n\t/ready\r\n  \r\nX: y", "/ready"),
        ("//127.0.0.1:PORT", "/"),
        ("HTTP://user:secret@127.0.0.1:PORT/ready?x=1", "/ready?x=1"),
    ],
)
async def test_relative_and_absolute_locations_are_followed(
    location: str, expected_path: str
) -> None:
    async with open_site({"/a/healthz": location, expected_path: 200}) as site:
        assert health_and_message(await run_check(site, path="/a/healthz")) == (True, "success")
        assert site.requests[1] == (expected_path, f"127.0.0.1:{site.port}")


async def test_redirect_to_another_port_of_same_address_is_followed() -> None:
    async with open_site({"/ready": 200}) as other_site:
        location = f"http://127.0.0.1:{other_site.port}/ready"
        async with open_site({"/healthz": location}) as site:
            assert (await run_check(site)).healthy
    assert len(other_site.requests) == 2  # by both ways to check


@pytest.mark.parametrize("host", ["www.example.org", "WWW.Example.Org.", "a.apps.example.org"])
async def test_redirect_to_published_name_is_requested_from_same_endpoint(host: str) -> None:
    """The name is never resolved: the port is that of a listener on loopback."""
    async with open_site({"/healthz": f"http://{host}:PORT/ready", "/ready": 200}) as site:
        assert (await run_check(site)).healthy
        expected_host = host.lower().rstrip(".")
        assert site.requests[1] == ("/ready", f"{expected_host}:{site.port}")


async def test_trailing_slash_redirect_is_followed_behind_port_forwarding() -> None:
    """The server knows itself as www.example.net at port 80, whichever port is forwarded to it."""
    responses_by_path = {"/ready": "http://www.example.net/ready/", "/ready/": 200}
    async with open_site(responses_by_path) as site:
        assert (await run_check(site, path="/ready", host_header="www.example.net")).healthy
        assert [host for _, host in site.requests] == ["www.example.net"] * 2


@pytest.mark.parametrize(
    ("location", "reported_url"),
    [
        ("https://login.example.com/?back=1", "https://login.example.com"),
        ("http://127.0.0.2:PORT/", "http://127.0.0.2:PORT"),
        ("http://apps.example.org/", "http://apps.example.org"),
        ("ftp://127.0.0.1/", "ftp://127.0.0.1"),
    ],
)
async def test_a_redirect_elsewhere_is_not_followed(location: str, reported_url: str) -> None:
    async with open_site({"/healthz": location}) as site:
        result = await run_check(site)
        reported_url = reported_url.replace("PORT", str(site.port))
    assert not result.healthy
    assert result.message == (
        f"HTTP 301 redirect to {reported_url}, which is not this endpoint; "
        "to accept redirects as healthy, set expect = [200, 399]"
    )


@pytest.mark.parametrize("location", ["http://", "http://[::1/", "http://127.0.0.1:port/", "a:b"])
async def test_unparsable_location_fails_check(location: str) -> None:
    async with open_site({"/healthz": location}) as site:
        result = await run_check(site)
    assert health_and_message(result) == (False, "HTTP 301: invalid Location header")


@pytest.mark.slow
async def test_redirect_limit_matches_go_http_client() -> None:
    """net/http stops when the tenth response is another redirect."""
    responses_by_path: dict[str, int | str] = {f"/{i}": f"/{i + 1}" for i in range(12)}
    async with open_site({**responses_by_path, "/9": 200}) as site:
        assert (await run_check(site, path="/0")).healthy
    async with open_site({**responses_by_path, "/10": 200}) as site:
        assert health_and_message(await run_check(site, path="/0")) == (
            False,
            "stopped after 10 redirects",
        )


@pytest.mark.parametrize("redirect_status", [302, 303])
@pytest.mark.parametrize(
    "locations_by_path",
    [
        {"/healthz": "/healthz"},
        {"/healthz": "http://127.0.0.1:PORT/healthz"},
        {"/healthz": "/a", "/a": "/healthz"},
        {"/healthz": "/a", "/a": "/b", "/b": "/a"},
    ],
)
async def test_redirect_loop_fails_without_repeating_a_request(
    locations_by_path: dict[str, str], redirect_status: int
) -> None:
    async with open_site(locations_by_path, redirect_status=redirect_status) as site:
        assert health_and_message(await run_check(site)) == (False, "redirect loop")
        assert [path for path, _ in site.requests] == list(locations_by_path)


async def test_redirect_to_the_same_url_is_followed_if_it_changes_the_method() -> None:
    async with open_site({"/healthz": "/healthz"}, redirect_status=303) as site:
        await run_check(site, http=HttpOptions(method="POST"))
        assert site.methods == ["POST", "GET"] * 2


@pytest.mark.slow
async def test_redirect_to_https_verifies_certificate_for_target_host(
    trust_store: TrustStore,
) -> None:
    """The certificate has to be for the host that the redirect names, as for any https check."""
    async with open_site({"/": 200}, "www.example.org", "127.0.0.1") as https_site:
        for host in ("127.0.0.1", "www.example.org"):
            async with open_site({"/healthz": f"https://{host}:{https_site.port}/"}) as site:
                assert health_and_message(await run_check(site, trust_store)) == (True, "success")
    async with open_site({"/": 200}, "other.example.org") as https_site:
        location = f"https://127.0.0.1:{https_site.port}/"
        async with open_site({"/healthz": location}) as site:
            assert health_and_message(await run_check(site, trust_store)) == (
                False,
                (
                    f"redirected to {location}: the certificate was rejected: "
                    "it is not valid for the server's IP address"
                ),
            )


async def test_redirect_to_https_without_ca_certificates_yields_unknown(
    tmp_path: Path,
) -> None:
    empty_trust = TrustStore(TlsFiles(ca=tmp_path / "missing.pem"))
    async with open_site({"/healthz": "https://127.0.0.1:PORT/"}) as site:
        result = await run_check(site, empty_trust)
    assert result.healthy is None
    assert result.message.startswith("not checked: ")


async def test_redirect_to_closed_port_fails_check() -> None:
    with endpoints.refusing_port() as port:
        async with open_site({"/healthz": f"http://127.0.0.1:{port}/"}) as site:
            assert health_and_message(await run_check(site)) == (
                False,
                f"redirected to http://127.0.0.1:{port}/: connection refused",
            )


def test_monitor_list_records_published_names_and_addresses() -> None:
    web_monitor, mail_monitor = Monitor("http", "10.0.0.1", 80), Monitor("tcp", "10.0.0.1", 25)
    monitors = MonitorList.of(
        [
            LoadBalancer(
                "a.example",
                (EndpointSpec(web_monitor, "192.0.2.1"), EndpointSpec(mail_monitor, "10.0.0.1")),
            ),
            LoadBalancer(
                "b.example",
                (EndpointSpec(web_monitor, "192.0.2.1"), EndpointSpec(web_monitor, "10.0.0.1")),
            ),
        ]
    )
    assert monitors.monitors == (web_monitor, mail_monitor)
    assert monitors.names_of(0) == ("a.example", "192.0.2.1", "b.example")
    assert monitors.names_of(1) == ()
    assert MonitorList((web_monitor,)).names_of(0) == ()
    merged_monitors = MonitorList.union(
        [MonitorList((mail_monitor,)), monitors, MonitorList((web_monitor,), (), (("c",),))]
    )
    assert merged_monitors.monitors == (mail_monitor, web_monitor)
    assert merged_monitors.names_of(1) == ("a.example", "192.0.2.1", "b.example", "c")


@pytest.mark.parametrize("is_confined", [False, True])
async def test_confined_credentials_reach_no_other_port(is_confined: bool) -> None:
    options = HttpOptions(method="OPTIONS", confines_credentials=is_confined)
    async with open_site({"/admin": 204}) as other_service:
        location = f"http://127.0.0.1:{other_service.port}/admin"
        async with open_site({"/healthz": "/own", "/own": location}) as site:
            result = await run_check(site, http=options)
    assert result.healthy is (None if is_confined else True)
    assert bool(other_service.requests) != is_confined
    assert (f"port {other_service.port}" in result.reason.detail) == is_confined


@pytest.mark.parametrize(("scheme", "port"), [("http", 80), ("https", 443)])
def test_confined_credentials_follow_a_redirect_to_a_default_port(scheme: str, port: int) -> None:
    monitor = Monitor("http", "192.0.2.1", 8080, http=HttpOptions(confines_credentials=True))
    response = CheckResponse(301, False, f"{scheme}://192.0.2.1/".encode())
    target = http.evaluate_response(monitor, first_target(monitor), response, ())
    assert isinstance(target, RequestTarget)
    assert target.port == port


async def test_redirect_to_the_same_host_keeps_the_server_name(trust_store: TrustStore) -> None:
    responses = {"/healthz": "https://shop.example.org/health/", "/health/": 200}
    options = HttpOptions(server_name="backend.example.org")
    async with open_site(responses, "backend.example.org") as site:
        monitor = Monitor(
            "https", "127.0.0.1", site.port, host_header="shop.example.org", http=options
        )
        assert health_and_message(await http.check(monitor, trust_store)) == (True, "success")
    assert site.requests == [("/healthz", "shop.example.org"), ("/health/", "shop.example.org")]
