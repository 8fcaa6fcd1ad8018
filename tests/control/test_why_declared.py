"""`why` explains refused declarations, and does not vouch for those that dnslb cannot confirm."""

import json
from dataclasses import replace

import pytest
import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.control.why import why_message
from dnslb.errors import NoLeader
from dnslb.net.http.messages import ServerRequest
from tests.control.handler_harness import LOCAL_PEER, FrozenClock, read_body
from tests.doubles.name_tables import DOMAIN, make_name_table
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW,
    FakeOperations,
    ep,
    make_lb_view,
    make_status,
)

WEB, DRAFT = f"web.{DOMAIN}", f"draft.{DOMAIN}"
TABLE = make_name_table()
FRA, AMS, _ = TABLE.sources
REFUSAL = "HTTPRoute a/web is refused: no Gateway has accepted it"
VIEW = replace(
    make_lb_view(WEB, ep("tcp://192.0.2.1:80")),
    sources=(FRA,),
    declared_by=(("Ingress shop/web", FRA),),
)
STATUS = replace(make_status(VIEW), name_tables=(TABLE,))
REFUSING_STATUS = replace(STATUS, get_refusals=lambda _: [REFUSAL])


def make_handlers(status, forward=None):
    operations = FakeOperations(status)
    return ControlHandlers(operations, operations, INSTANCE_INFO, FrozenClock(), forward)


async def error_for_draft(handlers):
    response = await handlers(ServerRequest("GET", f"/v1/why/{DRAFT}", "", peer=LOCAL_PEER))
    assert response.status == 404
    return json.loads(await read_body(response))["error"]


async def test_refused_name_is_explained_also_through_a_follower():
    leader = make_handlers(REFUSING_STATUS)
    follower = make_handlers(replace(STATUS, lease=None), leader.serve_forwarded_read)
    for handlers in (leader, follower):
        assert await error_for_draft(handlers) == f"{DRAFT} is not declared: {REFUSAL}"


async def test_follower_without_a_leader_does_not_rule_out_a_refusal():
    async def forward(_path, _parameters):
        await trio.lowlevel.checkpoint()
        raise NoLeader("no leader")

    follower = make_handlers(replace(STATUS, lease=None), forward)
    assert "or it was refused" in await error_for_draft(follower)


async def test_unknown_name_may_be_in_an_unreadable_source():
    handlers = make_handlers(replace(STATUS, unreadable_sources=(AMS,)))
    assert (await error_for_draft(handlers)).endswith(f"{AMS} cannot be read")


def test_name_in_effect_lists_its_refused_rivals():
    assert why_message(REFUSING_STATUS, VIEW, NOW)["notes"] == [REFUSAL]


@pytest.mark.parametrize(
    ("view", "unreadable", "first_note"),
    [
        (VIEW, FRA, f"Ingress shop/web in {FRA} may have been deleted"),
        (replace(VIEW, declared_by=()), AMS, f"no readable source declares {WEB}"),
    ],
)
def test_unconfirmed_name_names_the_way_out(view, unreadable, first_note):
    notes = why_message(replace(STATUS, unreadable_sources=(unreadable,)), view, NOW)["notes"]
    assert notes[0].startswith(first_note)
    assert notes[-1].endswith(f"dnslbctl release {WEB}")


def test_unreadable_source_does_not_concern_a_name_that_another_one_declares():
    assert "notes" not in why_message(replace(STATUS, unreadable_sources=(AMS,)), VIEW, NOW)
