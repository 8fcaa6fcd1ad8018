"""The environment names the proxy for a URL, as curl and Go read it."""

import pytest

from dnslb.errors import ConfigError
from dnslb.net.http.proxy import proxy_for

PROXY_URL = "http://proxy.example.org:3128"
CONTAINER_NO_PROXY = "localhost,127.0.0.1,10.0.0.0/8,fd00::/8,.svc,.cluster.local"


@pytest.fixture(autouse=True)
def clear_proxy_env(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.lower(), raising=False)


@pytest.mark.parametrize(
    ("no_proxy", "host", "is_direct"),
    [
        ("", "a.example.org", False),
        (CONTAINER_NO_PROXY, "a.example.org", False),
        (CONTAINER_NO_PROXY, "10.2.3.4", True),
        (CONTAINER_NO_PROXY, "11.2.3.4", False),
        (CONTAINER_NO_PROXY, "[fd12::1]", True),
        (CONTAINER_NO_PROXY, "[2001:db8::1]", False),
        (CONTAINER_NO_PROXY, "hooks.dns.svc", True),
        ("example.org", "example.org", True),
        ("example.org", "a.example.org", True),
        ("example.org", "anexample.org", False),
        (".example.org", "a.example.org", True),
        (".example.org", "example.org", False),
        ("*.example.org", "a.example.org", True),
        ("a.example.org:443", "a.example.org", True),
        ("a.example.org:8443", "a.example.org", False),
        ("a.example.org:8443", "a.example.org:8443", True),
        ("a.example.org:x", "a.example.org", False),
        ("192.0.2.1:443", "192.0.2.1", True),
        ("[2001:db8::1]:443, b", "[2001:db8::1]", True),
        ("[2001:db8::1]", "[2001:db8::1]", True),
        ("2001:db8::1", "[2001:db8:0::1]", True),
        ("2001:db8::/200 [ :: 1.2.3.4/x .", "[2001:db8::1]", False),
        ("2", "192.0.2.2", False),
        ("EXAMPLE.org.", "a.Example.org", True),
        ("b *", "a.example.org", True),
        ("", "localhost", True),
        ("", "127.0.0.2:8080", True),
        ("", "[::1]", True),
    ],
)
def test_no_proxy_matches_hosts_and_networks(
    monkeypatch: pytest.MonkeyPatch, no_proxy: str, host: str, is_direct: bool
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", PROXY_URL)
    monkeypatch.setenv("no_proxy", no_proxy)
    assert proxy_for(f"https://{host}/hook") == (None if is_direct else PROXY_URL)


@pytest.mark.parametrize(
    ("env_vars", "expected_proxy"),
    [
        ({"HTTP_PROXY": PROXY_URL}, None),
        ({"HTTP_PROXY": PROXY_URL, "ALL_PROXY": "socks5://b"}, "socks5://b"),
        ({"https_proxy": "a:1", "HTTPS_PROXY": PROXY_URL}, "http://a:1"),
        ({"https_proxy": "", "HTTPS_PROXY": PROXY_URL}, None),
        ({"HTTPS_PROXY": " "}, None),
    ],
)
def test_proxy_variable_is_selected_by_url_scheme(
    monkeypatch: pytest.MonkeyPatch, env_vars: dict[str, str], expected_proxy: str | None
) -> None:
    for name, value in env_vars.items():
        monkeypatch.setenv(name, value)
    assert proxy_for("https://a.example.org") == expected_proxy


@pytest.mark.parametrize(
    "proxy_url",
    [
        "http://",
        "socks://a:1",
        "http://kim:s3cret@a:b",
        "http://[::1",
        "//",
        "a b:1",
        "..",
        "a" * 64,
    ],
)
def test_invalid_proxy_error_omits_password(
    monkeypatch: pytest.MonkeyPatch, proxy_url: str
) -> None:
    monkeypatch.setenv("ALL_PROXY", proxy_url)
    with pytest.raises(ConfigError, match="ALL_PROXY: expected a URL") as exc_info:
        proxy_for("https://a.example.org")
    assert "s3cret" not in str(exc_info.value)
