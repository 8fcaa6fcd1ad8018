"""A standby's second check inherits its priority, or else gets a warning."""

import pytest

SERVERS = '[servers.web]\nweb1 = ["192.0.2.1", "2001:db8::1"]\nweb2 = ["192.0.2.2", "2001:db8::2"]'
PAIR = '"web1", { address = "web2", priority = 1 }'
CONTRADICTION = f'{PAIR}, {{ monitor = "tcp://{{web}}:443", priority = 0 }}'


def standby_warnings(loader, endpoints):
    warnings = loader.warnings(f'{SERVERS}\n[lb]\n"www.example.org" = [{endpoints}]')
    return [warning for warning in warnings if "is not a standby" in warning]


def priorities_by_address(loader, endpoints):
    [lb] = loader.load(f'{SERVERS}\n[lb]\n"www.example.org" = [{endpoints}]').loadbalancers
    checks = (*lb.endpoints, *lb.auto_checks.servers, *lb.auto_checks.detection_only)
    return {a: {e.priority for e in checks if e.address == a} for a in lb.addresses}


@pytest.mark.parametrize(
    ("endpoints", "priority"),
    [
        (f'{PAIR}, "tcp://{{web}}:443"', 1),
        ('"web", "smtp://{web1}", { monitor = "smtp://{web2}", priority = 2 }', 2),
    ],
)
def test_second_check_inherits_the_priority_of_its_standby(loader, endpoints, priority):
    assert priorities_by_address(loader, endpoints) == {
        "192.0.2.1": {0},
        "2001:db8::1": {0},
        "192.0.2.2": {priority},
        "2001:db8::2": {priority},
    }
    assert standby_warnings(loader, endpoints) == []


def test_address_without_a_server_name_inherits_its_own_priority(loader):
    endpoints = '"192.0.2.7", { address = "192.0.2.8", priority = 1 }, "ssh://192.0.2.8"'
    assert priorities_by_address(loader, endpoints) == {"192.0.2.7": {0}, "192.0.2.8": {1}}


@pytest.mark.parametrize(
    "endpoints",
    [
        CONTRADICTION,
        (
            '"http://{web}/replica", { monitor = "http://{web1}/primary", priority = 1 }, '
            '{ monitor = "http://{web2}/primary", priority = 2 }'
        ),
    ],
    ids=["explicit priority", "ordered last resorts"],
)
def test_ambiguous_priorities_stay_and_get_a_warning(loader, endpoints):
    assert 0 in priorities_by_address(loader, endpoints)["192.0.2.2"]
    [warning] = standby_warnings(loader, endpoints)
    assert "web2 is not a standby for web1, because its endpoint " in warning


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
    lines = "".join(f'"{label}.example.org" = [{CONTRADICTION}]\n' for label in "abc")
    warnings = loader.warnings(f"{SERVERS}\n[lb]\n{lines}")
    assert len([warning for warning in warnings if "is not a standby" in warning]) == 3


@pytest.mark.slow
@pytest.mark.parametrize(("count", "rest"), [(11, "1 more warning"), (300, "290 more warnings")])
def test_names_after_the_tenth_are_only_counted(loader, count, rest):
    lines = "".join(f'"n{n}.example.org" = [{CONTRADICTION}]\n' for n in range(count))
    warnings = loader.warnings(f"{SERVERS}\n[lb]\n{lines}")
    assert sum("is not a standby" in warning for warning in warnings) == 10
    assert warnings[-1] == f"{rest} about ineffective standbys; fix those above to see the rest"
