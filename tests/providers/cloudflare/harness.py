"""Runs the Cloudflare provider against the double of its API."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from dnslb.providers.cloudflare.provider import CloudflareProvider, CloudflareService
from tests.conformance.provider import TOKEN
from tests.doubles.hosted.api import API_TOKEN
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.providers.octodns.hosted_harness import HostedHarness


class CloudflareHarness(HostedHarness[Cloudflare]):
    provider: CloudflareProvider

    def restart(self, **settings: Any) -> None:
        """Start with a provider that remembers nothing; ``settings`` are for its service."""
        defaults: dict[str, Any] = {
            "url": f"{self.api.url}/client/v4",
            "get_token": lambda: API_TOKEN,
        }
        self.provider = CloudflareProvider(CloudflareService(**defaults | settings), TOKEN.owner_id)
        assert self.provider.fence is not None
        self.fence = self.provider.fence


@pytest.fixture
async def provider_harness() -> AsyncIterator[CloudflareHarness]:
    api = Cloudflare()
    with api.serving():
        harness = CloudflareHarness(api, {}, [])
        yield harness
        await harness.provider.aclose()
