"""The text of the Lua records. `tests/system/guides/test_weights_guide.py` runs them."""

import re

from dnslb.model.steering import Pool, SteeredName, parse_clients
from dnslb.providers.powerdns import lua


def located(**clients_by_pool):
    pools = (
        Pool(name, clients=tuple(map(parse_clients, items)))
        for name, items in clients_by_pool.items()
    )
    return SteeredName("www", tuple(pools))


def test_record_omits_weight_zero_and_does_not_depend_on_the_order_of_the_pools():
    pools = (Pool("new", 10), Pool("old", 0), Pool("fra", 90))
    for ordered_pools in (pools, pools[::-1]):
        content = lua.cname_content(SteeredName("www", ordered_pools))
        assert content == "CNAME \"pickwrandom({{90, 'fra'}, {10, 'new'}})\""


def test_more_specific_clients_are_tested_first():
    steered = located(
        a=["continent:EU", "10.0.0.0/8"], b=["country:DE", "10.1.0.0/16"], c=["default"]
    )
    assert lua.quoted_strings(lua.cname_content(steered)) == [
        *("10.1.0.0/16", "b"),
        *("10.0.0.0/8", "a"),
        *("DE", "b"),
        *("EU", "a"),
        "c",
    ]


def test_long_record_is_split_into_short_strings_only_at_spaces():
    networks = [f"10.{number}.0.0/16" for number in range(200)]
    content = lua.address_content(located(a=networks, b=["default"]), "A")
    strings = re.findall('"([^"]*)"', content)
    assert max(map(len, strings)) <= 255
    assert "".join(strings).split() == " ".join(strings).split()
    assert set(lua.quoted_strings(content)) == {*networks, "a", "b"}


def test_features_name_health_checks_and_unknown_functions():
    content = """A ";if(country('DE')) then return ifportup(80, a) end return pickclosest{b}" """
    assert lua.features(content) == (
        "routing by location",
        "PowerDNS's own health checks",
        "the Lua function pickclosest",
    )
    assert lua.features(lua.address_content(SteeredName("www", (Pool("fra", 1),)), "A")) == (
        "weighted routing",
    )
