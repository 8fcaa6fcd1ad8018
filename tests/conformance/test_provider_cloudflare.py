"""The Cloudflare provider passes the conformance suites, against the double of its API."""

from __future__ import annotations

from dnslb.model.election.lease import FencingToken
from tests.conformance.cname import CnameSuite
from tests.conformance.convergence import ConvergenceSuite
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.provider import ProviderSuite
from tests.providers.cloudflare.harness import CloudflareHarness, backend

__all__ = ["backend"]


class TestCloudflare(ProviderSuite, FenceSuite, CnameSuite, ConvergenceSuite):
    allows_proxied_apex = True

    async def write_marker(self, backend: FenceHarness, token: FencingToken) -> None:
        assert isinstance(backend, CloudflareHarness)
        backend.write_marker(token)
