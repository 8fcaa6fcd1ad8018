"""`/etc/resolv.conf` and `/etc/hosts` are parsed as the C library parses them."""

from pathlib import Path

import pytest

from dnslb.net.dns.resolv_conf import ResolvConf, parse_resolv_conf, read_hosts, read_resolv_conf

POD_RESOLV_CONF = """search shop.svc.cluster.local svc.cluster.local cluster.local
nameserver 10.96.0.10
options ndots:5
"""
FULL_RESOLV_CONF = """; a comment
# another one
nameserver 192.0.2.53 # which is no comment, and hurts nobody
nameserver\tfe80::1%eth0
nameserver resolver.example
 nameserver 192.0.2.54
nameserver
domain first.example
search .lan. .
options rotate timeout:3 attempts:9 ndots:99 timeout: edns0
options use-vc unknown:7
"""


@pytest.mark.parametrize(
    ("text", "conf"),
    [
        ("", ResolvConf(("127.0.0.1",), ("example.org",))),
        ("# nothing\nsearch a.example\nsearch b.example", ResolvConf(search_list=("b.example",))),
        (
            POD_RESOLV_CONF,
            ResolvConf(
                ("10.96.0.10",),
                ("shop.svc.cluster.local", "svc.cluster.local", "cluster.local"),
                ndots=5,
            ),
        ),
        (
            FULL_RESOLV_CONF,
            ResolvConf(
                ("192.0.2.53", "fe80::1%eth0"), ("lan", ""), 15, 3.0, 5, rotate=True, uses_tcp=True
            ),
        ),
    ],
)
def test_resolv_conf_directives_are_parsed(text: str, conf: ResolvConf) -> None:
    assert parse_resolv_conf(text, "host.example.org") == conf


def test_missing_resolv_conf_defaults_to_localhost(tmp_path: Path) -> None:
    assert read_resolv_conf(str(tmp_path / "none")).servers == ("127.0.0.1",)


@pytest.mark.parametrize(
    ("name", "ndots", "expected_names"),
    [
        ("web", 1, ("web.a.example", "web")),
        ("web.shop", 1, ("web.shop", "web.shop.a.example")),
        ("web.shop", 2, ("web.shop.a.example", "web.shop")),
        ("web.shop.", 5, ("web.shop",)),
        ("x." * 124 + "org", 1, ("x." * 124 + "org",)),
    ],
)
def test_candidate_names_follow_search_list_and_ndots(
    name: str, ndots: int, expected_names: tuple[str, ...]
) -> None:
    assert (
        ResolvConf(search_list=("a.example", ""), ndots=ndots).candidate_names(name)
        == expected_names
    )


def test_hosts_file_lookup_ignores_case_comments_and_invalid_lines(tmp_path: Path) -> None:
    path = tmp_path / "hosts"
    path.write_text(
        "127.0.0.1 localhost\n192.0.2.1\tweb.example Web # db\n2001:DB8::1 web\nweb 192.0.2.2\n\n#"
    )
    assert read_hosts("WEB", str(path)) == ("192.0.2.1", "2001:db8::1")
    assert not read_hosts("db", str(path))
    assert not read_hosts("web", str(tmp_path / "none"))
