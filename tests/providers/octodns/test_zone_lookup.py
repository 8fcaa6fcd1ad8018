"""Zone lookup through octoDNS: candidates, caching, and inconclusive results."""

from typing import Any

import pytest
import trio

from dnslb.errors import ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import Capabilities
from dnslb.providers.common.generic_provider import (
    ZONE_HIT_AGE_S_MAX,
    ZONE_MISS_AGE_S_MAX,
    ServiceProvider,
)
from dnslb.providers.octodns.class_loader import SecretScrubber
from dnslb.providers.octodns.provider import OctodnsService
from dnslb.providers.octodns.worker_pool import WorkerPool
from dnslb.providers.octodns.worker_protocol import ProviderSpec
from tests.providers.octodns.harness import OctodnsHarness

pytestmark = pytest.mark.usefixtures("fast_worker_startup")


class ScriptedListingService(OctodnsService):
    """A service whose listings return each of ``responses`` in turn, repeating the last."""

    def __init__(self, *responses: frozenset[str] | ProviderError) -> None:
        super().__init__(WorkerPool(ProviderSpec("a.B", {}), SecretScrubber((), {})), "tests")
        self._responses = list(responses)
        self.listing_count = 0

    async def _list_zones_in_worker(self) -> frozenset[str]:
        self.listing_count += 1
        await trio.sleep(1)
        response = self._responses.pop(0) if len(self._responses) > 1 else self._responses[0]
        if isinstance(response, ProviderError):
            raise response
        return response


def make_scripted_provider(
    *responses: frozenset[str] | ProviderError,
) -> tuple[ServiceProvider, ScriptedListingService]:
    service = ScriptedListingService(*responses)
    return ServiceProvider(service, "tests", Capabilities()), service


BOTH_ZONES = frozenset({"example.org", "sub.example.org"})


async def test_one_listing_serves_many_names(autojump_clock: trio.testing.MockClock) -> None:
    provider, service = make_scripted_provider(BOTH_ZONES)
    zone_by_name: dict[str, str | None] = {}

    async def look_up_zone(name: str) -> None:
        zone_by_name[name] = await provider.find_zone(name)

    async with trio.open_nursery() as nursery:
        for name in ("www.example.org", "a.sub.example.org", "example.com"):
            nursery.start_soon(look_up_zone, name)
    assert zone_by_name == {
        "www.example.org": "example.org",
        "a.sub.example.org": "sub.example.org",
        "example.com": None,
    }
    assert service.listing_count == 1


async def test_cached_listing_expires_sooner_for_misses_than_for_hits(
    autojump_clock: trio.testing.MockClock,
) -> None:
    provider, service = make_scripted_provider(frozenset({"example.org"}), BOTH_ZONES)
    assert await provider.find_zone("example.com") is None
    await trio.sleep(ZONE_MISS_AGE_S_MAX - 2)
    assert await provider.find_zone("example.com") is None
    assert service.listing_count == 1
    await trio.sleep(2)
    assert await provider.find_zone("a.sub.example.org") == "example.org"
    assert service.listing_count == 1
    assert await provider.find_zone("example.com") is None
    assert service.listing_count == 2
    await trio.sleep(ZONE_HIT_AGE_S_MAX)
    assert await provider.find_zone("a.sub.example.org") == "sub.example.org"
    assert service.listing_count == 3


async def test_failed_or_empty_listing_is_an_error_not_a_missing_zone(
    autojump_clock: trio.testing.MockClock,
) -> None:
    provider, _ = make_scripted_provider(ProviderTemporary("no luck"), frozenset(), BOTH_ZONES)
    with pytest.raises(ProviderTemporary, match="no luck"):
        await provider.find_zone("example.com")
    with pytest.raises(ProviderRefusal, match="lists no zones"):
        await provider.find_zone("example.com")
    assert await provider.find_zone("example.com") is None


async def test_failed_listing_fails_all_waiters_without_retry(
    autojump_clock: trio.testing.MockClock,
) -> None:
    provider, service = make_scripted_provider(ProviderTemporary("no luck"), BOTH_ZONES)
    failure_count = 0

    async def try_lookup() -> None:
        nonlocal failure_count
        try:
            await provider.find_zone("example.org")
        except ProviderTemporary:
            failure_count += 1

    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(try_lookup)
    assert (failure_count, service.listing_count) == (5, 1)


async def test_configured_zones_are_resolved_without_listing(tmp_path: Any) -> None:
    harness = OctodnsHarness(tmp_path)
    provider = harness.provider(zones=["example.org"])
    assert await provider.find_zone("www.example.org") == "example.org"
    assert await provider.find_zone("www.example.net") is None
    assert harness.calls == []


async def test_zones_are_listed_by_the_provider_class_when_not_configured(tmp_path: Any) -> None:
    harness = OctodnsHarness(tmp_path)
    provider = harness.provider()
    assert await provider.find_zone("www.example.net") == "example.net"
    assert await provider.find_zone("www.example.org") == "example.org"
    assert harness.calls == ["list_zones"]
    empty_provider = OctodnsHarness(tmp_path, fault="lists nothing").provider()
    with pytest.raises(ProviderRefusal, match="lists no zones"):
        await empty_provider.find_zone("www.example.org")
