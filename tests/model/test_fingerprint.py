"""Digests are those of the released versions, whatever the classes and fields are called."""

import enum
import json
import subprocess
import sys
from collections import OrderedDict
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from dnslb.config.tables.loadbalancers import LoadBalancerReader
from dnslb.config.tables.table_keys import ALL_LB_KEYS, ENDPOINT_KEYS, GUARD_KEYS
from dnslb.decide.changes.active_config import ActiveConfigTracker
from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.model.fingerprint import fingerprint
from dnslb.model.state.decision_rows import ConfigDigests
from tests.model.release_digests.compute import (
    DIGESTS_DIR,
    RAFT_ARGS,
    compute_digests,
    example_directory,
    load_test_config,
)
from tests.repository import ROOT


def golden_digests(release: str) -> Any:
    return json.loads((DIGESTS_DIR / f"{release}.json").read_text())


@pytest.mark.parametrize("release", [f"0.{minor}.0" for minor in range(1, 13)])
def test_digests_equal_those_of_the_release(release: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # These releases had no default host. The next test covers what it changes.
    monkeypatch.setattr(LoadBalancerReader, "_default_host", lambda *_, **__: "")
    assert compute_digests(release) == golden_digests(release)


def test_digests_equal_those_of_0_13_0() -> None:
    assert compute_digests("0.13.0") == golden_digests("0.13.0")


def test_default_host_holds_no_change_after_an_upgrade() -> None:
    with example_directory():
        settings_by_file = {
            path.name: load_test_config(path, *RAFT_ARGS).to_settings()
            for path in DIGESTS_DIR.glob("*.toml")
        }
    changed_names = set()
    for file_name, settings in settings_by_file.items():
        golden = golden_digests("0.12.0")[file_name]
        old_digests = {name: bytes.fromhex(text) for name, text in golden["stored"].items()}
        tracker = ActiveConfigTracker()
        tracker.configure(settings, is_leader=False)
        stored = ConfigDigests(golden["digest"], old_digests, frozenset(old_digests))
        tracker.refresh(stored, can_store=True)
        assert [name for name in old_digests if tracker.differs(name)] == []
        changed_names |= {
            lb.name
            for lb in settings.loadbalancers
            if load_balancer_digests(lb) != old_digests[lb.name]
        }
    assert changed_names


@pytest.mark.slow
def test_renaming_classes_and_fields_changes_no_digest() -> None:
    command = [sys.executable, "-m", "tests.model.release_digests.renamed", "0.4.0"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout) == compute_digests("0.4.0")


def test_golden_configurations_use_every_released_setting() -> None:
    # A new key goes here until a release has recorded its digests. These need a private key or a
    # Cloudflare account.
    unreleased_keys = {"client-crt", "client-key", "proxied", "labels", "alerts"}
    config_tokens = {
        word for path in DIGESTS_DIR.glob("*.toml") for word in path.read_text().split()
    }
    assert {*ALL_LB_KEYS, *ENDPOINT_KEYS, *GUARD_KEYS} - config_tokens == unreleased_keys


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ((1, 1.0, True, None, "it's", b"\0"), "(1, 1.0, True, None, \"it's\", b'\\x00')"),
        (((),), "((),)"),
        ([("a",), []], "[('a',), []]"),
        ({"b": {}, "a": [1]}, "{'b': {}, 'a': [1]}"),
    ],
)
def test_builtin_values_have_a_fixed_text(value: object, text: str) -> None:
    assert fingerprint(value) == text


class Pair(NamedTuple):
    left: int
    right: int


class Colour(enum.StrEnum):
    RED = "red"


@pytest.mark.parametrize("value", [Pair(1, 2), Colour.RED, {"a"}, OrderedDict(), Path("/")])
def test_value_without_a_stable_text_is_rejected(value: object) -> None:
    with pytest.raises(TypeError, match="has no fingerprint"):
        fingerprint((1, [value]))
