"""The Debian package on a host: installed by its guide, upgraded and removed."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from dnslb import __version__
from dnslb.providers.octodns.installation import PACKAGED_CLASS_DIR, PACKAGED_PIP
from tests.deploy.conftest import HostFactory
from tests.deploy.debian import (
    BUILD_SCRIPT,
    PACKAGE_FILES_DIR,
    PYTHON,
    build_later_release,
    build_package,
    build_wheels,
    with_patched_python,
)
from tests.deploy.guides import section_commands
from tests.deploy.hosts import PYTHON_DIR, SystemdHost, read_command_blocks, wait_for
from tests.deploy.manual import assert_manual_is_installed, run_without_warnings
from tests.doubles.hosted.api import API_TOKEN, Fault, Reply
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.messaging_services import URL_BY_SERVICE, running_services
from tests.doubles.pki import Authority
from tests.doubles.route53_moto import ACCESS_KEY_ID, MotoRoute53
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.repository import ROOT
from tests.system.faults.network import NetNamespace
from tests.system.provider_setups import ZONE, BindSetup, StartNamed, start_named
from tests.system.servers.mail_server import running_mail_server
from tests.system.upgrades.releases import extract_source

__all__ = ["start_named"]

GUIDE_PATH = ROOT / "docs/deploy/systemd/README.md"
PACKAGE_GUIDE_PATH = "docs/deploy/debian/README.md"
BY_HAND_GUIDE_PATH = "docs/deploy/systemd/by-hand.md"
UPGRADE_GUIDE_PATH = "docs/operations/upgrading.md"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
CHATS = ("Slack", "Teams", "Telegram", "Discord", "ntfy")
WEB_SERVERS_SCRIPT = f"""
for address in {IP_A} {IP_B}; do
    ip address add $address dev lo
    systemd-run --unit web-$address /usr/bin/python3 -m http.server 80 --bind $address
done
"""
HANDSHAKE_SCRIPT = """
import socket, ssl, threading
server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
server.load_cert_chain("server.pem", "server.key")
server.num_tickets = 0
left, right = socket.socketpair()
threading.Thread(target=server.wrap_socket, args=(left, True)).start()
client = ssl.create_default_context()
client.verify_flags &= ~ssl.VERIFY_X509_STRICT
client.wrap_socket(right, server_hostname="localhost")
"""
ASSUME_ROLE_RESPONSE = """\
<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>ASIAROLE</AccessKeyId><SecretAccessKey>role-secret</SecretAccessKey>
<SessionToken>role-token</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""


@pytest.fixture(scope="module")
def deb_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(tmp_path_factory.mktemp("debian"))


def unpack(deb_file: Path, directory: Path) -> Path:
    """Unpack the package as the upgrade notes do, and return the directory of its commands."""
    subprocess.run(["dpkg-deb", "--extract", deb_file, directory], check=True)
    return directory / PACKAGE_FILES_DIR / "bin"


@pytest.mark.slow
@pytest.mark.timeout(900)  # includes the build of the package
def test_commands_print_no_warning_without_the_optional_directories(
    deb_file: Path, tmp_path: Path
) -> None:
    bin_dir = unpack(deb_file, tmp_path)
    python = bin_dir / "python3"
    for name in ("dnslb", "dnslbctl"):
        assert name in run_without_warnings(python, bin_dir / name, "--help")
    script = "import botocore, sys; print(sys.path[-1])"
    assert run_without_warnings(python, "-c", script).endswith("/route53\n")


@pytest.mark.slow
@pytest.mark.timeout(900)  # as above
def test_package_includes_the_manual_and_examples(deb_file: Path, tmp_path: Path) -> None:
    bin_dir = unpack(deb_file, tmp_path)
    assert_manual_is_installed(tmp_path / "usr", bin_dir / "python3", bin_dir / "dnslb")
    sample_path = "dnslb/config/sample.toml"  # The README links to it.
    installed_sample = tmp_path / "usr/share/doc/dnslb" / sample_path
    assert installed_sample.read_text() == (ROOT / sample_path).read_text()
    (web_unit,) = tmp_path.glob("**/systemd/system/dnslb-web.service")
    assert "\nExecStart=/usr/bin/dnslbctl web " in web_unit.read_text()
    assert "LoadCredential" not in web_unit.read_text()
    subprocess.run([bin_dir / "python3", "-c", "import dnslbctl.web.server"], check=True, cwd="/")


@pytest.mark.slow
@pytest.mark.timeout(900)  # as above
def test_bundled_python_is_complete_and_does_not_name_its_origin(
    deb_file: Path, tmp_path: Path
) -> None:
    python = unpack(deb_file, tmp_path) / "python3"
    prefix = tmp_path / PACKAGE_FILES_DIR / "python"
    for origin in {sys.base_prefix, os.path.realpath(sys.base_prefix)}:
        search = ["grep", "-rlF", f"{origin}/", tmp_path / "usr/lib"]
        assert subprocess.run(search, capture_output=True, check=False).stdout == b""
    assert run_without_warnings(python, "-c", "import sys; print(sys.base_prefix)") == f"{prefix}\n"
    script = (
        "import importlib.util, sys\n"
        "print(sorted(filter(importlib.util.find_spec, sys.stdlib_module_names)))"
    )
    assert run_without_warnings(python, "-c", script) == run_without_warnings(PYTHON, "-c", script)
    assert "PYTHON SOFTWARE FOUNDATION" in (prefix / "licenses/python/LICENSE.txt").read_text()
    assert str(tmp_path) in run_without_warnings(python, "-m", "pip", "--version")


@pytest.mark.parametrize("arguments", [["--revision"], ["--revision", "x"], ["-h"], ["a", "b"]])
def test_build_rejects_invalid_arguments(arguments: list[str], tmp_path: Path) -> None:
    command = [ROOT / BUILD_SCRIPT, *arguments]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.stderr == "usage: build [--revision NUMBER] [DIRECTORY]\n"
    assert result.returncode == 2


@pytest.mark.slow
def test_build_names_its_missing_dependencies_before_it_starts(tmp_path: Path) -> None:
    command = [shutil.which("bash"), ROOT / BUILD_SCRIPT, tmp_path / "out"]
    result = subprocess.run(
        command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False
    )
    [error] = result.stderr.splitlines()
    assert "sudo apt-get install dpkg-dev debhelper" in error
    assert result.returncode == 1
    assert not (tmp_path / "out").exists()


def test_start_wrapper_survives_sighup_while_it_checks_the_configuration(tmp_path: Path) -> None:
    (tmp_path / "previous").mkdir()
    fake_dnslb = tmp_path / "current/bin/dnslb"
    fake_dnslb.parent.mkdir(parents=True)
    fake_dnslb.write_text(
        '#!/bin/sh\nif [ "$1" = check ]; then kill -HUP $PPID; else echo started; fi'
    )
    fake_dnslb.chmod(0o755)
    script = (ROOT / "docs/deploy/debian/debian/start").read_text()
    command = ["sh", "-c", script.replace("/usr/lib/dnslb", str(tmp_path))]
    environ = {"CREDENTIALS_DIRECTORY": str(tmp_path)}
    assert subprocess.check_output(command, env=environ) == b"started\n"


class SingleHost:
    """A host with two web servers, whose name server is beside it."""

    def __init__(self, host: SystemdHost, dns_setup: BindSetup) -> None:
        self.host, self.dns_setup = host, dns_setup
        self.run = host.run
        self.run(WEB_SERVERS_SCRIPT)
        (host.root_dir / "etc/bind/dnslb.key").write_bytes(dns_setup.key_file.read_bytes())

    def install(self, deb_file: Path) -> str:
        """Install the package, and return the output."""
        (self.host.root_dir / "root" / deb_file.name).write_bytes(deb_file.read_bytes())
        return self.run(f"cd /root && apt install ./{deb_file.name}")

    @property
    def release_dir(self) -> str:
        """The directory that the daemon runs from."""
        pid = self.run("systemctl show --property=MainPID --value dnslb").strip()
        return self.run(f"tr '\\0' '\\n' </proc/{pid}/cmdline | sed -n '1s:/bin/.*::p'").strip()

    @property
    def interpreter(self) -> str:
        """The executable of the daemon's process."""
        pid = self.run("systemctl show --property=MainPID --value dnslb").strip()
        return self.run(f"readlink /proc/{pid}/exe").strip()

    def wait_published(self, *addresses: str) -> None:
        wait_for(lambda: self.dns_setup.values(f"www.{ZONE}") == set(addresses))


def assert_python_trusts_the_system_cas(host: SystemdHost, directory: Path) -> None:
    """Assert that for Python's own defaults, which pip and other libraries use."""
    directory.mkdir()
    files = Authority(directory).issue("localhost")
    for name, path in {
        "ca.pem": files.ca,
        "server.pem": files.cert,
        "server.key": files.key,
    }.items():
        shutil.copy(path, host.root_dir / "root" / name)
    (host.root_dir / "root/handshake.py").write_text(HANDSHAKE_SCRIPT)
    command = "cd /root && /usr/lib/dnslb/current/bin/python3 handshake.py"
    assert "CERTIFICATE_VERIFY_FAILED" in host.run(f"{command} || true")
    # As update-ca-certificates does.
    host.run("install -Dt /etc/ssl/certs ~/ca.pem && openssl rehash /etc/ssl/certs")
    host.run(command)


@pytest.fixture
def single_host(
    deb_file: Path, boot_host: HostFactory, start_named: StartNamed, tmp_path: Path
) -> SingleHost:
    host = boot_host({"solo": "127.0.0.1"}, has_packages=True)["solo"]
    dns_setup = BindSetup(tmp_path, start_named, netns=NetNamespace(pid=int(host.pid)))
    dns_setup.set_values(f"www.{ZONE}", IP_A, IP_B)
    return SingleHost(host, dns_setup)


@pytest.mark.slow
@pytest.mark.timeout(900)  # everything in it starts from nothing
def test_package_installs_refuses_an_incompatible_upgrade_and_uninstalls(
    single_host: SingleHost, deb_file: Path, tmp_path: Path
) -> None:
    [block] = read_command_blocks(GUIDE_PATH)
    install_command, start_command = block.script.splitlines()
    assert install_command == f"apt install ./dnslb_{__version__}_amd64.deb"
    single_host.host.remove_python()
    single_host.install(deb_file)
    assert_python_trusts_the_system_cas(single_host.host, tmp_path / "pki")
    single_host.run("touch /usr/local/lib/dnslb/octodns_example.py")
    commands = "dnslbctl --version; /usr/lib/dnslb/current/bin/python3 -Bc 'import octodns_example'"
    assert single_host.run(f"({commands}) >/dev/null") == ""
    single_host.run("rm /usr/local/lib/dnslb/octodns_example.py")
    # The name server is at another port than usual, and not one that is configured on this host.
    server_args = f"127.0.0.1:{single_host.dns_setup.named.port} -bind-key-file /etc/bind/dnslb.key"
    single_host.run(
        start_command.replace(" -o ", f" -provider bind -bind-server {server_args} -o ")
    )
    # An address that never responded is unknown, and stays.
    wait_for(lambda: "2 of 2 up" in single_host.run("dnslbctl status"))
    single_host.run(f"systemctl stop web-{IP_B}")
    single_host.wait_published(IP_A)

    single_host.run("sed -i '1i debug = true' /etc/dnslb/dnslb.toml")
    output = single_host.install(build_later_release(deb_file, "9.0.0"))
    assert "9.0.0 rejects the configuration" in output
    assert single_host.release_dir == f"/usr/lib/dnslb/{__version__}"
    single_host.run("systemctl kill --signal=KILL dnslb && systemctl restart dnslb")
    assert single_host.release_dir == f"/usr/lib/dnslb/{__version__}"
    single_host.run("sed -i 's/debug/verbose/' /etc/dnslb/dnslb.toml && systemctl restart dnslb")
    assert single_host.release_dir == "/usr/lib/dnslb/9.0.0"

    assert "stay in DNS" in single_host.run("apt purge dnslb")
    assert single_host.dns_setup.values(f"www.{ZONE}") == {IP_A}
    find_command = "find /etc /usr/lib /usr/bin /var/lib -name '*dnslb*' -not -path '/etc/bind/*'"
    assert single_host.run(find_command) == ""


@pytest.mark.long
@pytest.mark.timeout(2400)  # includes three builds and six installations
def test_upgrade_from_0_13_0_and_rollbacks_run_each_package_with_its_python(
    single_host: SingleHost, deb_file: Path, tmp_path: Path
) -> None:
    """Only the rollback to 0.13.0 needs the host's Python. The other undoes a security update."""
    old_deb_file = build_package(tmp_path / "old", extract_source("0.13.0", tmp_path / "source"))
    single_host.install(old_deb_file)
    single_host.run(
        f"dnslb init www.{ZONE} -o /etc/dnslb/dnslb.toml --provider bind --bind-key-file "
        f"/etc/bind/dnslb.key --bind-server 127.0.0.1:{single_host.dns_setup.named.port}\n"
        "systemctl enable --now dnslb"
    )
    wait_for(lambda: "2 of 2 up" in single_host.run("dnslbctl status || true"))
    single_host.run(f"dnslbctl drain {IP_B} --reason disk")
    single_host.wait_published(IP_A)

    def assert_runs(version: str, host_python_dir: Path | None = None) -> None:
        release_dir = f"/usr/lib/dnslb/{version}"
        python_dir = host_python_dir or f"{release_dir}/python"
        assert single_host.release_dir == release_dir
        assert single_host.interpreter == f"{python_dir}/bin/python3.15"
        assert single_host.run("ls -d /usr/lib/dnslb/[0-9]*") == f"{release_dir}\n"
        assert "disk" in single_host.run("dnslbctl overrides")

    def clear_the_drain() -> None:
        # A daemon that has just started refuses commands.
        command = f"dnslbctl clear {IP_B} --reason disk && echo accepted || true"
        wait_for(lambda: single_host.run(command).endswith("accepted\n"))
        single_host.wait_published(IP_A, IP_B)

    assert_runs("0.13.0", PYTHON_DIR)
    single_host.install(deb_file)
    assert_runs(__version__)
    clear_the_drain()

    # The rollback restores the drain, and the old release may write again.
    single_host.run(f"cd /root\n{package_rollback_script(old_deb_file)}")
    assert_runs("0.13.0", PYTHON_DIR)
    single_host.wait_published(IP_A)
    assert single_host.run("find /usr/lib/dnslb -maxdepth 2 -name python") == ""

    single_host.install(deb_file)
    assert_runs(__version__)
    single_host.host.remove_python()
    output = single_host.run(f"! dpkg --install /root/{old_deb_file.name}")
    assert "install Python 3.15 first" in output
    single_host.run("systemctl restart dnslb")
    assert_runs(__version__)

    find_fix = "/usr/lib/dnslb/current/bin/python3 -Bc 'import this; print(this.has_fix)' || true"
    rebuild = build_package(tmp_path / "rebuild", options=("--revision", "1"))
    single_host.install(with_patched_python(rebuild, "this.py", "has_fix = True"))
    assert_runs(f"{__version__}+1")
    assert single_host.run(find_fix).endswith("\nTrue\n")
    single_host.install(deb_file)
    assert_runs(__version__)
    assert "has no attribute 'has_fix'" in single_host.run(find_fix)

    clear_the_drain()
    single_host.run(f"systemctl stop web-{IP_A}")
    single_host.wait_published(IP_B)


def package_rollback_script(old_deb_file: Path) -> str:
    """Return the guide's rollback of a single instance, adapted to the package as it describes."""
    (script,) = section_commands(UPGRADE_GUIDE_PATH, "Roll back a single instance")
    install_command = f"dpkg --install {old_deb_file.name}"
    assert f"`{install_command}`" in (ROOT / UPGRADE_GUIDE_PATH).read_text()
    assert "\nln " in script
    return re.sub(r"(?m)^ln .*$", install_command, script)


@pytest.mark.long
@pytest.mark.timeout(900)  # as above
def test_guide_installs_a_class_with_the_packaged_pip(
    single_host: SingleHost, deb_file: Path
) -> None:
    single_host.host.remove_python()
    single_host.install(deb_file)
    wheel_dir = single_host.host.root_dir / "root/wheels"
    build_wheels(wheel_dir, "octodns-hetzner")
    (command,) = section_commands(PACKAGE_GUIDE_PATH, "octoDNS")
    assert command.startswith(f"{PACKAGED_PIP} install ")
    single_host.run(f"export PIP_NO_INDEX=1 PIP_FIND_LINKS=~/wheels\n{command}")
    python = "setpriv --reuid=dnslb /usr/lib/dnslb/current/bin/python3"
    output = single_host.run(f"{python} -c 'import octodns_hetzner as m; print(m.__file__)'")
    assert output.startswith(f"{PACKAGED_CLASS_DIR}/")


@pytest.mark.long
@pytest.mark.timeout(900)  # as above
def test_an_installation_by_hand_moves_to_the_package(
    single_host: SingleHost, deb_file: Path
) -> None:
    (install_script,) = section_commands(BY_HAND_GUIDE_PATH, "1. Install")
    single_host.run(install_script.replace(f"dnslb-{__version__}", "dnslb-0.2.0"))
    copy_script, to_start = section_commands(BY_HAND_GUIDE_PATH, "A single instance")
    single_host.run(copy_script)
    to_start = to_start.replace('"10.0.0.53"', f'"127.0.0.1:{single_host.dns_setup.named.port}"')
    single_host.run(re.sub(r"10\.0\.0\.8(\d)", r"192.0.2.\1", to_start))
    wait_for(lambda: "2 of 2 up" in single_host.run("dnslbctl status || true"))
    single_host.run(f"dnslbctl drain {IP_B} --reason disk")
    single_host.wait_published(IP_A)

    output = single_host.install(deb_file)
    assert "dnslb.service.old" in output
    assert single_host.release_dir == f"/usr/lib/dnslb/{__version__}"
    assert "disk" in single_host.run("dnslbctl overrides")
    assert single_host.run("systemctl is-enabled dnslb") == "enabled\n"
    assert single_host.run("type -P dnslb") == "/usr/bin/dnslb\n"


@pytest.mark.long
@pytest.mark.timeout(900)  # as above
def test_service_fails_over_at_cloudflare_and_at_two_aws_accounts(
    deb_file: Path, boot_host: HostFactory
) -> None:
    """One account uses the key that ``dnslb init`` saved, and the other a web identity, as IRSA."""
    host, www_name = boot_host({"solo": "127.0.0.1"}, has_packages=True)["solo"], f"www.{ZONE}"
    apis = cloudflare, key_account, role_account = Cloudflare(), MotoRoute53(), MotoRoute53()
    role_account.credentials_by_key_id = {"ASIAROLE": ("role-secret", "role-token")}
    sts = MotoRoute53(
        faults=[Fault("POST", "/", Reply(200, ASSUME_ROLE_RESPONSE), remaining_count=100)]
    )
    for aws_account in (key_account, role_account):
        aws_account.add_zone(ZONE)
    with ExitStack() as stack:
        for api in (*apis, sts):
            with NetNamespace(pid=int(host.pid)).inside():
                stack.enter_context(api.serving())
        for api in apis:
            api.put_rrset(www_name, "A", 60, [IP_A, IP_B])
        (host.root_dir / "root" / deb_file.name).write_bytes(deb_file.read_bytes())
        host.run(f"{WEB_SERVERS_SCRIPT}\ncd /root && apt install ./{deb_file.name}")
        cmd = f"dnslb init {www_name} -o /etc/dnslb/dnslb.toml --verify-servers off --provider"
        output = host.run(
            f"CLOUDFLARE_API_TOKEN={API_TOKEN} {cmd} cloudflare --cloudflare-url {cloudflare.url}\n"
            "mv /etc/dnslb/dnslb.toml /tmp/cloudflare.toml"
        )
        output += host.run(
            f"export AWS_ACCESS_KEY_ID={ACCESS_KEY_ID} AWS_SECRET_ACCESS_KEY={API_TOKEN}\n"
            f"AWS_EC2_METADATA_DISABLED=true {cmd} route53 --route53-url {key_account.url}"
        )
        output += host.run("cat /tmp/cloudflare.toml /etc/dnslb/dnslb.toml")
        assert API_TOKEN not in output
        # Merge the two generated configurations into provider tables.
        host.run(f"""
cd /etc/dnslb
cat >merged <<END
election = "singleton"
owner-id = "tests"
[provider.edge]
type = "cloudflare"
$(grep ^cloudflare- /tmp/cloudflare.toml)
[provider.key]
type = "route53"
$(grep ^route53- dnslb.toml)
[provider.role]
type = "route53"
route53-url = "{role_account.url}"
[lb]
"{www_name}" = ["http://{IP_A}/", "http://{IP_B}/"]
END
mv merged dnslb.toml
echo identity-token >secrets/identity
mkdir -p /etc/systemd/system/dnslb.service.d
cat >/etc/systemd/system/dnslb.service.d/aws.conf <<END
[Service]
Environment=AWS_EC2_METADATA_DISABLED=true AWS_ENDPOINT_URL_STS={sts.url}
Environment=AWS_ROLE_ARN=arn:aws:iam::111122223333:role/dnslb
Environment=AWS_WEB_IDENTITY_TOKEN_FILE=/etc/dnslb/secrets/identity
END
systemctl daemon-reload && systemctl start dnslb
""")
        wait_for(lambda: all(api.history for api in apis))
        ready_texts = (" 3 healthy\n", "6 addresses in the zone")
        wait_for(lambda: all(text in host.run("dnslbctl status") for text in ready_texts))
        host.run(f"systemctl stop web-{IP_B}")
        wait_for(lambda: all(api.history[-1][www_name, "A"][1] == [IP_A] for api in apis))
        assert b"WebIdentityToken=identity-token" in sts.calls[0].body


@pytest.mark.long
@pytest.mark.timeout(1050)  # as above, and an incident resolves two minutes after the start
def test_outage_and_its_resolution_reach_seven_services_from_the_unit(
    single_host: SingleHost, deb_file: Path, tmp_path: Path
) -> None:
    """Mail goes to a real Postfix, and the rest through a proxy. The eighth receiver is broken."""
    host = single_host.host
    single_host.install(deb_file)
    with ExitStack() as stack:
        with NetNamespace(pid=int(host.pid)).inside():
            services = stack.enter_context(running_services(tmp_path))
            mail_server = stack.enter_context(running_mail_server(services.authority))
        (host.root_dir / "etc/ca.pem").write_bytes(services.authority.ca_file.read_bytes())
        variables = f"SSL_CERT_FILE=/etc/ca.pem HTTPS_PROXY={services.environ['HTTPS_PROXY']}"
        urls = [mail_server.url(), *URL_BY_SERVICE.values(), "ntfy://127.0.0.1:9/unreachable"]
        server = f"127.0.0.1:{single_host.dns_setup.named.port}"
        host.run(f"""
mkdir /etc/systemd/system/dnslb.service.d
printf '[Service]\\nEnvironment={variables}\\n' >/etc/systemd/system/dnslb.service.d/proxy.conf
dnslb init www.{ZONE} -o /etc/dnslb/dnslb.toml {shlex.join(f"--notify={url}" for url in urls)} \\
    --provider bind --bind-server {server} --bind-key-file /etc/bind/dnslb.key
systemctl daemon-reload && systemctl enable --now dnslb
""")

        def wait_for_chats(start: str) -> None:
            for has_time_left in poll_attempts(3 * WAIT_TIMEOUT_S):
                if all(any(t.startswith(start) for t in services.texts(chat)) for chat in CHATS):
                    return
                assert has_time_left, host.run("journalctl -u dnslb")

        wait_for(lambda: "2 of 2 up" in host.run("dnslbctl status"))
        host.run(f"systemctl stop web-{IP_B}")
        wait_for_chats("failover: ")
        assert services.texts("PagerDuty") == []
        host.run(f"systemctl stop web-{IP_A}")
        wait_for_chats("critical: outage")
        wait_for(lambda: any(key.endswith("critical") for key in set(services.open_incidents)))
        host.run(f"systemd-run /usr/bin/python3 -m http.server 80 --bind {IP_A}")
        wait_for_chats("resolved: outage")
        wait_for(lambda: not any("critical" in key for key in set(services.open_incidents)))

        def mail_subjects() -> list[str]:
            return [mail["Subject"] for mail in mail_server.wait_for_mail("ops", 1)]

        wait_for(lambda: any(text.startswith("resolved: outage") for text in mail_subjects()))
        # The second failover withdraws the address that was in DNS as a last resort.
        counts = {"failover: ": 2, "critical": 1, "warning: notification": 1, "resolved: out": 1}
        for texts in (mail_subjects(), *map(services.texts, CHATS)):
            assert {s: sum(text.startswith(s) for text in texts) for s in counts} == counts, texts
        assert "kind: outage" in "".join(services.texts("Slack"))
        output = host.run("journalctl -u dnslb; dnslbctl events; dnslbctl --json status || true")
        assert "receiver 8 (ntfy) cannot be reached (Connection refused)" in output
        assert "s3cret" not in output
