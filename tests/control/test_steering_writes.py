"""A report of ``dnslb steer`` is validated, and reaches the leader."""

import json
from unittest.mock import AsyncMock

import pytest

from dnslb.api.codec import Malformed
from dnslb.control.handlers import ControlHandlers
from dnslb.control.steering_writes import handle_steering_write
from dnslb.model.steering import SteeringWrite
from tests.doubles.operations import INSTANCE_INFO, FakeOperations, make_status
from tests.fake_clock import FakeClock

WRITE = SteeringWrite("www.example.org", ("fra.example.org",), 3600, ("2001:db8::1",))


def body(**fields):
    return json.dumps(WRITE._asdict() | fields).encode()


async def test_follower_passes_the_report_to_the_leader():
    at_leader = AsyncMock()
    at_follower = AsyncMock()
    operations = FakeOperations(make_status())
    leader = ControlHandlers(
        operations, operations, INSTANCE_INFO, FakeClock(), record_steering_write=at_leader
    )
    await handle_steering_write(
        body(addresses=["2001:DB8:0::1"]), at_follower, leader.serve_forwarded_read
    )
    at_leader.assert_awaited_once_with(WRITE)
    at_follower.assert_not_awaited()


@pytest.mark.parametrize(
    "request_body",
    [b"", b'{"name":"\xff"}', body(ttl=-1), body(name="a b"), body(addresses=["x"]), body(tll=1)],
)
async def test_invalid_report_is_rejected(request_body):
    with pytest.raises(Malformed):
        await handle_steering_write(request_body, AsyncMock())
