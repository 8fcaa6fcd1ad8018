"""Raises alerts for the certificates that agents present, which their own hosts can only log."""

from collections.abc import Collection

from dnslb.api.alert_kinds import Kind
from dnslb.net.certificate_validity import Validity
from dnslb.ports import Alerts


class AgentCertificateAlerter:
    """Keeps one alert for each agent whose latest request had a certificate that expires soon."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self._expiring_agents: set[str] = set()

    def record(self, agent: str, validity: Validity, now_wall: float) -> None:
        """Raise or clear an agent's alert, given the certificate of an accepted request."""
        if not validity.expires_soon(now_wall):
            self.retain(self._expiring_agents - {agent})
            return
        self._expiring_agents.add(agent)
        message = (
            f"the certificate of agent {agent} {validity.describe(now_wall)}; without a valid "
            "certificate, that agent loses its vote"
        )
        next_step = (
            f"renew it (dnslb pki issue {agent} --role agent), and install it on the agent; "
            "restart the agent if systemd passes the file as a credential"
        )
        self._alerts.put("warning", Kind.CERTIFICATE_EXPIRES, f"agent {agent}", message, next_step)

    def retain(self, agents: Collection[str]) -> None:
        """Clear the alerts of all other agents."""
        for agent in self._expiring_agents.difference(agents):
            self._expiring_agents.remove(agent)
            self._alerts.clear(Kind.CERTIFICATE_EXPIRES, f"agent {agent}")
