"""A name is not deleted while a steering record points to it, or cannot be read."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.commands.pool_deletion import PoolDeletionCheck
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import CommandRefused, ProviderTemporary
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.served_answers import ServedAnswers
from dnslb.model.steering import Pool, SteeredName, SteeredView
from tests.doubles.operations import VERIFIED_ZONE, make_status

ZONE = VERIFIED_ZONE.name
WWW, OLD, FRA = (f"{label}.{ZONE}" for label in ("www", "old", "fra"))
STATUS = replace(
    make_status(zones={ZONE: VERIFIED_ZONE}),
    steered={WWW: SteeredView(SteeredName(WWW, (Pool(FRA),)), "verified", "")},
)


class UnreadableProvider:
    def __init__(self, delay_s: float) -> None:
        self._delay_s = delay_s

    def steering_zone(self, zone: str) -> UnreadableProvider:
        return self

    async def read(self, name: str) -> None:
        await trio.sleep(self._delay_s)
        raise ProviderTemporary("HTTP 502")


async def query_name_servers(zone: str, key: RRsetKey) -> ServedAnswers:
    assert (zone, key) == (ZONE, (WWW, "CNAME"))
    return ServedAnswers({"ns1": (f"{FRA}.",), "ns2": (f"{OLD}.",)})


async def test_cname_at_any_name_server_protects_only_its_target() -> None:
    check = PoolDeletionCheck({}, query_name_servers).check
    with pytest.raises(CommandRefused, match="take the pool out of that record"):
        await check(OLD, STATUS, 10)
    await check(f"other.{ZONE}", STATUS, 10)


@pytest.mark.parametrize(("delay_s", "cause"), [(1, "HTTP 502"), (60, "not read within 10 s")])
async def test_unreadable_steering_record_protects_the_names_in_its_zone(
    autojump_clock: MockClock, delay_s: float, cause: str
) -> None:
    provider = UnreadableProvider(delay_s)
    bundles = {"": ProviderBundle(provider, raw_provider=provider)}
    check = PoolDeletionCheck(bundles, query_name_servers).check
    with pytest.raises(CommandRefused, match=f"cannot tell whether .*{cause}"):
        await check(OLD, STATUS, 10)
    await check("old.example.net", STATUS, 10)
    await check(OLD, replace(STATUS, steered={}), 10)
