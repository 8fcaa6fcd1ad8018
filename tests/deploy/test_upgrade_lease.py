"""The Deployment's rolling update upgrades the previous release, and the manual rolls it back."""

import json
from functools import partial

import pytest

from tests.deploy.guides import section_commands
from tests.deploy.upgrade_site import NEW_TAG, OLD_TAG, UpgradeSite, names_toml, site
from tests.programs import require_program
from tests.system.provider_setups import start_named
from tests.system.upgrades import open_state
from tests.system.upgrades.api_answers import wait_for_same_answers

__all__ = ["names_toml", "site", "start_named"]

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

MANUAL = "docs/operations/upgrading.md"


def exhaust_configmap_quota(site: UpgradeSite) -> None:
    """Create the quota, with the status that its controller would add."""
    kube_namespace, limit = site.kube_namespace, {"configmaps": "1"}
    kube_namespace.create("ResourceQuota", "objects", spec={"hard": limit})
    kube_namespace.patch("ResourceQuota", "objects/status", status={"hard": limit, "used": limit})


@pytest.mark.parametrize("election", ["lease"])
@pytest.mark.parametrize("installer", ["helm", pytest.param("kubernetes", marks=pytest.mark.long)])
@pytest.mark.parametrize("names_toml", [open_state.NAMES_TOML], ids=["open-state"])
def test_lease_replicas_are_upgraded_and_rolled_back(site: UpgradeSite) -> None:
    require_program("jq")
    site.install_and_drain()
    read_old_answers = partial(site.answers, OLD_TAG)
    old_answers = open_state.reject_and_settle(read_old_answers, partial(site.ctl, OLD_TAG))
    foreign_records, old_markers = site.dns_setup.foreign(), site.dns_setup.markers()

    site.start_upgrade()
    site.wait(lambda: any(new.is_ready for new in site.running(NEW_TAG)))
    assert len(site.running(OLD_TAG)) <= 1, "an old follower could outlive the conversion"
    site.wait_for_rollout("deployment/dnslb")
    wait_for_same_answers(old_answers, partial(site.answers, NEW_TAG))
    site.check_failover(2, 3, 4, 5)
    assert site.dns_setup.markers() != old_markers
    assert not any("has format" in old.pod.log for old in site.kubelet.containers(OLD_TAG))
    site.ctl(NEW_TAG, "drain", "192.0.2.2", "--reason", "disk")
    site.wait_dns(3, 4, 5, 6)

    # By itself, the old image refuses the state, and the new release keeps failing over.
    site.revert_image()
    site.wait(lambda: len(site.kubelet.containers(OLD_TAG)) > 2)
    reverted = site.kubelet.containers(OLD_TAG)[2]
    assert reverted.pod.wait_exit() == 1
    assert "run the newer release that wrote it" in reverted.pod.log
    site.check_failover(3, 4, 5)

    for heading in ("Roll back with a Kubernetes Lease", "Restore"):
        (script,) = (block for block in section_commands(MANUAL, heading) if "kubectl" in block)
        site.shell.run(script)
    # The second drain is a change since the upgrade.
    site.wait_dns(2, 3, 4, 5, 6)
    wait_for_same_answers(old_answers, read_old_answers)
    site.check_failover(2, 3, 4, 5)
    assert site.running(NEW_TAG) == []
    assert site.dns_setup.foreign() == foreign_records
    site.assert_dns_history(
        "23456", "2345", "23456", "3456", "345", "3456", "23456", "2345", "23456"
    )
    assert {page["title"] for page in site.pages()} == {open_state.INCIDENT_TITLE}
    open_state.assert_incident_stayed_open(old_answers, site.pages())


@pytest.mark.long
@pytest.mark.parametrize(("installer", "election"), [("helm", "lease")])
def test_rollout_keeps_the_old_leader_while_a_quota_refuses_the_backup(site: UpgradeSite) -> None:
    site.install_and_drain()
    exhaust_configmap_quota(site)

    site.start_upgrade()
    site.wait(lambda: len(site.pages()) == 2)
    assert all("exceeded quota" in json.dumps(page) for page in site.pages())
    site.check_failover(2, 3, 4, 5)
    assert [new.is_ready for new in site.running(NEW_TAG)] == [False, False]
    assert len(site.running(OLD_TAG)) == 1

    site.kube_namespace.delete("ResourceQuota", "objects")
    site.wait_for_rollout("deployment/dnslb")
    site.check_failover(2, 3, 4, 5)
