"""Computes digests of the parts of a configuration, so that members can locate differences."""

from collections.abc import Mapping
from dataclasses import replace

import msgspec

from dnslb.config.config import Config
from dnslb.config.syntax.errors import format_key_path
from dnslb.config.syntax.value_parsing import Secret
from dnslb.model.fingerprint import digest_of
from dnslb.model.grouping import group_pairs

_OTHER_SHARED_FLAGS = (
    Config.owner_id,
    Config.adopt_existing,
    Config.drift,
    Config.report_max_age_s,
    Config.warn_below,
)


def digest_parts(config: Config) -> dict[str, dict[str, str]]:
    """Return a digest of each item that `Config.digest` covers, grouped by subject.

    A subject is a load balancer, a ``[discover]`` table, a named server, "agents", "anchors" or
    "guard". The items of a load balancer are its addresses, its discovery sources and "options",
    which include `LoadBalancer.name_settings`.
    """
    digests: dict[str, dict[str, str]] = {}
    for lb in config.loadbalancers:
        fingerprints = group_pairs((e.address, e.fingerprint()) for e in lb.endpoints)
        for server in lb.auto_checks.servers:
            fingerprints[server.address].append(server.fingerprint())
            if lb.auto_checks.options_path:
                fingerprints[server.address].append(lb.auto_checks.options_path)
        for source in lb.sources:
            fingerprints.setdefault(source.place, []).append(source.fingerprint())
        digests[lb.name] = {address: _digest(entries) for address, entries in fingerprints.items()}
        options = (lb.policy, *lb.name_settings.items()) if lb.name_settings else lb.policy
        digests[lb.name]["options"] = _digest(options)
    for table in config.name_tables:
        digests[format_key_path(("discover", table.domain))] = {"options": _digest(table)}
    for address, server_name in config.server_by_address.items():
        digests.setdefault(f"the server {server_name}", {})[address] = ""
    digests["agents"] = dict.fromkeys(config.agents, "")
    digests["anchors"] = {anchor.url: _digest(anchor) for anchor in config.anchors}
    digests["guard"] = {"options": _digest(config.guard)}
    return digests


def digest_other_settings(config: Config, salt: str) -> dict[str, str]:
    """Return a digest of each setting that members should share, but `Config.digest` omits.

    ``[notify]`` has secrets, so these digests are compared once, with a new ``salt``.
    """
    values = {
        "[notify]": config.notify and replace(config.notify, warnings=()),
        "[steer]": config.steered_names,
        "the provider": [(c.provider_name, c.provider, c.zones) for c in config.provider_configs],
        **{flag.key: getattr(config, flag.field_name) for flag in _OTHER_SHARED_FLAGS},
    }
    encoder = msgspec.json.Encoder(enc_hook=_to_builtin, order="deterministic")
    return {setting: _digest((salt, encoder.encode(value))) for setting, value in values.items()}


def _to_builtin(value: object) -> object:
    if isinstance(value, Secret):
        return value.reveal()
    return dict(value) if isinstance(value, Mapping) else str(value)


def _digest(value: object) -> str:
    return digest_of(value, 6).hex()
