"""What ``dnslb steer plan`` shows."""

import pytest

from dnslb.model.steering import Pool
from tests.cli.steer.plans import (
    CANARY,
    FRA,
    FRA_IP,
    NEW,
    NEW_IP,
    STANDBY_IP,
    canary_plan,
    plain_record,
    steering_record,
)


def test_plan_shows_the_pools_and_the_records_before_and_after():
    assert list(canary_plan(plain_record(FRA_IP)).describe()) == [
        f"pool {FRA} (90%): {FRA_IP}",
        f"pool {NEW} (10%): {NEW_IP}",
        "now:",
        f"  A {FRA_IP}",
        "afterwards:",
        f"  LUA {FRA} {NEW}",
        f"addresses that clients would newly get: {NEW_IP}",
    ]


@pytest.mark.parametrize(
    ("current", "added"),
    [
        ([], f"{FRA_IP}, {NEW_IP}"),
        ([plain_record(STANDBY_IP)], f"{FRA_IP}, {NEW_IP}"),
        ([plain_record(FRA_IP), plain_record(NEW_IP)], "none"),
        ([steering_record(FRA)], NEW_IP),
        ([steering_record(NEW, FRA)], "none"),
    ],
)
def test_only_addresses_that_clients_cannot_get_today_are_new(current, added):
    assert f"addresses that clients would newly get: {added}" in canary_plan(*current).describe()


def test_unchanged_record_is_shown_once():
    plan = canary_plan(steering_record(FRA, NEW))
    assert not plan.has_changes
    assert list(plan.describe())[2:] == ["now:", f"  LUA {FRA} {NEW}"]


def test_pool_with_weight_zero_need_not_be_published():
    assert canary_plan(new_ip="").unpublished_pools == [NEW]
    plan = canary_plan(steered=CANARY._replace(pools=(Pool(FRA, 1), Pool(NEW, 0))), new_ip="")
    assert plan.unpublished_pools == []
    assert f"pool {NEW} (0%): not published" in plan.describe()
