"""``dnslb steer`` refuses a change that the running daemon's state makes unsafe."""

from dataclasses import replace

import pytest

from dnslb.cli.steer.plan import Target
from dnslb.cli.steer.preconditions import check_apply, check_undo
from dnslb.errors import DnslbError
from dnslb.model.operator_commands import ANY_SCOPE, OperatorState, Override
from dnslb.model.steering import SteeredView
from tests.cli.steer.plans import (
    CANARY,
    FRA,
    FRA_IP,
    NEW,
    NEW_IP,
    STANDBY_IP,
    WWW,
    canary_plan,
    plain_record,
)
from tests.config.loading import ConfigLoader
from tests.control.server_harness import running_server
from tests.doubles.operations import NOW_WALL, ep, make_lb_view, make_status


def endpoint_at(address, site, **fields):
    view = ep(f"tcp://{address}:80", **fields)
    return view._replace(endpoint=replace(view.endpoint, site=site))


def drain(lb, subject, kind="drain"):
    return Override(lb, subject, kind, "test", "root", NOW_WALL)


FRA_POOL = make_lb_view(
    FRA, endpoint_at(FRA_IP, "fra"), endpoint_at(STANDBY_IP, "iad", published=False)
)
NEW_POOL = make_lb_view(NEW, endpoint_at(NEW_IP, "new"))
NEW_NAME_PLAN = canary_plan()
WWW_LB = make_lb_view(WWW, endpoint_at(FRA_IP, "fra"))


def status_with(*overrides, lbs=(FRA_POOL, NEW_POOL)):
    by_key = {(override.lb, override.endpoint): override for override in overrides}
    return make_status(*lbs, operator=OperatorState(by_key))


@pytest.fixture
def target(tmp_path):
    config = ConfigLoader(tmp_path).load(f'control-socket = "{tmp_path}/s"\n')
    return Target(CANARY, config)


async def refusal(target, status, plan=NEW_NAME_PLAN, *, is_undo=False):
    """Return the error with a daemon that has this status, or "" if the change may go ahead."""
    async with running_server(target.config.control_socket) as daemon:
        daemon.operations.set_status(status)
        try:
            await (check_undo(target) if is_undo else check_apply(target, plan))
        except DnslbError as error:
            return str(error)
    return ""


@pytest.mark.parametrize(
    ("override", "error"),
    [
        (drain(WWW, NEW_IP), f"{NEW_IP} is drained for {WWW}"),
        (drain(WWW, f"tcp://{NEW_IP}:80"), f"run dnslbctl drain {NEW_IP} --wait"),
        (drain(f"{WWW}@other", NEW_IP), f"{NEW_IP} is drained"),
        (drain(WWW, "site:new"), f"{NEW_IP} is drained"),
        (drain(WWW, STANDBY_IP), f"the pool {FRA} can return it"),
        (drain(WWW, NEW_IP, "force-down"), f"{NEW_IP} is forced down"),
    ],
)
async def test_apply_refuses_an_address_that_is_drained_for_the_name(target, override, error):
    assert error in await refusal(target, status_with(override))


@pytest.mark.parametrize(
    "override",
    [drain(WWW, NEW_IP, "force-up"), drain("api.example.org", NEW_IP), drain(WWW, "192.0.2.77")],
)
async def test_other_overrides_do_not_block_apply(target, override):
    assert await refusal(target, status_with(override)) == ""


@pytest.mark.parametrize("subject", [NEW_IP, "site:new"])
async def test_apply_refuses_a_drained_address_that_a_pool_keeps_as_its_last_resort(
    target, subject
):
    override = drain(ANY_SCOPE, subject)
    pool = make_lb_view(NEW, endpoint_at(NEW_IP, "new", override=override))
    error = await refusal(target, status_with(override, lbs=(FRA_POOL, pool)))
    assert f"see dnslbctl why {NEW} for why the pool still publishes it" in error


@pytest.mark.parametrize("lb", [WWW, ANY_SCOPE])
async def test_drain_that_the_pool_has_too_does_not_block_apply(target, lb):
    override = drain(lb, STANDBY_IP)
    standby = endpoint_at(STANDBY_IP, "iad", published=False, override=override)
    pool = make_lb_view(FRA, endpoint_at(FRA_IP, "fra"), standby)
    assert await refusal(target, status_with(override, lbs=(pool, NEW_POOL))) == ""


async def test_drained_address_that_clients_get_already_does_not_block_a_shift(target):
    plan = canary_plan(plain_record(NEW_IP))
    assert await refusal(target, status_with(drain(WWW, NEW_IP)), plan) == ""


async def test_apply_refuses_an_unpublished_pool(target):
    error = await refusal(target, status_with(), canary_plan(new_ip=""))
    assert f"the pool {NEW} is not published" in error


async def test_apply_refuses_while_the_file_or_the_daemon_has_a_load_balancer(target, tmp_path):
    assert "still manages" in await refusal(target, status_with(lbs=(FRA_POOL, NEW_POOL, WWW_LB)))
    config = ConfigLoader(tmp_path).load(f'[lb]\n"{WWW}" = ["{FRA_IP}"]\n')
    with pytest.raises(DnslbError, match="still manages"):
        await check_apply(Target(CANARY, config), canary_plan())


async def test_apply_refuses_a_pool_that_the_daemon_does_not_have_or_watch(target):
    error = f"does not have the pool {NEW}; run dnslbctl reload first"
    assert error in await refusal(target, status_with(lbs=(FRA_POOL,)))
    view = SteeredView(CANARY._replace(pools=CANARY.pools[:1]), "verified", "")
    assert error in await refusal(target, replace(status_with(), steered={WWW: view}))


async def test_only_undo_works_without_the_daemon(target):
    await check_undo(target)
    with pytest.raises(DnslbError, match="its drains are unknown"):
        await check_apply(target, canary_plan())


async def test_undo_refuses_to_replace_the_records_of_a_load_balancer(target):
    assert "already has plain" in await refusal(target, make_status(WWW_LB), is_undo=True)
    blocked_lb = replace(WWW_LB, published=())
    assert await refusal(target, make_status(blocked_lb), is_undo=True) == ""
