"""The alert about an agent's certificate that expires soon."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from dnslb.net.tls import TlsFiles
from tests.sources.receiver.harness import TCP_MONITOR, ReceiverHarness, running_receiver


async def fetch_list(harness: ReceiverHarness, agent: str, days_left: int) -> None:
    not_after = datetime.now(UTC) + timedelta(days=days_left)
    leaf = harness.authority._ca.issue_cert(agent, not_after=not_after)
    path = harness.authority.directory / "agent.pem"
    leaf.private_key_and_cert_chain_pem.write_to_path(str(path))
    async with harness.client(TlsFiles(harness.authority.ca_file, path), agent) as client:
        assert (await client.get("")).status_code == 200


@pytest.mark.parametrize("is_removed", [False, True])
async def test_expiring_certificate_raises_a_warning_until_renewed_or_the_agent_is_removed(
    tmp_path: Path, is_removed: bool
) -> None:
    async with running_receiver(ReceiverHarness(tmp_path, TCP_MONITOR)) as harness:
        await fetch_list(harness, "fra-1", days_left=20)
        await fetch_list(harness, "ams-1.example.org", days_left=40)
        (alert,) = harness.alerts._alerts.values()
        assert (alert.severity, alert.kind) == ("warning", "certificate-expires")
        assert alert.sentence.startswith("the certificate of agent fra-1 expires at 20")
        assert "restart the agent if systemd passes" in alert.next
        if is_removed:
            harness.agents.remove("fra-1")
        await fetch_list(harness, "ams-1.example.org" if is_removed else "fra-1", days_left=40)
        assert not harness.alerts._alerts
