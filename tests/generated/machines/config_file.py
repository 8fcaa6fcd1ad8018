"""Renders the servers and load balancers that an operator would write for a `World`."""

from tests.generated.config_files import format_check_url, render_toml
from tests.generated.machines.fleet import GROUPS, MAIL_TTL_S, ZONE, Machine, Service, World


def render_tables(world: World) -> str:
    # The guard would hold some edits of so few machines, and the other scenarios cover it.
    text = '[guard]\nmax-withdraw-total = "100%"\n'
    used_groups = {service.group for service in (*world.services, *world.released_services)}
    for group in GROUPS:
        if world.fleet.is_named and group in used_groups:
            servers = {m.name: _endpoints(world, m, group) for m in world.members_of(group)}
            text += f"[servers.{group}]\n{render_toml(servers)}"
    for service in world.services:
        text += f'[lb."{service.fqdn}"]\n{render_toml(_settings(world, service))}'
    return text


def _endpoints(world: World, machine: Machine, group: str) -> list[object]:
    addresses = machine.addresses_by_group[group]
    if group != "web":
        return [f"http://{address}:8008/{group}" for address in addresses]
    key, check = ("address", "bare") if world.fleet.detects_checks else ("monitor", "http")
    return [
        {key: format_check_url(check, address), "priority": int(machine.is_standby)}
        for address in addresses
    ]


def _settings(world: World, service: Service) -> dict[str, object]:
    machines = world.members_of(service.group)
    settings: dict[str, object] = {
        "ttl": MAIL_TTL_S if service.group == "mail" else world.fleet.ttl,
    }
    if not (service.is_cname or (world.fleet.detects_checks and service.group == "web")):
        settings["host-header"] = service.fqdn
    if service.enough:
        settings["enough"] = service.enough
    if service.is_cname:
        targets = [f"{label}.{ZONE}" for label in service.target_labels]
        settings["record"] = "CNAME"
        settings["endpoints"] = [
            {"monitor": f"http://{target}/", "priority": priority}
            for priority, target in enumerate(targets or [m.host for m in machines])
        ]
    elif world.fleet.is_named:
        settings["endpoints"] = [service.group]
    else:
        settings["endpoints"] = [e for m in machines for e in _endpoints(world, m, service.group)]
    return settings
