"""Settings and monitor lists decode as msgspec decodes them, and their equal parts are shared."""

import json
from dataclasses import asdict
from pathlib import Path

import msgspec
import pytest

from dnslb.election.state_codec import DECODING_ERRORS
from dnslb.journal.codec.line_format import MonitorListLine, SettingsLine
from dnslb.journal.codec.omitted_defaults import encode_without_defaults
from dnslb.journal.codec.shared_values import decode_sharing
from dnslb.journal.reader import read_lines
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.state.decision_settings import Settings
from tests.decide.controller_sim import make_balancer
from tests.repository import ROOT

STORED_DIRECTORIES = sorted((ROOT / "tests/journal/stored").iterdir())


def assert_decodes_like_msgspec(raw_json: msgspec.Raw, value_type: type) -> None:
    expected = msgspec.json.decode(raw_json, type=value_type)
    decoded = decode_sharing(raw_json, value_type)
    assert decoded == expected
    # This text also has the fields that equality ignores, and tells 1 from 1.0.
    assert repr(asdict(decoded)) == repr(asdict(expected))


@pytest.mark.parametrize("directory", STORED_DIRECTORIES, ids=lambda path: path.name)
def test_journals_of_earlier_releases_decode_unchanged(directory: Path) -> None:
    paths = directory.rglob("0*.jsonl*")
    lines = [line for path in paths for line in read_lines(path, ("settings", "monitors"))]
    assert lines
    for line in lines:
        if isinstance(line, SettingsLine):
            assert_decodes_like_msgspec(line.settings, Settings)
        elif isinstance(line, MonitorListLine):
            assert_decodes_like_msgspec(line.monitors, MonitorList)


def test_names_share_their_equal_endpoints_and_policy() -> None:
    settings = Settings(
        (
            make_balancer("a.example.org", "192.0.2.1", "192.0.2.2"),
            make_balancer("b.example.org", "192.0.2.1", "192.0.2.3"),
        )
    )
    decoded = decode_sharing(encode_without_defaults(settings), Settings)
    assert decoded == settings
    first, second = decoded.loadbalancers
    assert first.endpoints[0] is second.endpoints[0]
    assert first.policy is second.policy


@pytest.mark.parametrize(
    "lb",
    [
        {"name": "a.example.org"},
        {"name": "a.example.org", "endpoints": []},
        {"name": "a.example.org", "endpoints": {}},
        {"name": "a.example.org", "endpoints": [None]},
        {"name": 1, "endpoints": [], "fault": "invalid port"},
    ],
)
def test_invalid_settings_raise_a_decoding_error(lb: dict[str, object]) -> None:
    raw_json = msgspec.Raw(json.dumps({"loadbalancers": [lb]}))
    with pytest.raises(DECODING_ERRORS):
        decode_sharing(raw_json, Settings)
