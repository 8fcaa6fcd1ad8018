"""Raises alerts for the TLS certificates of endpoints and of checks that expire soon."""

from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import UTC, datetime

from dnslb.advice.check_failures import client_cert_expiry_warning
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.daemon.alerters.expired_everywhere import passing_with_expired, without_current_peer
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import Report
from dnslb.ports import Alerts
from dnslb.sources.prober.checks.web.request_target import server_name

EXPIRY_KIND = Kind.CERTIFICATE_EXPIRES
ALERTS_MAX = 20
_RENEW_STEP = (
    "renew the certificate, reload the server, and check why automatic renewal did not run"
)
_NEXT_STEP = (
    f"{_RENEW_STEP}; if the server's own certificate is valid for longer, replace its intermediate "
    "or root certificate"
)


class CertificateExpiryAlerter:
    """Keeps one alert per certificate expiry date, since many endpoints may share a certificate.

    ``names_with_clients`` returns the names of a check whose clients see the server's certificate,
    and not that of a proxy.
    """

    def __init__(
        self,
        alerts: Alerts,
        names_with_clients: Callable[[Monitor], Iterable[LoadBalancer]] = lambda _: (),
    ) -> None:
        self._alerts = alerts
        self._names_with_clients = names_with_clients
        # The checks of the names that have no working server with a current certificate.
        self._critical_by_agent: dict[str, frozenset[Monitor]] = {}
        self._expired_count = 0
        self._expiries_by_agent: dict[str, Mapping[Monitor, float]] = {}
        self._expiry_dates: frozenset[str] = frozenset()
        self._own_expiries_by_path: Mapping[str, float] = {}

    def set_client_expiries(self, expiries_by_path: Mapping[str, float]) -> None:
        """Update the alerts for this instance's client certificates, given by path."""
        if expiries_by_path == self._own_expiries_by_path:
            return
        for path in self._own_expiries_by_path.keys() - expiries_by_path.keys():
            self._alerts.clear(EXPIRY_KIND, path)
        self._own_expiries_by_path = expiries_by_path
        for path, expires_wall in expiries_by_path.items():
            message = client_cert_expiry_warning(path, expires_wall)
            self._alerts.put("warning", EXPIRY_KIND, path, message, "renew the client certificate")

    def add_report(self, report: Report, agents: Collection[str]) -> None:
        """Update the alerts from a health report.

        Data from agents that are not in ``agents`` is dropped.
        """
        if not report.has_all_results:
            # Wait for a complete report, because a newly started agent has not seen all
            # certificates yet.
            return
        by_agent = {
            name: expiries for name, expiries in self._expiries_by_agent.items() if name in agents
        }
        by_agent.pop(report.agent, None)
        if report.cert_expiries and report.agent in agents:
            monitors = report.monitors.monitors
            by_agent[report.agent] = {monitors[i]: ts for i, ts in report.cert_expiries.items()}
        critical = {name: self._critical_by_agent.get(name, frozenset()) for name in by_agent}
        if report.agent in critical:
            critical[report.agent] = self._find_critical(report)
        now_wall = report.arrived_wall
        expired_count = sum(ts <= now_wall for times in by_agent.values() for ts in times.values())
        state = by_agent, critical, expired_count
        if state != (self._expiries_by_agent, self._critical_by_agent, self._expired_count):
            self._expiries_by_agent, self._critical_by_agent, self._expired_count = state
            self._update_alerts(now_wall)

    def _find_critical(self, report: Report) -> frozenset[Monitor]:
        expired = passing_with_expired(report)
        lbs = {lb.name: lb for monitor in expired for lb in self._names_with_clients(monitor)}
        return frozenset(
            m for lb in lbs.values() for m in without_current_peer(lb, expired, report)
        )

    def _update_alerts(self, now_wall: float) -> None:
        expiries: dict[Monitor, float] = {}
        for agent_expiries in self._expiries_by_agent.values():
            for monitor, ts in agent_expiries.items():
                expiries[monitor] = min(ts, expiries.get(monitor, ts))
        by_day: dict[str, list[Monitor]] = {}
        for monitor in sorted(expiries, key=lambda m: (expiries[m], _label(m), m.host)):
            day = datetime.fromtimestamp(expiries[monitor], UTC).date().isoformat()
            by_day.setdefault(day, []).append(monitor)
        critical = frozenset().union(*self._critical_by_agent.values())
        days = sorted(by_day, key=lambda day: critical.isdisjoint(by_day[day]))[:ALERTS_MAX]
        for day in self._expiry_dates.difference(days):
            self._alerts.clear(EXPIRY_KIND, day)
        self._expiry_dates = frozenset(days)
        for day in days:
            if unreplaced := [monitor for monitor in by_day[day] if monitor in critical]:
                message = (
                    f"the certificate of {_describe_owners(unreplaced)} expired on {day}, and no "
                    "working server of the name has a current one"
                )
                self._alerts.put("critical", EXPIRY_KIND, day, message, _RENEW_STEP)
                continue
            verb = "expired" if expiries[by_day[day][-1]] <= now_wall else "expires"
            message = f"the certificate chain of {_describe_owners(by_day[day])} {verb} on {day}"
            self._alerts.put("warning", EXPIRY_KIND, day, message, _NEXT_STEP)


def _label(monitor: Monitor) -> str:
    """Return the website whose certificate a check requests, or its URL if it sends no name."""
    name = server_name(monitor)
    return _url_of(monitor) if name == monitor.host else name


def _url_of(monitor: Monitor) -> str:
    return f"{monitor.service}://{monitor.host_port}" if monitor.service else monitor.url


def _describe_owners(monitors: Collection[Monitor]) -> str:
    """List the websites with their addresses, and the URLs of the checks that send no name."""
    owners = []
    for label, checks in group_by(monitors, _label).items():
        hosts = list(dict.fromkeys(check.host for check in checks if label != _url_of(check)))
        owners.append(f"{label} (at {join_limited(hosts, 2)})" if hosts else label)
    return join_limited(owners, 3)
