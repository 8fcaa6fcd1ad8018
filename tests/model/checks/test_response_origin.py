"""Which responses count as coming from a cache, a file or the proxy itself."""

import pytest
from hypothesis import given, strategies as st

from dnslb.model.checks.response_origin import is_stale, origin_of, passed_through_cache

LAST_MODIFIED = "Tue, 14 Nov 2023 22:13:20 GMT"  # 1,700,000,000


@pytest.mark.parametrize(
    ("headers", "is_cached", "is_expired"),
    [
        ({"age": "12"}, True, False),
        ({"age": "0", "x-varnish": "5 3"}, True, False),
        ({"age": "0", "x-varnish": "5"}, False, False),
        ({"x-cached": "HIT"}, True, False),
        ({"x-cache": "TCP_HIT from edge"}, True, False),
        ({"x-cache-status": "EXPIRED"}, True, False),
        ({"x-cache-status": "UPDATING"}, True, False),
        ({"x-cache-status": "STALE"}, True, True),
        ({"x-cache-status": "MISS"}, False, False),
        ({"cache-status": "edge; hit; ttl=30"}, True, False),
        ({"cache-status": "edge; hit; ttl=-30"}, True, True),
    ],
)
def test_cache_is_recognized_by_its_headers(
    headers: dict[str, str], is_cached: bool, is_expired: bool
) -> None:
    assert origin_of(200, headers, b"") == ("cache" if is_cached else None)
    assert is_stale(headers) == is_expired
    assert passed_through_cache(headers)


@pytest.mark.parametrize(
    "headers",
    [
        {"cache-control": "max-age=60, stale-if-error=600"},
        {"x-drupal-cache": "HIT"},
        {"x-nextjs-cache": "STALE"},
        {"server": "nginx"},
    ],
)
def test_application_headers_are_no_sign_of_a_cache(headers: dict[str, str]) -> None:
    assert origin_of(200, headers, b"") is None
    assert not is_stale(headers)
    assert not passed_through_cache(headers)


@pytest.mark.parametrize(
    ("etag", "expected_origin"),
    [
        pytest.param('"6553f100-267"', "file", id="nginx"),
        pytest.param('W/"6553f100-267"', "file", id="nginx-gzip"),
        pytest.param('"267-60a24181e4123-gzip"', "file", id="apache"),
        pytest.param('"s44we8h3"', "file", id="caddy"),
        pytest.param('W/"267-18bcfe56800"', None, id="express"),
        pytest.param('"6553f101-267"', None, id="other-time"),
        pytest.param('"0cc175b9c0f1b6a831c399e269772661"', None, id="digest"),
    ],
)
def test_file_is_recognized_by_an_etag_that_encodes_its_time(
    etag: str, expected_origin: str | None
) -> None:
    assert origin_of(200, {"etag": etag, "last-modified": LAST_MODIFIED}, b"") == expected_origin


def test_empty_default_response_of_caddy_comes_from_the_proxy() -> None:
    caddy_headers = {"server": "Caddy", "content-length": "0"}
    assert origin_of(200, caddy_headers, b"") == "proxy"
    assert origin_of(200, {**caddy_headers, "content-type": "text/plain"}, b"") is None


def test_error_page_of_an_application_has_no_known_origin() -> None:
    assert origin_of(404, {"server": "nginx"}, b"<h1>Not Found</h1>") is None


@pytest.mark.slow
@given(
    st.dictionaries(
        st.sampled_from(["age", "etag", "last-modified", "x-cache", "x-varnish"]),
        st.text()
        | st.sampled_from([LAST_MODIFIED, '"-"', '"--gzip"', "1 Jan 99999999999 0:0 +9999"]),
    )
)
def test_malformed_headers_are_tolerated(headers: dict[str, str]) -> None:
    assert origin_of(200, headers, b"") in ("cache", None)


@pytest.mark.parametrize(
    ("location", "origin"), [("https://login.example.net/?next=www", "redirect"), ("/login", None)]
)
def test_redirect_to_another_origin_is_a_sign_whatever_its_body(location, origin):
    assert origin_of(302, {"location": location}, b"") == origin
