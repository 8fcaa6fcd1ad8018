"""``dnslb check`` suggests ``verify-servers`` for providers that share a zone."""

import json
from pathlib import Path

import pytest

from dnslb.cli.check.main import run
from tests.system.servers.named import ADMIN_KEY, DNSLB_TSIG_KEY, key_statement

OTHER_BIND = 'type = "bind"\nbind-server = "192.0.2.54"\nbind-key-file = "b.key"\n'


@pytest.mark.parametrize(
    ("table_b", "warned_tables"),
    [
        (OTHER_BIND, ["provider.a", "provider.b"]),
        (f'{OTHER_BIND}verify-servers = "192.0.2.54"', ["provider.a"]),
        (f'{OTHER_BIND}verify-servers = "off"', ["provider.a"]),
        (f'{OTHER_BIND}zones = ["example.net"]', []),
        (OTHER_BIND.replace(".54", ".53"), []),
        ('type = "cloudflare"\ncloudflare-token = "not-a-real-token"', ["provider.a"]),
    ],
    ids=["two primaries", "listed", "unverified", "separate zones", "views", "hosted service"],
)
def test_provider_whose_name_servers_may_be_ambiguous_gets_a_warning(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    table_b: str,
    warned_tables: list[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("a.key").write_text(key_statement(DNSLB_TSIG_KEY))
    Path("b.key").write_text(key_statement(ADMIN_KEY))
    Path("dnslb.toml").write_text(f"""
        election = "singleton"
        owner-id = "example"
        state-dir = "state"
        control-socket = "x.sock"
        [lb]
        "www.example.org" = ["tcp://192.0.2.1:80"]
        [provider.a]
        type = "bind"
        bind-server = "192.0.2.53"
        bind-key-file = "a.key"
        [provider.b]
        {table_b}
    """)
    assert run(["--config", "dnslb.toml", "--offline", "--json"], {}) == 0
    warnings = json.loads(capsys.readouterr().out)["warnings"]
    tables = [text.partition(":")[0] for text in warnings if text.endswith("in verify-servers")]
    assert tables == warned_tables
