"""Runs real standalone agents, which report to the members over TLS on the in-memory network."""

from pathlib import Path

import trio

from dnslb.agent.agent import HealthAgent, UpstreamSession
from dnslb.agent.upstream import UpstreamClient
from dnslb.cli.certificates.ca import CertificateAuthority, CertificateRequest, create_ca
from dnslb.daemon import source_factory
from dnslb.net.tls import TlsFiles, client_context
from tests.fake_clock import FakeClock
from tests.generated.config_files import AGENT_PORT, member_address
from tests.generated.expectations import AGENT_SYNC_INTERVAL_S
from tests.generated.ground_truth import GroundTruth
from tests.generated.network import MEMBER

_CERTIFICATE_VALIDITY_DAYS = 36_500
"""OpenSSL reads the real clock, so a certificate must be valid in both times."""


class StandaloneAgentRunner:
    def __init__(self, truth: GroundTruth, directory: Path, start_wall: float) -> None:
        self._truth, self._start_wall = truth, start_wall
        self._pki_dir = directory / "pki"
        self._agent_names = truth.scenario.agent_ids[truth.scenario.members :]
        self._scopes_by_agent: dict[str, trio.CancelScope] = {}
        if self._agent_names:
            self._issue_certificates()

    def _issue_certificates(self) -> None:
        create_ca(self._pki_dir, _CERTIFICATE_VALIDITY_DAYS, self._start_wall)
        authority = CertificateAuthority(self._pki_dir, self._start_wall)
        for name in self._truth.scenario.agent_ids:
            role, hosts = (
                ("agent", ()) if name in self._agent_names else ("member", (member_address(name),))
            )
            authority.issue_to_files(
                CertificateRequest(name, role, hosts, _CERTIFICATE_VALIDITY_DAYS)
            )

    def reconcile_agents(self, nursery: trio.Nursery) -> None:
        """Start and stop agents. They run even before the first member does."""
        for name in self._agent_names:
            if name in self._truth.stopped_agents or self._truth.are_agents_restarting:
                if name in self._scopes_by_agent:
                    self._scopes_by_agent.pop(name).cancel()
            elif name not in self._scopes_by_agent:
                self._scopes_by_agent[name] = trio.CancelScope()
                nursery.start_soon(self._run_agent, name, self._scopes_by_agent[name])

    async def _run_agent(self, name: str, scope: trio.CancelScope) -> None:
        """Do what `dnslb.agent.main` does, apart from handling signals."""
        MEMBER.set(name)
        pki_dir, clock = self._pki_dir, FakeClock(wall_at=self._start_wall)
        tls_files = TlsFiles(
            ca=pki_dir / "ca.crt", cert=pki_dir / f"{name}.crt", key=pki_dir / f"{name}.key"
        )
        tls_context, member_ids = client_context(tls_files), self._truth.scenario.member_ids
        first_index = self._agent_names.index(name) % len(member_ids)
        urls = [
            f"https://{member_address(member)}:{AGENT_PORT}/"
            for member in member_ids[first_index:] + member_ids[:first_index]
        ]
        agent_prober = source_factory.Prober(name, clock=clock)
        agent = HealthAgent(
            [
                UpstreamSession(UpstreamClient(url, name, lambda: tls_context), interval_s=1)
                for url in urls
            ],
            agent_prober,
            clock,
            sync_interval_s=AGENT_SYNC_INTERVAL_S,
            recheck_if_up=agent_prober.recheck_if_up,
            force_recheck=agent_prober.force_recheck,
        )
        with scope:
            await agent.run()
