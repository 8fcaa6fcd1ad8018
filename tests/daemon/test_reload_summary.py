"""A reload reports which servers and names it has changed."""

import pytest

from dnslb.daemon.reload_summary import describe_reload, possible_rename_warnings
from dnslb.model.operator_commands import Override
from tests.config.loading import ConfigLoader

WEB2 = 'web2 = ["192.0.2.2"]\n'
NAMES = '[lb]\n"a.example.org" = ["web"]\n"b.example.org" = { endpoints = ["web"], ttl = 30 }\n'
NAMED = f'[servers.web]\nweb1 = ["192.0.2.1", "2001:db8::1"]\n{WEB2}{NAMES}'
UNNAMED = NAMES.replace('"web"', '"192.0.2.1", "2001:db8::1", "192.0.2.2"')
BOTH = "names: 2 changed"


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        (NAMED, NAMED, []),
        (NAMED.replace(WEB2, ""), NAMED, ["servers added: web2 (192.0.2.2)", BOTH]),
        (NAMED, NAMED.replace(WEB2, ""), ["servers removed: web2 (192.0.2.2)", BOTH]),
        (NAMED, NAMED.replace(".2.2", ".2.9"), ["servers changed: web2 (192.0.2.9)", BOTH]),
        (
            NAMED,
            NAMED.replace("192.0.2.2", "http://192.0.2.2"),
            ["servers changed: web2 (192.0.2.2)", BOTH],
        ),
        (NAMED, NAMED.replace("web2", "app2"), ["servers named: app2 (192.0.2.2)"]),
        (
            NAMED,
            NAMED.replace("30", "60").replace('"a.', '"c.'),
            [
                "names: 1 added, 1 changed, 1 removed",
                "names added: c.example.org",
                "names removed: a.example.org",
            ],
        ),
        (UNNAMED, NAMED, ["servers named: web1 (192.0.2.1, 2001:db8::1), web2 (192.0.2.2)"]),
        (
            UNNAMED,
            UNNAMED.replace(".2.2", ".2.9"),
            ["servers added: 192.0.2.9", "servers removed: 192.0.2.2", BOTH],
        ),
    ],
)
def test_summary_has_only_what_changed(tmp_path, old, new, lines):
    loader = ConfigLoader(tmp_path)
    assert describe_reload(loader.load(old), loader.load(new)) == lines


RENAMED = NAMED.replace("web1", "app1")
REPLACED = RENAMED.replace(".2.1", ".2.9").replace("::1", "::9")
WEB3 = 'web3 = ["192.0.2.3"]\n'


@pytest.mark.parametrize(
    ("new", "kind", "address", "warns"),
    [
        pytest.param(REPLACED, "drain", "192.0.2.1", True, id="drained"),
        pytest.param(REPLACED, "force-down", "192.0.2.1", True, id="forced down"),
        pytest.param(RENAMED.replace("::1", "::9"), "drain", "192.0.2.1", True, id="one address"),
        pytest.param(REPLACED, "force-up", "192.0.2.1", False, id="forced up"),
        pytest.param(REPLACED, "drain", "192.0.2.2", False, id="another server"),
        pytest.param(RENAMED.replace(WEB2, WEB2 + WEB3), "drain", "192.0.2.1", False, id="renamed"),
        pytest.param(NAMED.replace(".2.2", ".2.9"), "drain", "192.0.2.2", False, id="renumbered"),
        pytest.param(NAMED.replace(WEB2, ""), "drain", "192.0.2.2", False, id="retired"),
    ],
)
def test_reload_warns_if_a_machine_may_have_lost_its_override(tmp_path, new, kind, address, warns):
    loader = ConfigLoader(tmp_path)
    names = ("a.example.org", "b.example.org")
    overrides = [Override(name, address, kind, "move", "kim", 0.0) for name in names]
    warning = (
        f"web1 was removed, and its {kind} does not cover the new addresses of app1; "
        f"if you renamed web1, run dnslbctl {kind} app1 --reason TEXT to keep it out of DNS"
    )
    warnings = possible_rename_warnings(loader.load(NAMED), loader.load(new), overrides)
    assert warnings == ([warning] if warns else [])
