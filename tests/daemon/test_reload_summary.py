"""A reload reports which servers, and how many names, it has changed."""

import pytest

from dnslb.daemon.reload_summary import describe_reload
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
            ["names: 1 added, 1 changed, 1 removed"],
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
