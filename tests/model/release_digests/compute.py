"""Print every digest that the installed dnslb computes for the configurations in this directory.

    VENV/bin/python -I tests/model/release_digests/compute.py 0.2.0 > .../0.2.0.json

The JSON files are the output of the released wheels. Never regenerate them from the source tree.
"""

import contextlib
import importlib
import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DIGESTS_DIR = Path(__file__).resolve().parent
RAFT_ARGS = ("-election", "raft", "-raft-address", "127.0.0.1:1", "-raft-dir", "/")
SETTINGS_BY_PROVIDER = {
    "file": 'file-dir = "/"',
    "bind": 'bind-server = "[2001:db8::53]:5353"\nbind-key-file = "tsig.key"',
    "autodns": 'autodns-username = "u"\nautodns-password = "env:SECRET"\nautodns-context = 7',
    "octodns": (
        'octodns-class = "octodns.provider.yaml.YamlProvider"\n[octodns]\ntoken = "env:SECRET"\n'
        'more = { list = [1, 2.5, true, "env:SECRET", ["a"], []], empty = {} }'
    ),
    "powerdns": 'powerdns-key = "env:SECRET"',
}


NEW_NAME_BY_OLD = {
    "prints_of": "load_balancer_digests",
    "parts_of": "digest_parts",
    "held_id": "held_change_id",
    "Change": "RRsetChange",
}
"""Today's names of functions and classes that the releases know by another name."""


def is_at_least(release: str, minimum: str) -> bool:
    """Compare two versions by their numbers. A release's environment may lack `packaging`."""
    return tuple(map(int, release.split("."))) >= tuple(map(int, minimum.split(".")))


def find_symbol(name: str, *modules: str) -> Any:
    """Return a function or class from the first module that has it; releases moved them."""
    for module in modules:
        for candidate in (NEW_NAME_BY_OLD.get(name, name), name):
            with contextlib.suppress(ModuleNotFoundError, AttributeError):
                return getattr(importlib.import_module(f"dnslb.{module}"), candidate)
    raise LookupError(name)


def load_test_config(path: Path, *flags: str) -> Any:
    load_config = find_symbol("load_config", "config.load", "daemon.load")
    return load_config(["-cfg", str(path), "-instance-id", "m1", *flags], {"SECRET": "s3cret"})


def cluster_digests(path: Path, release: str) -> dict[str, object]:
    config = load_test_config(path, *RAFT_ARGS)
    digest_lb = find_symbol(
        "prints_of",
        "decide.changes.config_digests",
        "decide.changes.active_config",
        "decide.state.active_config",
        "decide.state.precedent",
        "decide.precedent",
        "decide.diff",
    )
    lbs = config.loadbalancers
    digests_by_kind = {
        "digest": config.digest,
        "stored": {lb.name: digest_lb(lb).hex() for lb in lbs},
        "monitor ids": {lb.name: [endpoint.monitor.id for endpoint in lb.endpoints] for lb in lbs},
    }
    if is_at_least(release, "0.3.0"):
        digests_by_kind["parts"] = find_symbol("parts_of", "config.digests", "config.parts")(config)
    return digests_by_kind


def provider_digests(release: str) -> dict[str, str]:
    digests_by_provider = {}
    for provider, settings in SETTINGS_BY_PROVIDER.items():
        if is_at_least(release, "0.3.0" if provider == "powerdns" else "0.2.0"):
            path = Path("provider.toml")
            path.write_text(f'provider = "{provider}"\nowner-id = "o"\n{settings}\n')
            config = load_test_config(path, "-election", "singleton")
            name = "destination_digest" if hasattr(config, "destination_digest") else "place"
            digests_by_provider[provider] = getattr(config, name)
    return digests_by_provider


def change_ids(release: str) -> dict[str, str]:
    rrset, rrset_key, change_class, plan_class = (
        find_symbol(name, "model.dns.records", "model.records", "model.rrset", "model.plan")
        for name in ("RRset", "RRsetKey", "Change", "Plan")
    )
    zone, key = "example.org", rrset_key("www.example.org", "A")
    one_address, two_addresses = ("192.0.2.1",), ("192.0.2.1", "192.0.2.2")
    changes = (
        change_class(key, rrset(key, 60, two_addresses), rrset(key, 30, one_address), "", "health"),
        change_class(key, None, rrset(key, 30, two_addresses), "", "health"),
    )
    change_id = find_symbol(
        "change_id",
        "decide.status.change_history",
        "decide.change_status_tracker",
        "decide.people.history",
        "decide.history",
        "decide.ledger",
    )
    guard_modules = "decide.guard.withdrawal_guard", "decide.withdrawal_guard", "decide.guard"
    apply_modules = "cli.zones.plan_apply", "cli.plan_apply", "cli.apply"
    ids = {
        "plan": plan_class(zone, changes, 1).id,
        "change": change_id(zone, changes[0]),
        "held change": find_symbol("held_id", *guard_modules)("guard", zone, key, two_addresses, 3),
    }
    if is_at_least(release, "0.2.0"):
        net_change = find_symbol("NetChange", *apply_modules)(
            zone, *key, two_addresses, one_address, 30
        )
        ids["apply"] = find_symbol("plan_id", *apply_modules)([net_change])
    return ids


@contextlib.contextmanager
def example_directory() -> Iterator[None]:
    """Work in a directory with the files that the configurations refer to."""
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        Path("ca.pem").write_text((DIGESTS_DIR / "ca.pem").read_text())
        Path("tsig.key").touch(0o600)
        Path("tsig.key").write_text('key "k" { algorithm hmac-sha256; secret "YQ=="; };')
        yield


def compute_digests(release: str) -> dict[str, object]:
    """Return the digests of everything that this release supports."""
    with example_directory():
        paths = [
            path for path in sorted(DIGESTS_DIR.glob("*.toml")) if is_at_least(release, path.stem)
        ]
        return {
            **{path.name: cluster_digests(path, release) for path in paths},
            "providers": provider_digests(release),
            "ids": change_ids(release),
        }


if __name__ == "__main__":
    sys.stdout.write(json.dumps(compute_digests(sys.argv[1]), indent=1) + "\n")
