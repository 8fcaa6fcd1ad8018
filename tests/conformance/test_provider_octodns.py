"""The octoDNS bridge passes the conformance suites, with YAML zones and with a real BIND.

Each pass starts a process. Tests that do not depend on the class (zone lookup, plan validation,
taking the marker) run only with YAML; --long also runs them with BIND.
"""

from pathlib import Path

import pytest

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.conformance.bind_harness import BindHarness
from tests.conformance.cname import CnameSuite
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.octodns_harness import YamlHarness, start_octodns_bind_harness
from tests.conformance.provider import (
    ProviderSuite,
)
from tests.system.servers.named import StartNamed

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("fast_worker_startup")]


class TestOctodnsProviderWithYaml(ProviderSuite, FenceSuite):
    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, YamlHarness)
        provider_harness.write_marker(marker.format_marker(token))

    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> YamlHarness:
        return YamlHarness(tmp_path)


@pytest.mark.long
class TestOctodnsCnamesWithYaml(CnameSuite):
    provider_harness = TestOctodnsProviderWithYaml.provider_harness


class TestOctodnsProviderWithBind:
    """The tests that depend on the class's own reads and writes."""

    test_broken_zone_is_an_error = ProviderSuite.test_broken_zone_is_an_error_and_not_empty
    test_concurrent_edit_is_a_conflict = (
        ProviderSuite.test_change_since_the_preparation_is_a_conflict
    )
    test_write_matches_the_plan = ProviderSuite.test_write_applies_exactly_the_plan
    test_look_alikes_stay_unchanged = ProviderSuite.test_names_that_resemble_ours_stay_unchanged
    test_rrset_can_be_deleted_and_recreated = ProviderSuite.test_rrset_can_be_deleted_and_recreated
    test_newer_token_fences_out_the_older = (
        FenceSuite.test_a_newer_token_takes_over_and_shuts_the_older_one_out
    )
    test_fence_touches_nothing_else = (
        FenceSuite.test_marker_operations_leave_other_records_unchanged
    )

    @pytest.fixture
    def provider_harness(self, start_named: StartNamed) -> BindHarness:
        return start_octodns_bind_harness(start_named)


@pytest.mark.long
class TestOctodnsProviderWithBindInFull(ProviderSuite):
    provider_harness = TestOctodnsProviderWithBind.provider_harness
