"""Reports a write to the daemon, so that drains wait for the TTL of the replaced records."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from dnslb.api.codec import to_time
from dnslb.api.text import join_limited
from dnslb.cli.framework.control_client import call_control_api
from dnslb.cli.steer.plan import SteeringPlan, Target
from dnslb.errors import DnslbError
from dnslb.model.names import is_ip_address
from dnslb.model.steering import SteeringWrite
from dnslb.net.clock import Clock


def describe_write(plan: SteeringPlan) -> SteeringWrite:
    """Return what resolvers may have cached beyond what a drain in a pool waits for anyway."""
    steered = plan.request.steered
    pool_targets = {f"{pool}." for pool in steered.pool_names}
    records = []
    for record in plan.before:
        uses_pools = not pool_targets.isdisjoint(record.values)
        if not (uses_pools and (record.returns_cname or record.ttl <= plan.request.ttl)):
            records.append(record)
    addresses: set[str] = set()
    if all(record.values and all(map(is_ip_address, record.values)) for record in records):
        addresses = {value for record in records for value in record.values}
    return SteeringWrite(
        name=steered.name,
        pools=tuple(steered.pool_names),
        ttl=max((record.ttl for record in records), default=0),
        addresses=tuple(sorted(addresses)),
    )


@asynccontextmanager
async def reporting_write(target: Target, plan: SteeringPlan, clock: Clock) -> AsyncIterator[None]:
    """Report the write in the ``with`` block, and then print until when drains are affected.

    It is also reported beforehand, because the command may be interrupted, and a write that seems
    to fail may still take effect.
    """
    write = describe_write(plan)
    if write.ttl:
        await _send(target, write)
    yield
    # Even without a TTL, this makes the leader compare the record now instead of minutes later.
    error = await _send(target, write)
    if not write.ttl:
        return
    until = to_time(math.ceil(clock.now().wall + write.cached_s))
    servers = join_limited(write.addresses) or "the name's servers"
    print(f"Resolvers may cache the previous records (TTL {write.ttl}) until {until}.")
    if error is None:
        print(f"For {servers}, 'dnslbctl drain --wait' waits until then.")
    else:
        print(
            f"warning: drains of {servers} are unsafe until {until}, even if 'dnslbctl drain "
            f"--wait' succeeds, because the daemon could not be notified: {error}"
        )


async def _send(target: Target, write: SteeringWrite) -> DnslbError | None:
    try:
        await call_control_api(target.config.control_socket, "/steering-writes", write._asdict())
    except DnslbError as error:
        return error
    return None
