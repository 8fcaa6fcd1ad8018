"""The octoDNS classes of four hosted services pass the suite, against doubles of their APIs.

By default, only the tests that depend on the class or its adapter run; --long runs all.
"""

from typing import Any

import pytest

from dnslb.model.election.lease import FencingToken
from tests.conformance.cname import CnameSuite
from tests.conformance.convergence import ConvergenceSuite
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.provider import ProviderSuite
from tests.providers.octodns.hosted_harness import (
    PROVIDER_CLASS_BY_API,
    Host,
    HostedHarness,
    service_host,
)

__all__ = ["service_host"]


@pytest.fixture(params=PROVIDER_CLASS_BY_API, ids=lambda api_class: api_class.__name__)
def provider_harness(request: pytest.FixtureRequest, service_host: Host[Any]) -> HostedHarness[Any]:
    return service_host(request.param())


@pytest.mark.slow
class TestHostedServices:
    test_broken_zone_is_an_error = ProviderSuite.test_broken_zone_is_an_error_and_not_empty
    test_unknown_zone_is_an_error = ProviderSuite.test_unknown_zone_is_an_error_and_not_empty
    test_write_matches_the_plan = ProviderSuite.test_write_applies_exactly_the_plan
    test_look_alikes_stay_unchanged = ProviderSuite.test_names_that_resemble_ours_stay_unchanged
    test_rrset_can_be_deleted_and_recreated = ProviderSuite.test_rrset_can_be_deleted_and_recreated
    test_withdrawal_succeeds_if_ready = (
        ProviderSuite.test_first_withdrawal_succeeds_if_the_readiness_check_passes
    )
    test_cname_life_cycle = CnameSuite.test_cname_is_created_switched_and_deleted
    test_writes_converge = (
        ConvergenceSuite.test_no_further_write_follows_within_a_minute_of_each_change
    )
    test_newer_token_fences_out_the_older = (
        FenceSuite.test_a_newer_token_takes_over_and_shuts_the_older_one_out
    )


@pytest.mark.long
class TestHostedServicesInFull(ProviderSuite, FenceSuite, ConvergenceSuite, CnameSuite):
    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, HostedHarness)
        provider_harness.write_marker(token)
