"""Loading a file warns about a standby that a second check publishes beside the primary."""

import pytest

SERVERS = '[servers.web]\nweb1 = ["192.0.2.1", "2001:db8::1"]\nweb2 = ["192.0.2.2", "2001:db8::2"]'
PAIR = '"web1", { address = "web2", priority = 1 }'


def standby_warnings(loader, endpoints):
    warnings = loader.warnings(f'{SERVERS}\n[lb]\n"www.example.org" = [{endpoints}]')
    return [warning for warning in warnings if "is not a standby" in warning]


@pytest.mark.parametrize(
    ("endpoints", "text"),
    [
        (
            f'{PAIR}, "tcp://{{web}}:443"',
            "web2 is not a standby for web1, because its endpoint tcp://192.0.2.2:443 has",
        ),
        (
            '"web", "smtp://{web1}", { monitor = "smtp://{web2}", priority = 2 }',
            "its endpoint 192.0.2.2 has priority 0",
        ),
        (
            '"192.0.2.7", { address = "192.0.2.8", priority = 1 }, "ssh://192.0.2.8"',
            "192.0.2.8 is not a standby for 192.0.2.7",
        ),
    ],
)
def test_second_check_without_priority_gets_one_warning(loader, endpoints, text):
    [warning] = standby_warnings(loader, endpoints)
    assert text in warning


@pytest.mark.parametrize(
    "endpoints",
    [
        PAIR,
        f'{PAIR}, "tcp://{{web1}}:443", {{ monitor = "tcp://{{web2}}:443", priority = 1 }}',
        f'{PAIR}, {{ monitor = "tcp://{{web}}:443", priority = 9 }}',
        '"http://{web}:8008/replica", { monitor = "http://{web}:8008/primary", priority = 1 }',
        '"web1.ipv4", { address = "web.ipv6", priority = 1 }, "web2.ipv4"',
    ],
)
def test_effective_standby_or_last_resort_gets_no_warning(loader, endpoints):
    assert standby_warnings(loader, endpoints) == []


def test_each_affected_name_gets_its_warning(loader):
    lines = "".join(f'"{label}.example.org" = [{PAIR}, "tcp://{{web}}:443"]\n' for label in "abc")
    warnings = loader.warnings(f"{SERVERS}\n[lb]\n{lines}")
    assert len([warning for warning in warnings if "is not a standby" in warning]) == 3


@pytest.mark.parametrize(("count", "rest"), [(11, "1 more warning"), (300, "290 more warnings")])
def test_names_after_the_tenth_are_only_counted(loader, count, rest):
    lines = "".join(f'"n{n}.example.org" = [{PAIR}, "tcp://{{web}}:443"]\n' for n in range(count))
    warnings = loader.warnings(f"{SERVERS}\n[lb]\n{lines}")
    assert sum("is not a standby" in warning for warning in warnings) == 10
    assert warnings[-1] == f"{rest} about ineffective standbys; fix those above to see the rest"
