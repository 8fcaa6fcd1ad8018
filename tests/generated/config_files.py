"""Renders the files that an operator would write for the current state of a `GroundTruth`."""

import json
from collections.abc import Mapping
from pathlib import Path

from tests.generated import declarations, named_servers, receiver
from tests.generated.ground_truth import Balancer, GroundTruth, ServerEntry
from tests.generated.scenario import (
    ANCHOR_SERVER,
    AUTO_CHECKS,
    FALLBACK_ADDRESS,
    HOSTS_ZONE,
    HTTP_CHECKS,
    Name,
    Provider,
    Scenario,
    internal_address,
)

AGENT_PORT = 8443


def format_check_url(check: str, host: str) -> str:
    if check in AUTO_CHECKS:
        return host
    host = f"[{host}]" if ":" in host else host
    suffix_by_protocol = {"tcp": ":80", "tls": ":443", "none": ":80", "exec": ":80/bin/true"}
    return f"{check}://{host}{suffix_by_protocol.get(check, '')}"


def check_port(entry: ServerEntry) -> int:
    return 8000 + entry.check_revision if entry.check_revision else 80


def entry_check_url(balancer: Balancer, entry: ServerEntry) -> str:
    """Return an endpoint's check. An edit changes a configured page, and otherwise the port."""
    name = balancer.name
    host = internal_address(entry.server) if name.source == "table" else entry.value
    if not entry.check_revision:
        return format_check_url(name.check, host)
    if name.check in HTTP_CHECKS and name.source != "file" and not name.is_discovered:
        return f"{format_check_url(name.check, host)}/v{entry.check_revision}"
    return f"{name.check}://{f'[{host}]' if ':' in host else host}:{check_port(entry)}"


def render_toml(settings: dict[str, object]) -> str:
    return "".join(f"{key} = {_render_toml_value(value)}\n" for key, value in settings.items())


def _render_toml_value(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f'"{k}" = {_render_toml_value(v)}' for k, v in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_render_toml_value, value)) + "]"
    return json.dumps(value)


def write_config_files(
    truth: GroundTruth, directory: Path, settings_by_provider: Mapping[Provider, dict[str, object]]
) -> None:
    """Write the targets files, and the file ``MEMBER.toml`` of each member that is not outdated."""
    _write_targets_files(truth, directory)
    lb_toml = _render_load_balancer_tables(truth, directory)
    write_member_files(truth, directory, settings_by_provider, lb_toml)


def write_member_files(
    truth: GroundTruth,
    directory: Path,
    settings_by_provider: Mapping[Provider, dict[str, object]],
    lb_toml: str,
) -> None:
    """Write the members' files, which end with the tables in ``lb_toml``."""
    tables_toml = "".join(
        _render_provider_toml(*provider_and_settings)
        for provider_and_settings in settings_by_provider.items()
    )
    tables_toml += f'[notify]\nwebhook = "{receiver.URL}"\n'
    tables_toml += lb_toml
    for member in truth.scenario.member_ids:
        if member != truth.outdated_member:
            settings = _member_settings(truth.scenario, directory, member)
            settings |= _agent_settings(truth.scenario, directory, member)
            (directory / f"{member}.toml").write_text(render_toml(settings) + tables_toml)


def _render_provider_toml(provider: Provider, settings: dict[str, object]) -> str:
    if not provider.name:
        return render_toml({"provider": provider.kind} | settings)
    table = {"type": provider.kind, "zones": list(provider.zones)} | settings
    return f"[provider.{provider.name}]\n{render_toml(table)}"


def member_address(member: str) -> str:
    return f"127.0.0.{member[1]}"


def _agent_settings(scenario: Scenario, directory: Path, member: str) -> dict[str, object]:
    settings = (
        {"anchors": [format_check_url("tcp", scenario.address(ANCHOR_SERVER))]}
        if scenario.anchors
        else {}
    )
    if not scenario.agents:
        return settings
    return settings | {
        "agents": scenario.agent_ids,
        "healthd-listen": f"{member_address(member)}:{AGENT_PORT}",
        "healthd-ca": f"{directory}/pki/ca.crt",
        "healthd-crt": f"{directory}/pki/{member}.crt",
        "healthd-key": f"{directory}/pki/{member}.key",
    }


def _member_settings(scenario: Scenario, directory: Path, member: str) -> dict[str, object]:
    settings = {
        "instance-identifier": member,
        "control-socket": str(directory / f"{member}.sock"),
        "port": 0,
        "owner-id": "generated",
        **({"warn-below": "100%"} if scenario.warns_below else {}),
        **({} if scenario.journal else {"journal-max-age": 0}),
    }
    if scenario.members == 1:
        return settings | {"election": "singleton", "state-dir": str(directory / "state" / member)}
    if scenario.lease_s:
        return settings | {
            "election": "k8s",
            "state-dir": str(directory / "state" / member),
            "k8s-lock-namespace": "dns",
            "k8s-lease-duration": scenario.lease_s,
            "k8s-renew-deadline": scenario.renew_deadline_s,
            "k8s-retry-period": scenario.retry_period_s,
        }
    return settings | {
        "election": "raft",
        "raft-dir": str(directory / "state"),
        "raft-address": f"{member_address(member)}:7000",
        "raft-first-members": [
            f"{peer}={member_address(peer)}:7000" for peer in scenario.member_ids
        ],
        "raft-profile": scenario.raft_profile,
    }


def _render_load_balancer_tables(truth: GroundTruth, directory: Path) -> str:
    text = "" if truth.scenario.guard else '[guard]\nmax-withdraw-total = "100%"\n'
    groups = [named_servers.inventory(truth.scenario)] if truth.scenario.names_servers else []
    for fqdn, balancer in truth.balancers_by_name.items():
        if not balancer.name.is_discovered:
            settings = _endpoint_settings(truth.scenario, balancer, directory)
            settings |= _policy_settings(balancer.name)
            if balancer.name.source in ("static", "table"):
                settings["endpoints"] = _grouped_endpoints(truth.scenario, balancer, groups)
            text += f'[lb."{fqdn}"]\n{render_toml(settings)}'
    for domain, names in truth.scenario.names_by_domain.items():
        settings = declarations.discover_table_settings(truth.scenario, domain, directory)
        text += f'[discover."{domain}"]\n{render_toml(settings | _policy_settings(names[0]))}'
    for index, group in enumerate(groups):
        text += f"[servers.group{index}]\n{render_toml(group)}" if group else ""
    return text


def _grouped_endpoints(
    scenario: Scenario, balancer: Balancer, groups: list[dict[str, list[object]]]
) -> list[object]:
    """Return a name's endpoints with a group for the named ones, which is added if it is new."""
    group: dict[str, list[object]] = {}
    for entry, endpoint in zip(
        balancer.listed_entries, _listed_endpoints(scenario, balancer), strict=True
    ):
        group.setdefault(named_servers.machine_name(scenario, entry.server), []).append(endpoint)
    unnamed = group.pop("", [])
    if not group:
        return unnamed
    if group not in groups:
        groups.append(group)
    return [f"group{groups.index(group)}", *unnamed]


def _policy_settings(name: Name) -> dict[str, object]:
    options = {
        "ttl": name.ttl,
        "interval": name.interval,
        "down-after": name.down_after,
        "path": name.check == "bare-path" and "/health",
        "options-path": name.check == "bare-options" and "/health",
        "record": name.source == "cname" and "CNAME",
        "min-published": name.min_published > 1 and name.min_published,
        "when-all-down": name.when_all_down != "keep" and name.when_all_down,
        "fallback": name.when_all_down == "fallback" and [FALLBACK_ADDRESS],
    }
    return {key: value for key, value in options.items() if value}


def _endpoint_settings(
    scenario: Scenario, balancer: Balancer, directory: Path
) -> dict[str, object]:
    name = balancer.name
    check_query = f"check={name.check}:80&kubeconfig={directory}/kubeconfig"
    match name.source:
        case "host":
            return {"endpoints": [format_check_url(name.check, f"{name.label}.{HOSTS_ZONE}")]}
        case "srv":
            # Otherwise the port check of a discovered web port would also request the front page.
            only_port = {"host-header": ""} if name.check == "tcp" else {}
            return {"endpoints-from": f"srv://{srv_record_name(balancer)}", **only_port}
        case "file":
            sources = [f"{directory}/{label}.json" for label in (name.label, "empty")]
        case "nodes":
            sources = [
                f"k8s://nodes?selector=pool={pool}&{check_query}" for pool in (name.label, "empty")
            ]
        case "service":
            labels = (name.label.replace(".", "-"), "empty")
            sources = [f"k8s://shop/services/{label}?{check_query}" for label in labels]
        case _:
            return {"endpoints": _listed_endpoints(scenario, balancer)}
    return {"endpoints-from": sources if name.empty_source else sources[0]}


def _listed_endpoints(scenario: Scenario, balancer: Balancer) -> list[object]:
    name = balancer.name
    standby_machines = {
        named_servers.machine_name(scenario, entry.server)
        for entry in balancer.listed_entries
        if entry.priority
    } - {""}
    endpoints = []
    for entry in balancer.listed_entries:
        table: dict[str, object] = {"monitor": entry_check_url(balancer, entry)}
        if name.source == "table":
            table["address"] = entry.value
        # Without a priority of its own, an endpoint would get that of its machine's standby.
        if entry.priority or named_servers.machine_name(scenario, entry.server) in standby_machines:
            table["priority"] = entry.priority
        if entry.site:
            table["site"] = entry.site
        endpoints.append(table if len(table) > 1 else table["monitor"])
    return endpoints


def srv_record_name(balancer: Balancer) -> str:
    service = "web" if balancer.name.check == "tcp" else balancer.name.check
    return f"_{service}._tcp.{balancer.name.label}.{HOSTS_ZONE}"


def _target_group(
    balancer: Balancer, entry: ServerEntry, labels: dict[str, str]
) -> dict[str, object]:
    labels = labels | {"priority": str(entry.priority), "site": entry.site}
    return {"targets": [entry_check_url(balancer, entry)], "labels": labels}


def _write_targets_files(truth: GroundTruth, directory: Path) -> None:
    """Write the targets files whose content has changed."""
    groups_by_label: dict[str, list[object]] = {"empty": []}
    groups_by_label |= {domain: [] for domain in truth.scenario.names_by_domain}
    for balancer in truth.balancers_by_name.values():
        name = balancer.name
        if name.source == "file":
            groups_by_label[name.label] = [
                _target_group(balancer, entry, {}) for entry in balancer.listed_entries
            ]
        elif entries := declarations.entries_by_kind(balancer).get("targets"):
            labels = declarations.file_labels(truth.scenario, name)
            groups_by_label[name.domain] += [
                _target_group(balancer, entry, labels) for entry in entries
            ]
    for label, groups in groups_by_label.items():
        path, text = directory / f"{label}.json", json.dumps(groups)
        if (label, "targets") in truth.source_faults:
            text = text[: len(text) // 2]
        if not path.exists() or path.read_text() != text:
            (directory / "new").write_text(text)
            (directory / "new").replace(path)
