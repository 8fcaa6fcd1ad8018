"""The octoDNS classes of four hosted services pass the suite, against doubles of their APIs.

By default this runs what a class or its adapter can spoil; --long runs all of it.
"""

from __future__ import annotations

from typing import Any

import pytest

from dnslb.model.lease import FencingToken
from tests.conformance.convergence import ConvergenceSuite
from tests.conformance.fence import FenceBench, FenceSuite
from tests.conformance.provider import ProviderSuite
from tests.providers.hosted_stage import CLASSES, Host, HostedBench, host

__all__ = ["host"]


@pytest.fixture(params=CLASSES, ids=lambda double: double.__name__)
def bench(request: pytest.FixtureRequest, host: Host[Any]) -> HostedBench[Any]:
    return host(request.param())


class TestHostedServices:
    test_broken_zone = ProviderSuite.test_broken_zone_is_an_error_and_not_empty
    test_unknown_zone = ProviderSuite.test_unknown_zone_is_an_error_and_not_empty
    test_write = ProviderSuite.test_write_does_exactly_what_the_plan_says
    test_removal = ProviderSuite.test_rrset_can_be_deleted_and_recreated
    test_readiness = ProviderSuite.test_first_withdrawal_succeeds_if_the_readiness_check_passes
    test_quiet_minute = (
        ConvergenceSuite.test_no_further_write_follows_within_a_minute_of_each_change
    )
    test_fence_is_taken = FenceSuite.test_a_newer_token_takes_over_and_shuts_the_older_one_out


@pytest.mark.long
class TestHostedServicesInFull(ProviderSuite, FenceSuite, ConvergenceSuite):
    async def mark(self, bench: FenceBench, token: FencingToken) -> None:
        assert isinstance(bench, HostedBench)
        bench.mark(token)
