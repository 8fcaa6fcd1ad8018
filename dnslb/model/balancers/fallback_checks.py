"""Builds the port checks that show whether the agents can reach a name's fallback.

They tell an outage from a failure of the agents' own network (`decide/selection/fallback_hold.py`).
A fallback often belongs to a third party, so they only connect, and keep no connection open.
"""

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.monitor import HTTP_PORTS, HTTP_PROTOCOLS, TCP_PROTOCOLS, Monitor

INTERVAL_S = 2.0
TIMEOUT_S = 2.0


def fallback_checks(lb: LoadBalancer) -> tuple[Monitor, ...]:
    """Return the checks of a name's fallback; none if its first address has no TCP check."""
    if lb.policy.when_all_down != "fallback" or not lb.endpoints:
        return ()
    ports = sorted(_service_ports(lb))
    return tuple(_port_check(host, port) for host in lb.policy.fallback for port in ports)


def _port_check(host: str, port: int) -> Monitor:
    return Monitor(
        "tcp", host, port, interval_s=INTERVAL_S, timeout_s=TIMEOUT_S, rise=1, fall=1, hold=False
    )


def _service_ports(lb: LoadBalancer) -> set[int]:
    """Return the ports that a name's clients may use. An HTTP check may use a management port."""
    monitors = [e.monitor for e in lb.endpoints if e.address == lb.addresses[0]]
    ports = {monitor.port for monitor in monitors if monitor.protocol in TCP_PROTOCOLS}
    has_http = any(monitor.protocol in HTTP_PROTOCOLS for monitor in monitors)
    if has_http and ports.isdisjoint(HTTP_PORTS.values()):
        ports.update(HTTP_PORTS.values())
    return ports
