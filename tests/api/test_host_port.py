"""Splitting ``host:port``."""

import pytest

from dnslb.api.host_port import split_host_port


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("fra-1:3648", "fra-1", "3648"),
        ("fra-1", "fra-1", None),
        ("fra-1:", "fra-1", ""),
        (":3648", "", "3648"),
        ("[2001:db8::1]:53", "2001:db8::1", "53"),
        ("[2001:db8::1]", "2001:db8::1", None),
        ("2001:db8::1:53", "2001:db8::1:53", None),
        ("[2001:db8::1:53", "[2001:db8::1:53", None),
    ],
)
def test_port_is_split_off_unless_it_may_be_part_of_an_address(
    text: str, host: str, port: str | None
) -> None:
    assert split_host_port(text) == (host, port)
