"""``dnslb init`` with a local and with a remote real `named`, in a private network."""

import os
import re
import shutil
import subprocess
import threading
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests import host_files
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.system.faults.network import MakeNetwork, NetNamespace
from tests.system.servers.named import DNSLB_TSIG_KEY, key_statement
from tests.system.servers.web_servers import WebServers

pytestmark = pytest.mark.slow

ZONE = """$TTL 60
@ SOA ns hostmaster 1 3600 600 86400 300
@ NS {ns}
@ MX 10 mail
ns A {address}
www A 192.0.2.1
www A 192.0.2.2
api 300 A 192.0.2.1
mail A 192.0.2.3
web1 A 192.0.2.1
web1 AAAA 2001:db8::1
old CNAME www
"""
UPDATE_POLICY = (
    'update-policy { grant "dnslb-key." zonesub A AAAA;'
    ' grant "dnslb-key." name _dnslb.example.org. TXT; };'
)


class SingleHostHandler(BaseHTTPRequestHandler):
    """Knows one host."""

    def do_GET(self) -> None:
        self.send_response(200 if self.headers["Host"] == "www.example.org" else 404)
        self.send_header("Content-Length", "4")
        self.end_headers()
        self.wfile.write(b"shop")

    def log_message(self, *arguments: object) -> None:
        pass


class InitTestHost:
    """A host with a `named` and web servers. The caller closes it."""

    def __init__(self, netns: NetNamespace, directory: Path) -> None:
        self.netns, self.directory = netns, directory
        directory.mkdir()
        (directory / "resolv.conf").write_text(f"nameserver {netns.address}\noptions attempts:1\n")
        self._named: subprocess.Popen[bytes] | None = None
        self._web_servers: list[tuple[WebServers, tuple[str, ...]]] = []

    def start_named(
        self,
        zone_options: str,
        *extra_zones: str,
        name_server: str = "ns",
        use_chroot: bool = False,
    ) -> None:
        """Start named on the default port. ``extra_zones`` are further zones."""
        directory = self.directory
        root = "" if use_chroot else directory
        (directory / "dnslb.key").write_text(key_statement(DNSLB_TSIG_KEY))
        (directory / "dnslb.key").chmod(0o600)
        (directory / "example.org.zone").write_text(
            ZONE.format(ns=name_server, address=self.netns.address)
        )
        for zone in extra_zones:
            (directory / zone).write_text(
                f"$TTL 60\n@ SOA n h 1 1 1 1 1\n@ NS n\n* A {self.netns.address}"
            )
        (directory / "named.conf").write_text(
            f'options {{ directory "{root}/"; pid-file none; session-keyfile none; recursion no;'
            " notify no; dnssec-validation no; empty-zones-enable no; listen-on-v6 { none; }; };"
            f'controls {{ }}; include "{root}/dnslb.key";'
            f'zone "example.org" {{ type primary; file "example.org.zone"; {zone_options} }};'
            + "".join(f'zone "{zone}" {{ type primary; file "{zone}"; }};' for zone in extra_zones)
        )
        # The profile of the packaged program keeps it out of our directory.
        program = shutil.copy(shutil.which("named") or "/usr/sbin/named", directory / "named")
        command = [str(program), "-g", "-n", "1", "-c", f"{root}/named.conf"]
        command += ["-t", str(directory)] if use_chroot else []
        with (directory / "log").open("wb") as log:
            self._named = subprocess.Popen([*self.netns.command, *command], stderr=log)
        for is_in_time in poll_attempts(WAIT_TIMEOUT_S):
            if "\x20running\n" in (directory / "log").read_text():
                break
            assert is_in_time, (directory / "log").read_text()

    def start_web_servers(self, port: int, *addresses: str) -> None:
        for address in addresses:
            subprocess.run(
                [*self.netns.command, "ip", "address", "replace", f"{address}/32", "dev", "lo"],
                check=True,
            )
        with self.netns.inside():
            self._web_servers.append((WebServers(port, addresses), addresses))

    def run_init(self, *args: str) -> subprocess.CompletedProcess[str]:
        return self.run("init", *args)

    def run(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run the command with this network's resolver, if it has one."""
        script = f'mount --bind {self.directory}/resolv.conf /etc/resolv.conf && exec "$@"'
        return subprocess.run(
            [
                *self.netns.command,
                "unshare",
                "--mount",
                "sh",
                "-c",
                script,
                "-",
                *host_files.dnslb_command(),
                *args,
            ],
            capture_output=True,
            text=True,
            check=False,
            stdin=subprocess.DEVNULL,
            timeout=WAIT_TIMEOUT_S,
            env={**os.environ, "STATE_DIR": str(self.directory / "state")},
        )

    def stop_web_servers(self, address: str) -> None:
        for web_servers, _ in self._web_servers:
            web_servers.close(address)

    def close(self) -> None:
        for web_servers, addresses in self._web_servers:
            web_servers.close(*addresses)
        if self._named is not None:
            self._named.kill()
            self._named.wait()


@pytest.fixture
def sites(make_network: MakeNetwork, tmp_path: Path) -> Iterator[tuple[InitTestHost, InitTestHost]]:
    require_program("named")
    namespaces_by_name = make_network("here", "away").hosts
    site_pair = tuple(
        InitTestHost(namespaces_by_name[name], tmp_path / name) for name in ("here", "away")
    )
    yield site_pair  # type: ignore[misc]
    for site in site_pair:
        site.close()


def parse_config(result: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    return tomllib.loads(result.stdout)


@pytest.mark.parametrize("use_chroot", [False, True])
def test_init_generates_configuration_for_a_dynamic_zone(
    sites: tuple[InitTestHost, InitTestHost], use_chroot: bool
) -> None:
    site, _ = sites
    site.start_named(UPDATE_POLICY, use_chroot=use_chroot)
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    site.start_web_servers(25, "192.0.2.3")
    result = site.run_init("www.example.org", "api.example.org", "mail.example.org")
    assert parse_config(result) == {
        "election": "singleton",
        "provider": "bind",
        "bind-server": "127.0.0.1",
        "bind-key-file": str(site.directory / "dnslb.key"),
        "owner-id": "example.org",
        "lb": {
            "www.example.org": ["192.0.2.1", "192.0.2.2"],
            "api.example.org": ["192.0.2.1"],
            "mail.example.org": {
                "endpoints": ["smtp://192.0.2.3:25"],
                "interval": 10,
            },
        },
    }
    assert "sets the TTL: from 300 to 60 s" in result.stderr
    assert result.returncode == 0


def test_server_flag_names_the_published_addresses_and_keeps_them(
    sites: tuple[InitTestHost, InitTestHost],
) -> None:
    site, _ = sites
    site.start_named(UPDATE_POLICY)
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    result = site.run_init("--server", "web1.example.org", "www.example.org", "api.example.org")
    config = parse_config(result)
    assert config["servers"] == {"web": {"web1": ["192.0.2.1"]}}
    assert config["lb"] == {"www.example.org": ["web", "192.0.2.2"], "api.example.org": ["web"]}
    assert "omits 2001:db8::1 of web1" in result.stderr
    assert "no server's host name resolves to 192.0.2.2" in result.stderr
    assert "sets the TTL: from 300 to 60 s" in result.stderr
    assert result.returncode == 0


def test_skipped_names_are_the_last_thing_that_init_prints(
    sites: tuple[InitTestHost, InitTestHost],
) -> None:
    site, _ = sites
    site.start_named(UPDATE_POLICY)
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    result = site.run_init("www.example.org", "old.example.org", "new.example.org")
    assert list(parse_config(result)["lb"]) == ["www.example.org"]
    summary, absence_reason = result.stderr.splitlines()[-2:]
    assert summary.startswith("warning: skipped 1 of 3 names")
    assert "old.example.org is an alias that follows www.example.org" in result.stderr
    assert "new.example.org is not in DNS yet" in absence_reason
    assert result.returncode == 0


def test_init_generates_configuration_for_a_static_zone_file(
    sites: tuple[InitTestHost, InitTestHost],
) -> None:
    site, _ = sites
    site.start_named("")
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    path = site.directory / "dnslb.toml"
    path.write_text("# Nothing but comments, as from the Debian package.\n")
    result = site.run_init("www.example.org", "-o", str(path))
    assert result.stdout == ""
    assert f"Next: dnslb run --config {path}\nOnce dnslb runs, test the check" in result.stderr
    assert "nobody is notified. To be alerted, set heartbeat" in result.stderr
    assert "\n# heartbeat = " in path.read_text()
    config = tomllib.loads(path.read_text())
    assert (config["provider"], config["file-dir"]) == ("file", str(site.directory))
    assert "nothing would change" in result.stderr
    assert "2 of 2 endpoints healthy from this machine" in site.run("check", str(path)).stdout
    site.stop_web_servers("192.0.2.2")
    check_result = site.run("check", str(path))
    assert check_result.returncode == 0
    assert '"www.example.org": 192.0.2.2 failed its health check: http' in check_result.stderr
    rerun_result = site.run_init("www.example.org", "-o", str(path))
    assert rerun_result.returncode == 1
    assert f"{path} already exists; refusing to overwrite it" in rerun_result.stderr


def test_init_generates_octodns_configuration_for_a_hosted_zone(
    sites: tuple[InitTestHost, InitTestHost],
) -> None:
    """The zone's name servers identify the service, and provide its records."""
    site, remote_site = sites
    remote_site.start_named("", "ns.hetzner.com", name_server="helium.ns.hetzner.com.")
    (site.directory / "resolv.conf").write_text(f"nameserver {remote_site.netns.address}\n")
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    site.stop_web_servers("192.0.2.1")
    with site.netns.inside():
        vhost_server = HTTPServer(("192.0.2.1", 80), SingleHostHandler)
    threading.Thread(target=vhost_server.serve_forever, daemon=True).start()
    result = site.run_init("www.example.org")
    vhost_server.shutdown()
    vhost_server.server_close()
    config = parse_config(result)
    # The other one returns one other page for every host.
    assert "; 192.0.2.2 gave the same response" in " ".join(result.stdout.replace("# ", "").split())
    assert config["octodns-class"] == "octodns_hetzner.HetznerProvider"
    assert config["octodns"] == {"token": "env:HETZNER_TOKEN", "backend": "hcloud"}
    assert config["lb"] == {"www.example.org": ["192.0.2.1", "192.0.2.2"]}
    assert "HETZNER_TOKEN" in result.stderr
    assert result.returncode == 1


@pytest.mark.parametrize("uses_resolver", [True, pytest.param(False, marks=pytest.mark.long)])
def test_init_recognizes_cloudflare_and_reads_the_origins_from_its_api(
    sites: tuple[InitTestHost, InitTestHost], uses_resolver: bool
) -> None:
    site, remote_site = sites
    remote_site.start_named("", "ns.cloudflare.com", name_server="ada.ns.cloudflare.com.")
    flags = [f"--verify-servers={remote_site.netns.address}"]
    if uses_resolver:
        (site.directory / "resolv.conf").write_text(f"nameserver {remote_site.netns.address}\n")
        flags = []
    site.start_web_servers(80, "192.0.2.3")
    api = Cloudflare()
    api.add("www.example.org", "192.0.2.3", proxied=True)
    (token_file := site.directory / "token").write_text(api.token)
    with ExitStack() as stack:
        with site.netns.inside():
            stack.enter_context(api.serving())
        flags += [f"--cloudflare-url={api.url}", f"--cloudflare-token=file:{token_file}"]
        result = site.run_init("www.example.org", *flags)
    config = parse_config(result)
    assert config["provider"] == "cloudflare"
    assert config["lb"]["www.example.org"]["endpoints"] == ["192.0.2.3"]
    assert "nothing would change" in result.stderr
    assert result.returncode == 0


def test_init_needs_provider_settings_for_unrecognized_name_servers(
    sites: tuple[InitTestHost, InitTestHost],
) -> None:
    site, remote_site = sites
    remote_site.start_named(UPDATE_POLICY)
    (site.directory / "resolv.conf").write_text(f"nameserver {remote_site.netns.address}\n")
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    result = site.run_init("www.example.org")
    assert "provider" not in parse_config(result)
    assert (
        "the name servers of example.org are ns.example.org: run dnslb init on the primary"
        in result.stderr
    )
    assert "use --provider exec" in result.stderr
    assert result.returncode == 1
    # Follow the message's advice.
    key_flag = f"-bind-key-file={remote_site.directory}/dnslb.key"
    result = site.run_init(
        "www.example.org", "-provider=bind", f"-bind-server={remote_site.netns.address}", key_flag
    )
    assert parse_config(result).get("bind-server") == remote_site.netns.address, result
    assert "nothing would change" in result.stderr


def test_init_writes_the_notify_table_or_an_example_of_it(
    sites: tuple[InitTestHost, InitTestHost],
) -> None:
    site, _ = sites
    site.start_named("")
    site.start_web_servers(80, "192.0.2.1", "192.0.2.2")
    path = site.directory / "dnslb.toml"
    url = "mailtos://dnslb:s3cret@example.org?to=a@example.org,b@example.org"
    result = site.run_init("www.example.org", "--notify", url, "-o", str(path))
    assert result.returncode == 0, result.stderr
    assert "s3cret" not in result.stderr + path.read_text()
    url_file = site.directory / "mail-url"
    assert (url_file.read_text(), url_file.stat().st_mode & 0o777) == (f"{url}\n", 0o600)
    config = tomllib.loads(path.read_text())
    assert config["notify"] == {"to": [f"file:{url_file}"], "failovers": True}

    text = site.run_init("www.example.org").stdout
    assert "notify" not in tomllib.loads(text)
    path.write_text(re.sub(r"(?m)^# (?=\[notify\]|to =|failovers =)", "", text))
    assert "sent to receiver 1 (mail)" in site.run("check", str(path)).stdout
