"""The form that reloads the configuration."""

import json
import shlex
from types import SimpleNamespace

import pytest

from dnslb.control.reload_requests import ReloadOptions
from dnslb.control.request_parsing import parse_reload_request
from dnslbctl.console.forms.reload import build_reload_form


@pytest.mark.parametrize(
    ("election", "choices", "flags"),
    [
        ("singleton", {}, []),
        ("k8s", {}, ["--all"]),
        ("raft", {}, ["--all"]),
        ("raft", {"mode": "check", "unreachable": "skip"}, ["--all", "--check", "--yes"]),
    ],
)
def test_request_matches_the_command_line_that_is_shown(election, choices, flags) -> None:
    model = SimpleNamespace(status={"election": election})
    form = build_reload_form(model)
    evaluation = form.evaluate_input({f.name: f.value for f in form.fields} | choices, model)
    assert shlex.split(evaluation.cli_line) == ["dnslbctl", "reload", *flags]
    options = parse_reload_request(json.dumps(evaluation.request.body).encode())
    assert options == ReloadOptions("--all" in flags, "--check" in flags, "--yes" in flags)
