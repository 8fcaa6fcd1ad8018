"""Renders the tables that the operator of a case would write."""

from tests.generated.config_files import render_toml
from tests.generated.scenario import host_name
from tests.scorecard.case import DOWN_AFTER_S, EXTRA_LABEL, ZONE, Case
from tests.scorecard.world import MAINTENANCE_ADDRESSES

_KEYS_BY_SETTING = {
    "defaults": {},
    "down-after": {"down-after": DOWN_AFTER_S},
    "manual": {"failback": "manual"},
    "min-published": {"min-published": "100%"},
}


def render_tables(case: Case, labels: list[str]) -> str:
    text = "" if case.layout == "cname" else f"[servers.web]\n{render_toml(_servers(case))}"
    for label in labels:
        name = f"{label}.{ZONE}"
        keys = _endpoints(case, name) | _policy(case)
        if label == EXTRA_LABEL and case.interruption == "reload":
            keys = {"endpoints": ["none://203.0.113.5:80"]}  # It has nothing to do with the event.
        text += f'[lb."{name}"]\n{render_toml(keys)}'
    return text


def _servers(case: Case) -> dict[str, object]:
    servers: dict[str, object] = {}
    for server, priority in case.priorities.items():
        keys: dict[str, object] = {}
        if priority:
            keys["priority"] = priority
        if case.layout in ("sites", "standby-site"):
            keys["site"] = "fra" if server <= 2 else "ams"
        servers[f"web{server}"] = [
            {"address": address, **keys} if keys else address for address in case.addresses(server)
        ]
    return servers


def _endpoints(case: Case, name: str) -> dict[str, object]:
    if case.layout == "cname":
        targets = [
            {"monitor": f"https://{host_name(server)}/", "priority": priority}
            for server, priority in case.priorities.items()
        ]
        return {"record": "CNAME", "endpoints": targets}
    if case.checks == "url":
        return {"endpoints": ["https://{web}/health"], "host-header": name}
    return {"endpoints": ["web"]}


def _policy(case: Case) -> dict[str, object]:
    keys = dict(_KEYS_BY_SETTING[case.setting])
    if case.layout == "sorry":
        fallback = MAINTENANCE_ADDRESSES if case.family == "dual" else MAINTENANCE_ADDRESSES[:1]
        keys |= {"when-all-down": "fallback", "fallback": list(fallback)}
    return keys
