"""The console explains a drain that a Kubernetes cordon causes, and does not offer to clear it."""

from dataclasses import replace

import pytest

from dnslb.advice.cordons import uncordon_advice
from dnslb.model.operator_commands import Cordon
from tests.control.previews import build_preview
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.sample_data import BUSY_STATUS
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import ep, make_lb_view

EDGE_NAME = "edge.example.org"
CORDON = Cordon.of(EDGE_NAME, "192.0.2.77", "edge-1")
DRAINED_ENDPOINT = ep("tcp://192.0.2.77:80", override=CORDON, counts_as="drained", published=False)
STATUS = replace(
    BUSY_STATUS,
    loadbalancers={EDGE_NAME: make_lb_view(EDGE_NAME, ep("tcp://192.0.2.78:80"), DRAINED_ENDPOINT)},
)


@pytest.mark.slow
def test_console_names_the_cordon_and_points_to_kubectl(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(STATUS)

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("2", "slash")
        await driver.write("drained")
        await driver.press("enter", "down")
        await driver.wait_text("drained by Kubernetes, until uncordoned", "edge-1 is cordoned")
        await driver.press("c")
        await driver.wait_until(
            lambda: any(
                "kubectl uncordon edge-1" in notification for notification in driver.notifications
            )
        )
        assert any("being removed" in notification for notification in driver.notifications)

    run_console(daemon.path, scenario, size=(200, 50))
    assert daemon.fake_ops.commands == []


def test_preview_forbids_clearing_a_cordon() -> None:
    preview_result = build_preview(STATUS, {"kind": "clear", "subjects": ["192.0.2.77"]})
    assert preview_result["forbids"] == uncordon_advice(CORDON)
