"""What ``dnslb check`` tests, and what it leaves untouched.

Its output for whole configurations is in tests/cli/approved/check-*.txt.
"""

import json
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from dnslb.cli.check import endpoints as endpoint_trial, main
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from tests.system.ports import free_port
from tests.system.servers.web_servers import WebServers

type Capture = pytest.CaptureFixture[str]
VALID_CONFIG = """
election = "singleton"
instance-identifier = "one"
agents = ["one", "two"]
provider = "file"
file-dir = "."
listen = "::1"
port = 9000
control-socket = "/run/x.sock"
state-dir = "state"
dry-run = true
[lb]
"a.example" = ["http://192.0.2.1:80", "http://192.0.2.2:80"]
"b.example" = ["http://192.0.2.1:80"]
[guard]
window = "2m"
"""


def run_offline(argv: Sequence[str], environ: dict[str, str]) -> int:
    """Run the command without probing endpoints, since most of their addresses are examples."""
    return main.run([*argv, "--offline"], environ)


@pytest.fixture
def config_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return Path("dnslb.toml")


def test_tutorial_example_has_no_warning(config_file: Path, capsys: Capture) -> None:
    tutorial = (Path(__file__).parents[3] / "docs/getting-started.md").read_text()
    config_file.write_text(
        tutorial.partition("cat > dnslb.toml <<'END'\n")[2].partition("END\n")[0]
    )
    Path("zones").mkdir()
    Path("zones/example.org.zone").write_text("@ IN SOA ns hostmaster 1 3600 600 86400 300\n")
    path_flags = [f"-state-dir={Path.cwd()}", f"-control-socket={Path.cwd()}/sock"]
    assert run_offline(["-cfg", "dnslb.toml", *path_flags], {}) == 0
    captured = capsys.readouterr()
    assert captured.err == ""
    assert " (no redundancy; three agents tolerate one faulty agent)\n" in captured.out
    assert captured.out.endswith("\n0 errors, 0 warnings\n")


def test_configuration_file_is_accepted_as_positional_argument(
    config_file: Path, capsys: Capture
) -> None:
    config_file.write_text(VALID_CONFIG)
    assert run_offline(["dnslb.toml", "-instance-id", "two", "--json"], {}) == 0
    assert json.loads(capsys.readouterr().out)["summary"]["instance_id"] == "two"
    assert run_offline(["none.toml"], {}) == 1
    assert "error: cannot read none.toml (no such file" in capsys.readouterr().err


def test_check_creates_no_socket_or_state_directory(config_file: Path, tmp_path: Path) -> None:
    argv = ["-election=singleton", f"-control-socket={tmp_path}/s/x.sock"]
    assert run_offline([*argv, f"-state-dir={tmp_path}/state"], {}) == 0
    assert list(tmp_path.iterdir()) == []


def test_names_that_name_servers_would_reject_are_errors(
    config_file: Path, capsys: Capture
) -> None:
    """The daemon runs with them, and leaves them out."""
    endpoints = ", ".join(f'"none://198.51.100.{i}:80"' for i in range(101))
    text = VALID_CONFIG.replace(
        "[lb]\n",
        f'[lb]\n"my_app.c.example" = ["none://192.0.2.1:80"]\n"many.c.example" = [{endpoints}]\n',
    )
    config_file.write_text(text)
    assert run_offline(["-cfg", "dnslb.toml"], {}) == 1
    stderr = capsys.readouterr().err
    assert 'error: lb."my_app.c.example": my_app.c.example contains an underscore' in stderr
    assert 'error: lb."many.c.example": many.c.example A would have 101 records' in stderr
    # The server already accepts what is in the file.
    address_records = "".join(f"many 60 A 198.51.100.{i}\n" for i in range(101))
    zone_header = (
        "$TTL 60\n@ SOA ns host 1 60 60 60 60\n@ NS ns\nns A 192.0.2.1\nan_app A 192.0.2.1\n"
    )
    Path("c.example.zone").write_text(zone_header + address_records)
    assert run_offline(["-cfg", "dnslb.toml"], {}) == 0


# ------------------------------------------------------------------------------------ endpoints


@pytest.fixture
def web_servers() -> Iterator[WebServers]:
    servers = WebServers(free_port(), ["127.0.0.1"])
    yield servers
    servers.close("127.0.0.1")


def write_config_and_get_argv(
    config_file: Path, *endpoints: str, extra_toml: str = ""
) -> list[str]:
    endpoints_toml = ", ".join(f'"{endpoint}"' for endpoint in endpoints)
    config_file.write_text(
        f'election = "singleton"\n{extra_toml}\n[lb]\n"www.example.org" = [{endpoints_toml}]\n'
    )
    directory = config_file.parent.absolute()
    path_flags = [f"-control-socket={directory}/x.sock", f"-state-dir={directory}"]
    return ["-cfg", str(config_file), *path_flags]


def test_each_endpoint_is_tried_once(
    config_file: Path, web_servers: WebServers, capsys: Capture
) -> None:
    """A failed endpoint is only a warning, because scripts also run this during a repair."""
    up_url, down_url = f"http://127.0.0.1:{web_servers.port}", f"tcp://127.0.0.2:{web_servers.port}"
    argv = write_config_and_get_argv(
        config_file, up_url, down_url, f"exec://127.0.0.1:{web_servers.port}/bin/false"
    )
    assert main.run(argv, {}) == 0
    output = capsys.readouterr()
    assert "1 of 2 checks passed from this machine; 1 exec check not run" in output.out
    failure_message = f"{down_url} failed its health check: connection refused"
    assert f'warning: lb."www.example.org": {failure_message}' in output.err.splitlines()
    assert main.run([*argv, "--json"], {}) == 0
    assert json.loads(capsys.readouterr().out)["endpoints"] == {
        "total": 2,
        "tried": 2,
        "failed": [
            {"name": "www.example.org", "endpoint": down_url, "sentence": "connection refused"}
        ],
    }


def test_endpoints_are_not_probed_if_this_instance_is_not_an_agent(
    config_file: Path, web_servers: WebServers, capsys: Capture
) -> None:
    down_url = f"tcp://127.0.0.2:{web_servers.port}"
    argv = write_config_and_get_argv(
        config_file, down_url, extra_toml='agents = ["a", "b", "c"]\ninstance-identifier = "d"'
    )
    assert main.run([*argv, "--json"], {}) == 0
    assert json.loads(capsys.readouterr().out)["endpoints"] is None


def test_only_a_sample_of_many_endpoints_is_probed(
    config_file: Path, web_servers: WebServers, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoint_trial, "ENDPOINTS_MAX", 20)
    argv = write_config_and_get_argv(
        config_file, *(f"tcp://127.0.1.{i}:{web_servers.port}" for i in range(1, 51))
    )
    assert main.run(argv, {}) == 0
    output = capsys.readouterr()
    summary = "0 of 17 endpoints healthy from this machine; 33 more skipped or timed out"
    assert f"health checks:   {summary}" in output.out.splitlines()
    assert output.err.count("connection refused") == main.FAILURES_SHOWN_MAX
    assert "warning: 7 more endpoints failed the health check" in output.err


def test_probe_of_an_unresponsive_endpoint_times_out(
    config_file: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The endpoint accepts the connection, and sends nothing."""
    monkeypatch.setattr(endpoint_trial, "CHECK_S_MAX", 0.2)
    # Loading the CA certificates could use up the time limit before the check starts.
    monkeypatch.setattr(TrustStore, "reload_cas", AsyncMock())
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        argv = write_config_and_get_argv(config_file, f"http://127.0.0.1:{port}")
        assert main.run(argv, {}) == 0
    output = capsys.readouterr()
    assert "0 of 0 endpoints healthy from this machine; 1 more" in output.out
    assert f"127.0.0.1:{port}" in output.err
    assert "the time limit of dnslb check" in output.err


def test_auto_checked_address_counts_once_at_its_site(tmp_path: Path, capsys: Capture) -> None:
    endpoints_toml = (
        '{ address = "192.0.2.1", site = "fra" }, { address = "192.0.2.2", site = "ams" }'
    )
    (tmp_path / "sites.toml").write_text(f'[lb]\n"www.example.org" = [{endpoints_toml}]\n')
    flags = ["-election", "singleton", "-state-dir", str(tmp_path)]
    run_offline(["-cfg", str(tmp_path / "sites.toml"), *flags], {})
    assert "ams (1 endpoint), fra (1 endpoint)" in capsys.readouterr().out


def test_json_locates_an_error_in_a_flag_with_one_dash(capsys: Capture) -> None:
    assert run_offline(["--json", "--election", "singleton", "--port", "x"], {}) == 1
    assert [error["place"] for error in json.loads(capsys.readouterr().out)["errors"]] == ["-port"]


def test_failed_check_without_a_path_names_the_default_path(
    config_file: Path, web_servers: WebServers, capsys: Capture
) -> None:
    url = f"http://127.0.0.1:{web_servers.port}"
    argv = write_config_and_get_argv(
        config_file,
        f"{url}/",
        extra_toml=f'[lb."api.example.org"]\nendpoints = ["{url}"]\nexpect = [204, 204]',
    )
    assert main.run(argv, {}) == 0
    assert "HTTP 200; dnslb requested /healthz, because the URL has no" in capsys.readouterr().err


@pytest.mark.parametrize("endpoint", ["192.0.2.1", "tcp://192.0.2.1:25", "tcp://a.example:25"])
@pytest.mark.parametrize(
    ("settings", "has_note"),
    [("fall = 5", True), ("fall = 5\ndown-after = 50", False), ("", False), ("fall = 1", False)],
)
def test_raised_fall_without_down_after_gets_a_note(
    config_file: Path, capsys: Capture, endpoint: str, settings: str, has_note: bool
) -> None:
    config_file.write_text(
        'election = "singleton"\nstate-dir = "state"\ncontrol-socket = "sock"\nport = 0\n'
        f'[lb."www.example.org"]\nendpoints = ["{endpoint}"]\ninterval = 10\n{settings}\n'
    )
    assert run_offline(["-cfg", "dnslb.toml"], {}) == 0
    note = (
        "failure delay:   none for www.example.org. A failed check is retried after 50 ms, so "
        "fall = 5 does not wait for 5 intervals (50 s) before it withdraws a server; to wait, set "
        "down-after = 50\n"
    )
    output = capsys.readouterr().out
    assert note in output if has_note else "failure delay" not in output
