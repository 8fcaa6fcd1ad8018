"""HTTP checks treat cookies, compression and character sets as a browser does."""

import gzip
import zlib
from collections.abc import Iterator

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.body_decoding import decompress, to_utf8
from dnslb.sources.prober.checks.web.codec import SEARCHED_BODY_BYTES_MAX, CheckExchange
from dnslb.sources.prober.checks.web.cookies import COOKIES_MAX, cookie_header, store_cookies
from tests.doubles.nginx import free_ports, running_nginx
from tests.sources.prober.http_check_paths import check_with_and_without_task

NGINX_CONFIG_TEMPLATE = """
server {
  listen 127.0.0.1:%(port)d default_server; root .;
  location = /login {
    if ($http_cookie ~ "seen=ü; step=2$") { return 200 $http_cookie; }
    if ($cookie_seen) { add_header Set-Cookie "step=2"; return 302 /login; }
    add_header Set-Cookie "seen=ü; Path=/; HttpOnly"; return 302 /login;
  }
  location = /loop { add_header Set-Cookie "seen=1"; return 302 /loop; }
  location = /latin.html { charset iso-8859-1; gzip_static always; }
  location = /shop { return 200; }
}
server {
  listen 127.0.0.1:%(port)d; server_name example.org;
  return 301 http://shop.example.org:%(port)d/shop;
}
"""


@pytest.fixture(scope="module")
def nginx_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    directory, (port,) = tmp_path_factory.mktemp("nginx"), free_ports(1)
    (directory / "latin.html.gz").write_bytes(gzip.compress("Grüße".encode("latin-1") * 20))
    with running_nginx(directory, NGINX_CONFIG_TEMPLATE % {"port": port}):
        yield port


async def test_cookies_are_returned_within_the_redirects_of_a_check(nginx_port: int) -> None:
    assert (
        await check_with_and_without_task(Monitor("http", "127.0.0.1", nginx_port, "/login"))
    ).healthy


async def test_redirect_that_sets_the_same_cookie_again_is_a_loop(nginx_port: int) -> None:
    result = await check_with_and_without_task(Monitor("http", "127.0.0.1", nginx_port, "/loop"))
    assert (result.healthy, result.message) == (False, "redirect loop")


async def test_cookies_are_added_to_a_configured_cookie_header(nginx_port: int) -> None:
    options = HttpOptions(headers=(("cookie", SourcedValue("", "a=1")),), body="a=1; seen=ü")
    assert (
        await check_with_and_without_task(
            Monitor("http", "127.0.0.1", nginx_port, "/login", http=options)
        )
    ).healthy


@pytest.mark.parametrize(("text", "is_healthy"), [("Grüße", True), ("Größe", False)])
async def test_body_is_decompressed_and_decoded(
    nginx_port: int, text: str, is_healthy: bool
) -> None:
    monitor = Monitor("http", "127.0.0.1", nginx_port, "/latin.html", http=HttpOptions(body=text))
    assert (await check_with_and_without_task(monitor)).healthy is is_healthy


@pytest.mark.parametrize(("address", "is_followed"), [("192.0.2.1", True), ("192.0.2.2", False)])
async def test_redirect_is_followed_to_a_name_with_the_same_address(
    nginx_port: int, address: str, is_followed: bool
) -> None:
    apex_monitor = Monitor("http", "127.0.0.1", nginx_port, "/", host_header="example.org")
    shop_monitor = Monitor("tcp", "127.0.0.1", nginx_port)
    monitors = MonitorList.of(
        [
            LoadBalancer("example.org", (EndpointSpec(apex_monitor, "192.0.2.1"),)),
            LoadBalancer("shop.example.org", (EndpointSpec(shop_monitor, address),)),
        ]
    )
    assert (
        await check_with_and_without_task(apex_monitor, published_names=monitors.names_of(0))
    ).healthy is is_followed


@pytest.mark.parametrize(
    ("set_cookie_value", "url", "is_sent"),
    [
        ("a=1", "http://example.org/app/next", True),
        ("a=1", "http://example.org/application", False),
        ("a=1; Path=/", "http://www.example.org/", False),
        ("a=1; Path=/; Domain=.Example.org", "http://www.example.org/", True),
        ("a=1; Path=/; Domain=example.net", "http://example.net/", False),
        ("a=1; Path=/; Secure", "http://example.org/", False),
        ("a=1; Path=/; Secure", "https://example.org/", True),
        ("a=1; Path=/; Max-Age=0", "http://example.org/", False),
        ("a=1; Path=/; Expires=Thu, 01-Jan-1970 00:00:01 GMT", "http://example.org/", False),
        ("a=1; Path=/; Expires=Fri, 31 Dec 9999 00:00:00 GMT", "http://example.org/", True),
        ('a=1; Path=/; Version="1"', "http://example.org/", True),
        ("a=1; Path=/; Domain=", "http://example.org/", True),
        ("a=1; Path=/; Expires=Mon, 10 Mai 2100 10:00:00 GMT", "http://example.org/", True),
        ("a=1\rX: y; Path=/", "http://example.org/", False),
        pytest.param(f"a={'1' * 5000}; Path=/", "http://example.org/", False, id="too-large"),
    ],
)
def test_cookie_is_sent_only_within_its_scope(
    set_cookie_value: str, url: str, is_sent: bool
) -> None:
    scheme, _, host, path = url.split("/", 3)
    cookies = store_cookies((), [set_cookie_value], "example.org", "/app/login?next=/a/b")
    header = cookie_header(cookies, host, f"/{path}", is_https=scheme == "https:")
    assert header == ("a=1" if is_sent else "")


def test_number_of_cookies_is_limited() -> None:
    set_cookie_values = (f"c{i}=1" for i in range(1000))
    assert len(store_cookies((), set_cookie_values, "example.org", "/")) == COOKIES_MAX


@pytest.mark.parametrize(
    ("body", "content_type", "text"),
    [
        ("Grüße".encode(), "text/html", "Grüße"),
        ("Grüße ü".encode()[:-1], "text/html; charset=utf-8", "Grüße"),
        ("café".encode("latin-1"), 'text/plain; Charset="ISO-8859-1"', "café"),
        ("Привет".encode("koi8-r"), "text/html; charset=koi8-r", "Привет"),
        ("\ufeffready".encode("utf-16be"), "text/plain; charset=utf-16", "ready"),
        ("ready".encode("utf-16le"), "text/plain; charset=utf-16", "ready"),
        (b"ready \xff.", "text/plain; charset=punycode", "ready"),
        (b"ready \xff.", "text/plain; charset=iso-8859-12", "ready"),
    ],
)
def test_text_is_found_in_the_charset_of_the_content_type(
    body: bytes, content_type: str, text: str
) -> None:
    assert text.encode() in to_utf8(body, content_type)


def test_charset_is_not_guessed_from_the_body() -> None:
    body = "<meta charset=koi8-r>Привет".encode("koi8-r")
    assert to_utf8(body, "text/html") == body
    assert to_utf8("ü".encode(), "text/html; charset=iso-8859-1").decode() == "Ã¼"


@pytest.mark.parametrize(
    ("body", "encoding"),
    [
        (zlib.compress(b"ready"), "deflate"),
        (zlib.compress(b"ready", wbits=-15), "Deflate"),
        (gzip.compress(b"ready", mtime=0)[:-8], "gzip"),
        (b"ready", "gzip"),
    ],
)
def test_truncated_or_mislabelled_compression_is_tolerated(body: bytes, encoding: str) -> None:
    assert decompress(body, encoding, 100) == b"ready"


def test_decompressed_size_is_limited() -> None:
    monitor = Monitor("http", "127.0.0.1", 80, http=HttpOptions(body="ready"))
    gzip_body = gzip.compress(b"x" * 5_000_000)
    head = b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n" % len(
        gzip_body
    )
    response = CheckExchange("/", "example.org", monitor, False).receive(head + gzip_body)
    assert response is not None
    assert response.body == b"x" * SEARCHED_BODY_BYTES_MAX
