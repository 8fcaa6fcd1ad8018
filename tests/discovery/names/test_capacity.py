"""The capacity estimates are upper bounds of the real encodings, and leave room for real use."""

import ipaddress
import random
import string
from dataclasses import replace

import pytest

from dnslb.agent.upstream import RESPONSE_BYTES_MAX
from dnslb.discovery.names import capacity as capacity_module
from dnslb.discovery.names.capacity import (
    ETCD_ENDPOINTS_MAX,
    MONITOR_LIST_BYTES_MAX,
    NameCapacityTracker,
)
from dnslb.election.kubernetes import configmap_codec
from dnslb.election.raft.consensus.messages import PEER_PAYLOAD_BYTES_MAX
from dnslb.election.raft.network import peer_messages
from dnslb.election.state_codec import SavedState
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.limits import ENDPOINTS_MAX
from dnslb.model.balancers.loadbalancer import Policy, rtype_of
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import GuardState, OwnedRRset, WithdrawalWindow
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import ReleasedRRset
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.etcd import codec as etcd_codec
from dnslb.sources.receiver import codec
from tests.decide.controller_sim import make_balancer, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FILE,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

NAME_TABLE = make_name_table(check="https:443/healthz")
SETTINGS = settings(name_tables=(NAME_TABLE,))
WEB_NAME = f"web.{DOMAIN}"
ALPHANUMERICS = string.ascii_lowercase + string.digits
PATH_CHARACTERS = string.ascii_letters + string.digits + "-._~!$&'()*+,;=:@/"


def text(rng, length, characters=ALPHANUMERICS):
    return "".join(rng.choices(characters, k=length))


def sequential_addresses(count, offset=0):
    return [str(ipaddress.IPv4Address("10.0.0.0") + offset + i) for i in range(count)]


def make_typical_declared_name(rng):
    team = text(rng, 10)
    return f"{text(rng, 16)}.{DOMAIN}", tuple(
        make_declaration(source, address, namespace=team, name=text(rng, 20), path="/ready")
        for source, address in ((FRA_SOURCE, "198.51.100.10"), (AMS_SOURCE, "203.0.113.10"))
    )


def make_incompressible_declared_name(rng, address_count=3, shares_addresses=False):
    name = ".".join([text(rng, 60), text(rng, 60), text(rng, 60), DOMAIN])
    hosts = [
        str(ipaddress.IPv6Address((0x2001 << 112) + rng.getrandbits(112)))
        for _ in range(address_count)
    ]
    hosts = sequential_addresses(address_count) if shares_addresses else hosts
    path = "/" + text(rng, 900, PATH_CHARACTERS)
    first_declaration = make_declaration(
        FRA_SOURCE, *hosts, namespace=text(rng, 63), name=text(rng, 200), path=path
    )
    return name, (
        first_declaration,
        first_declaration._replace(label=text(rng, 50), path="", targets=(Target("10.9.9.9"),)),
    )


def make_short_declared_name(rng):
    hosts = rng.sample(sequential_addresses(300), 20)
    return f"{text(rng, 5)}.{DOMAIN}", (make_declaration(FRA_SOURCE, *hosts),)


def fill_to_capacity(make_name, count, capacity):
    rng, declarations_by_name = random.Random(1), {}
    for name, declarations in (make_name(rng) for _ in range(count)):
        assert capacity.reserve(name, (), declarations) == ""
        declarations_by_name[name] = declarations
    return Discovered(declarations=declarations_by_name)


def monitor_list_size(base_settings, discovered):
    return len(codec.WireMonitors(base_settings.with_discovery(discovered, {}).monitors).rich_body)


def compressed_state_size(discovered):
    """Return the compressed size of a state in which every name is in the middle of a failover."""
    rng, owned_rrsets_by_key, withdrawal_ages = random.Random(2), {}, {}
    for lb in SETTINGS.with_discovery(discovered, {}).loadbalancers:
        paths = tuple((a, rng.randbytes(4).hex()) for a in lb.addresses)
        for rtype in {*map(rtype_of, lb.addresses)}:
            values = tuple(sorted(a for a in lb.addresses if rtype_of(a) == rtype))
            withdrawal_times = tuple((a, 1.7e9 + 60 * rng.randrange(20)) for a in values[1:])
            owned_rrsets_by_key[RRsetKey(lb.name, rtype)] = OwnedRRset(
                "example.org",
                30,
                values,
                values[:1],
                withdrawn=withdrawal_times,
                passed_paths=paths,
            )
        withdrawal_ages |= {(lb.name, a): rng.uniform(0, 600) for a in lb.addresses}
    window = WithdrawalWindow(
        1.0, {name: 2 for name, _ in withdrawal_ages}, frozenset(withdrawal_ages)
    )
    guard = GuardState(window, withdrawal_ages=withdrawal_ages)
    state = State(owned=owned_rrsets_by_key, guard=guard, declarations=discovered.declarations)
    saved_state = configmap_codec._with_rounded_ages(SavedState(state))
    return len(configmap_codec._compress(saved_state))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make_name", "count"),
    [
        (make_typical_declared_name, 1000),
        (make_incompressible_declared_name, 100),
        (lambda rng: make_incompressible_declared_name(rng, 30, shares_addresses=True), 20),
        (make_short_declared_name, 100),
    ],
)
def test_names_fit_and_the_estimates_are_upper_bounds(make_name, count):
    capacity = NameCapacityTracker(SETTINGS, Discovered(), {})
    discovered = fill_to_capacity(make_name, count, capacity)
    assert monitor_list_size(SETTINGS, discovered) <= capacity.list_bytes
    assert compressed_state_size(discovered) <= capacity.state_bytes
    new_capacity = NameCapacityTracker(SETTINGS, discovered, {})
    assert new_capacity.reserve(WEB_NAME, (), ()) == ""
    assert (new_capacity.list_bytes, new_capacity.state_bytes) == (
        capacity.list_bytes,
        capacity.state_bytes,
    )


@pytest.mark.parametrize("policy", [Policy(), Policy(record="CNAME")])
def test_list_estimate_covers_the_options_of_the_table_and_configured_names(policy):
    secret = SourcedValue("", '"' * 500)
    http_options = HttpOptions(
        "POST", (("X-Key", secret),), "\n" * 900, SourcedValue("", "CA\n" * 9000)
    )
    source, *_ = NAME_TABLE.templates[0].sources
    patterns = tuple(
        replace(pattern, monitor=replace(pattern.monitor, http=http_options))
        for pattern in source.patterns
    )
    template = replace(
        NAME_TABLE.templates[0], policy=policy, sources=(replace(source, patterns=patterns),)
    )
    other_lb = make_balancer(
        "www.example.org", *(f"https://{a}:443/{'x' * 500}" for a in sequential_addresses(50))
    )
    base_settings = settings(other_lb, name_tables=(replace(NAME_TABLE, templates=(template,)),))
    host_declaration = make_declaration(FRA_SOURCE)._replace(
        targets=(Target("10.0.0.1", name=f"{'e' * 60}.example.net"),)
    )
    capacity = NameCapacityTracker(base_settings, Discovered())
    discovered = fill_to_capacity(
        lambda rng: (f"{text(rng, 60)}.{DOMAIN}", (host_declaration,)), 15, capacity
    )
    assert monitor_list_size(base_settings, discovered) <= capacity.list_bytes


def test_limit_on_endpoints_bounds_the_other_messages():
    def repeated_size(body, count):
        return (len(body) - 1) * count + 1

    longest_monitor = Monitor("https", "2001:1db8:" + ":".join(["ffff"] * 6), 65535, "/")
    wire_monitors = codec.WireMonitors(MonitorList((longest_monitor,), (0,)))
    fetched_list = codec.parse_monitors(wire_monitors.rich_body, is_rich=True)
    report = codec.encode_statuses(
        fetched_list, bytes([DOWN]), {}, changed_indexes=[0], expiries_by_index={0: 2e9}
    )
    assert repeated_size(report, ENDPOINTS_MAX) < codec.BODY_BYTES_MAX
    ids_message = peer_messages.MonitorIdsMessage(("x" * 64,) * ENDPOINTS_MAX)
    assert len(peer_messages.encode_peer_message(ids_message)) < PEER_PAYLOAD_BYTES_MAX
    wire_monitors = codec.WireMonitors(
        MonitorList((Monitor("tcp", "223.255.255.254", 65535),), (0,))
    )
    fetched_list = codec.parse_monitors(wire_monitors.legacy_body, is_rich=False)
    report = codec.encode_statuses(fetched_list, bytes([UP]), {})
    assert len(fetched_list.monitor_indexes) == 1
    assert repeated_size(report, ETCD_ENDPOINTS_MAX) <= codec.GO_HEALTHD_BODY_BYTES_MAX
    assert (
        repeated_size(wire_monitors.legacy_body, ETCD_ENDPOINTS_MAX)
        < etcd_codec.MONITOR_LIST_BYTES_MAX
    )
    assert MONITOR_LIST_BYTES_MAX == RESPONSE_BYTES_MAX


@pytest.mark.parametrize(("source", "address_limit"), [(FILE, 1000), (FRA_SOURCE, 4000)])
def test_addresses_of_one_name_are_limited(source, address_limit):
    capacity, hosts = (
        NameCapacityTracker(SETTINGS, Discovered()),
        sequential_addresses(address_limit + 1),
    )
    reason = capacity.reserve(WEB_NAME, (), (make_declaration(source, *hosts),))
    assert reason == f"the name would have more than {address_limit} addresses"
    assert capacity.reserve(WEB_NAME, (), (make_declaration(source, *hosts[1:]),)) == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_etcd", "endpoint_limit"), [(False, ENDPOINTS_MAX), (True, ETCD_ENDPOINTS_MAX)]
)
def test_endpoints_are_limited_together_with_all_others(has_etcd, endpoint_limit):
    source = replace(NAME_TABLE.templates[0].sources[0], place="/endpoints.json")
    other_lb = replace(make_balancer("www.example.org", "192.0.2.1"), sources=(source,))
    base_settings = settings(other_lb, name_tables=(NAME_TABLE,), keeps_monitor_list=has_etcd)
    targets = tuple(map(Target, sequential_addresses(endpoint_limit - 3)))
    capacity = NameCapacityTracker(base_settings, Discovered(endpoints={source.place: targets}))
    reason = capacity.reserve(
        WEB_NAME, (), (make_declaration(FRA_SOURCE, *sequential_addresses(3)),)
    )
    assert reason == f"with it, dnslb would have more than {endpoint_limit} endpoints"
    assert (
        capacity.reserve(WEB_NAME, (), (make_declaration(FRA_SOURCE, *sequential_addresses(2)),))
        == ""
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("released_rrsets", "address_count", "limit_text"),
    [({}, 3, "half of the ConfigMap"), (None, 900, "8 MiB")],
)
def test_only_growth_is_refused_beyond_a_limit(released_rrsets, address_count, limit_text):
    rng = random.Random(3)
    names_with_declarations = [
        make_incompressible_declared_name(rng, address_count)
        for _ in range(400 if address_count == 3 else 6)
    ]
    discovered = Discovered(declarations=dict(names_with_declarations))
    capacity, (name, old_declarations) = (
        NameCapacityTracker(SETTINGS, discovered, released_rrsets),
        names_with_declarations[0],
    )
    assert capacity.reserve(WEB_NAME, (), (make_declaration(FRA_SOURCE, "192.0.2.1"),)).endswith(
        limit_text
    )
    new_declarations = (
        old_declarations[0]._replace(path=old_declarations[0].path[:-1] + "/"),
        old_declarations[1],
    )
    assert capacity.reserve(name, old_declarations, new_declarations) == ""
    moved_declarations = (
        new_declarations[0],
        new_declarations[1]._replace(targets=(Target("2001:db8::1234:5678"),)),
    )
    assert capacity.reserve(name, new_declarations, moved_declarations) == ""
    assert capacity.reserve(name, moved_declarations, moved_declarations[:1]) == ""


def test_released_names_take_room_in_the_configmap():
    rrset = ReleasedRRset("example.org", 30, frozenset(sequential_addresses(2)))
    released_rrsets_by_key = {RRsetKey(f"old{i}.{DOMAIN}", "A"): rrset for i in range(5000)}
    name, declarations = make_typical_declared_name(random.Random(1))
    assert "ConfigMap" in NameCapacityTracker(
        SETTINGS, Discovered(), released_rrsets_by_key
    ).reserve(name, (), declarations)


def test_last_part_of_a_limit_is_kept_for_small_namespaces(monkeypatch):
    monkeypatch.setattr(capacity_module, "ENDPOINTS_MAX", 200)
    capacity = NameCapacityTracker(SETTINGS, Discovered())

    def declared(namespace, count, offset=0):
        addresses = sequential_addresses(count, offset)
        return (make_declaration(FRA_SOURCE, *addresses, namespace=namespace),)

    assert capacity.reserve(WEB_NAME, (), declared("big", 190)) == ""
    assert capacity.describe_largest_users() == ""
    reason = capacity.reserve(f"more.{DOMAIN}", (), declared("big", 1))
    assert reason.startswith("dnslb keeps the last 5% of its limit of 200 endpoints")
    assert capacity.describe_largest_users().endswith("(190) are used by the namespace big")
    assert capacity.reserve(f"a.{DOMAIN}", (), declared("a", 3)) == reason
    for namespace in "abcde":
        assert capacity.reserve(f"{namespace}.{DOMAIN}", (), declared(namespace, 2)) == ""
    assert "more than 200 endpoints" in capacity.reserve(f"f.{DOMAIN}", (), declared("f", 1))
    assert capacity.reserve(WEB_NAME, declared("big", 190), declared("big", 190, 500)) == ""


def test_totals_follow_the_stored_state_and_forget_what_was_not_stored():
    rng = random.Random(4)
    names = [make_typical_declared_name(rng) for _ in range(10)]
    source = replace(NAME_TABLE.templates[0].sources[0], place="/endpoints.json")
    other_lb = replace(make_balancer("www.example.org", "192.0.2.1"), sources=(source,))
    base_settings = settings(other_lb, name_tables=(NAME_TABLE,))
    rrset = ReleasedRRset("example.org", 30, frozenset(sequential_addresses(2)))
    capacity = NameCapacityTracker(base_settings, Discovered())
    for _ in range(10):
        targets = tuple(map(Target, sequential_addresses(rng.randrange(1, 3))))
        stored = Discovered(endpoints={source.place: targets})
        for name, declarations in rng.sample(names, 5):
            stored |= stored_declarations(name, *declarations[: rng.randrange(1, 3)])
        released = {RRsetKey(f"old{rng.randrange(3)}.{DOMAIN}", "A"): rrset}
        capacity.use_stored(stored, released)
        totals = set()
        for tracker in (capacity, NameCapacityTracker(base_settings, stored, released)):
            assert tracker.reserve(WEB_NAME, (), names[0][1]) == ""
            totals.add((tracker.endpoint_count, tracker.list_bytes, tracker.state_bytes))
        assert len(totals) == 1
