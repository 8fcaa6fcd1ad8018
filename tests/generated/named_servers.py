"""Decides which of a scenario's addresses share a machine in ``[servers]``."""

from tests.generated.scenario import Scenario

UNNAMED_SERVER = 5
"""The server that never has a name, so that files mix both forms."""


def machine_servers(scenario: Scenario, server: int) -> tuple[int, ...]:
    """Return the servers of the named machine that has ``server``, or nothing if it has no name.

    The neighbours 1 and 2, 3 and 4, and so on are one machine if their address families differ.
    With an odd seed, they always are.
    """
    if not scenario.names_servers or server == UNNAMED_SERVER:
        return ()
    pair = (server, server + 1) if server % 2 else (server - 1, server)
    is_dual_stack = len(set(pair).intersection(scenario.ipv6)) == 1
    is_one_machine = is_dual_stack or scenario.seed % 2
    return pair if is_one_machine and UNNAMED_SERVER not in pair else (server,)


def machine_name(scenario: Scenario, server: int) -> str:
    servers = machine_servers(scenario, server)
    return f"web{servers[0]}" if servers else ""


def inventory(scenario: Scenario) -> dict[str, list[object]]:
    """Return a group that no name lists. It names the addresses that are only discovered."""
    servers = {step.server for step in scenario.steps if step.server}
    servers.update(server for name in scenario.names for server in (*name.servers, *name.standby))
    return {
        machine_name(scenario, server): [*map(scenario.address, machine)]
        for server in sorted(servers)
        if (machine := machine_servers(scenario, server))
    }
