"""The in-memory provider passes the conformance suites."""

import pytest

from dnslb.errors import ProviderTemporary
from dnslb.model.dns.records import Capabilities, RRset, RRsetKey
from tests.conformance.cname import CnameSuite
from tests.conformance.fence import FenceSuite
from tests.conformance.provider import (
    ALIAS_NAME,
    ALIAS_TARGET,
    INITIAL_RRSETS,
    INNER_ZONE,
    TOKEN,
    ZONE,
    ProviderSuite,
    address_rrset,
)
from tests.doubles.memory_provider import MemoryProvider

OTHER_RRSET = address_rrset("other.example.org", "198.51.100.1")


class MemoryProviderHarness:
    def __init__(self, capabilities: Capabilities | None = None) -> None:
        self.provider = MemoryProvider(
            {ZONE: [*INITIAL_RRSETS, OTHER_RRSET], INNER_ZONE: []},
            cname_targets_by_name={ALIAS_NAME: ALIAS_TARGET},
            capabilities=capabilities,
        )

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        self.provider.edit_rrset(key, rrset)

    async def set_cname(self, name: str, target: str) -> None:
        self.provider.set_cname(name, target)

    async def break_zone(self) -> None:
        error = ProviderTemporary("The memory is broken.")
        self.provider.fail_next("read", error, count=100)
        self.provider.fail_next("prepare", error, count=100)

    async def foreign(self) -> object:
        return self.provider.rrset("other.example.org", "A")


class TestMemoryProvider(ProviderSuite, CnameSuite):
    @pytest.fixture
    def provider_harness(self) -> MemoryProviderHarness:
        return MemoryProviderHarness()


class TestFencedMemoryProvider(ProviderSuite, FenceSuite):
    @pytest.fixture
    async def provider_harness(self) -> MemoryProviderHarness:
        harness = MemoryProviderHarness(Capabilities(fenced=True, marked=True, shared=True))
        await harness.provider.fence.take(ZONE, TOKEN)
        return harness
