"""The StatefulSet's rolling update upgrades a Raft cluster of the previous release."""

import pytest

from tests.deploy.upgrade_site import NEW_TAG, UpgradeSite, names_toml, site
from tests.system.provider_setups import start_named
from tests.system.upgrades.steps import stable_override_fields

__all__ = ["names_toml", "site", "start_named"]

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.mark.parametrize("election", ["raft"])
@pytest.mark.parametrize("installer", [pytest.param("helm", marks=pytest.mark.long), "kubernetes"])
def test_raft_members_are_upgraded(site: UpgradeSite) -> None:
    old_overrides = site.install_and_drain()

    site.start_upgrade()
    site.wait(lambda: [new.is_ready for new in site.running(NEW_TAG)] == [True])
    site.wait_for_rollout("statefulset/dnslb")
    assert [new.name for new in site.running()] == ["dnslb-2", "dnslb-1", "dnslb-0"]
    site.check_failover(2, 3, 4, 5)
    assert stable_override_fields(site.overrides(NEW_TAG)) == old_overrides
    site.assert_dns_history("23456", "2345", "23456")
    # The last old member has no quorum while the second pod restarts, which can be slow here.
    assert {page["instance_id"] for page in site.pages()} <= {"dnslb-0"}
