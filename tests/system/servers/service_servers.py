"""Real servers from Debian on loopback, for the tests of the service checks."""

import contextlib
import os
import pwd
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest
import trustme

from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.ports import free_port

type Command = list[str]


def _write_file(path: Path, *lines: str) -> str:
    path.write_text("\n".join([*lines, ""]))
    return str(path)


def _run_command(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, timeout=120)


def _write_certificate(home: Path) -> str:
    """Write a key with its untrusted certificate, and return the file's path."""
    path = str(home / "server.pem")
    trustme.CA().issue_cert("mail.example.org").private_key_and_cert_chain_pem.write_to_path(path)
    return path


def _prepare_redis(home: Path, port: int) -> Command:
    config = _write_file(
        home / "redis.conf", "bind 127.0.0.1", f"port {port}", 'save ""', f"dir {home}"
    )
    return [require_program("redis-server"), config]


def _prepare_postgres(home: Path, port: int) -> Command:
    initdb, data_dir = require_program("initdb"), home / "data"
    nobody = pwd.getpwnam("nobody")
    os.chown(home, nobody.pw_uid, nobody.pw_gid)
    setpriv_prefix = [
        "setpriv",
        f"--reuid={nobody.pw_uid}",
        f"--regid={nobody.pw_gid}",
        "--clear-groups",
    ]
    _run_command(*setpriv_prefix, initdb, "--no-sync", "--locale=C", "--auth=trust", str(data_dir))
    _write_file(data_dir / "pg_hba.conf", "host all all 127.0.0.1/32 scram-sha-256")
    postgres = require_program("postgres")
    return [*setpriv_prefix, postgres, f"-D{data_dir}", "-h127.0.0.1", f"-p{port}", f"-k{home}"]


def _prepare_mariadb(home: Path, port: int, account: str, *options: str) -> Command:
    base_flags = [
        "--no-defaults",
        "--user=root",
        f"--datadir={home}/data",
        "--innodb-log-file-size=4M",
    ]
    # A starting server deletes all temporary tables in its tmpdir, also those of other servers.
    base_flags.append(f"--tmpdir={home}")
    _run_command(require_program("mariadb-install-db"), *base_flags, "--skip-test-db")
    init_file = _write_file(home / "setup.sql", f"CREATE USER IF NOT EXISTS {account};")
    return [
        *(
            require_program("mariadbd"),
            *base_flags,
            f"--socket={home}/socket",
            f"--init-file={init_file}",
        ),
        *("--bind-address=127.0.0.1", f"--port={port}", *options),
    ]


def _prepare_pgbouncer(home: Path, port: int) -> Command:
    """Return the command of a pooler whose database is down."""
    config = _write_file(
        home / "pgbouncer.ini",
        f"[databases]\n* = host=127.0.0.1 port={free_port()} auth_user=postgres\n[pgbouncer]",
        f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = md5",
        "auth_file = " + _write_file(home / "users", '"postgres" "unused"'),
    )
    return [require_program("pgbouncer"), "-u", "nobody", config]


def _prepare_postfix(
    home: Path, port: int, *settings: str, listener_spec: str = "- smtpd"
) -> Command:
    postfix = require_program("postfix")
    (home / "queue").mkdir()
    _write_file(
        home / "main.cf",
        "compatibility_level = 3.6",
        "myhostname = mail.example.org",
        "inet_protocols = ipv4",
        "smtpd_peername_lookup = no",
        "alias_maps =",
        f"queue_directory = {home}/queue",
        f"data_directory = {home}/data",
        f"maillog_file = {home}/log",
        f"maillog_file_prefixes = {home}",
        *settings,
    )
    _write_file(
        home / "master.cf",
        f"127.0.0.1:{port} inet n - n - {listener_spec}",
        "smtpd pass - - n - - smtpd",
        "proxymap unix - - n - - proxymap",
        "rewrite unix - - n - - trivial-rewrite",
        "tlsmgr unix - - n - 1 tlsmgr",
        "anvil unix - - n - 1 anvil",
        "postlog unix-dgram n - n - 1 postlogd",
    )
    _run_command(postfix, "-c", str(home), "check")
    return ["/usr/lib/postfix/sbin/master", "-c", str(home), "-d"]


def _prepare_dovecot(
    home: Path, port: int, haproxy: str = "no", ssl: str = "no", starttls: str = "no"
) -> Command:
    certificate = _write_certificate(home)
    has_tls = "yes" if "yes" in (ssl, starttls) else "no"
    config = _write_file(
        home / "dovecot.conf",
        f"base_dir = {home}/run\nstate_dir = {home}/state\nlog_path = {home}/log",
        "protocols = imap\nlisten = 127.0.0.1\nhaproxy_trusted_networks = 127.0.0.1",
        f"ssl = {has_tls}\nssl_cert = <{certificate}\nssl_key = <{certificate}",
        "passdb {\ndriver = static\nargs = password=unused\n}",
        "service imap-login {\ninet_listener imaps {\nport = 0\n}",
        f"inet_listener imap {{\nport = {port}\nhaproxy = {haproxy}\nssl = {ssl}\n}}\n}}",
    )
    return [require_program("dovecot"), "-F", "-c", config]


def _prepare_sshd(home: Path, port: int) -> Command:
    sshd = require_program("sshd")
    Path("/run/sshd").mkdir(exist_ok=True)  # its privilege separation directory
    _run_command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{home}/key")
    config = _write_file(
        home / "sshd_config",
        f"ListenAddress 127.0.0.1:{port}\nHostKey {home}/key\nPidFile none\nAllowUsers nobody",
    )
    return [sshd, "-D", "-e", "-f", config]


def _prepare_slapd(home: Path, port: int) -> Command:
    config = _write_file(home / "slapd.conf", f"pidfile {home}/pid")
    return [require_program("slapd"), "-d", "none", "-f", config, "-h", f"ldap://127.0.0.1:{port}"]


def _prepare_mosquitto(home: Path, port: int) -> Command:
    config = _write_file(home / "broker.conf", f"listener {port} 127.0.0.1", "allow_anonymous true")
    return [require_program("mosquitto"), "-c", config]


def _prepare_unbound(home: Path, port: int) -> Command:
    config = _write_file(
        home / "unbound.conf",
        f'server:\ninterface: 127.0.0.1@{port}\nusername: ""\nchroot: ""\npidfile: ""',
        'use-syslog: no\nmodule-config: "iterator"\nlocal-zone: "." refuse',
        'local-data: "www.example.org. A 192.0.2.1"',
    )
    return [require_program("unbound"), "-d", "-c", config]


def _prepare_haproxy(home: Path, port: int) -> Command:
    config = _write_file(
        home / "haproxy.cfg",
        "global\nmaxconn 100\nfrontend web\nmode http\ntimeout client 9s\nmonitor-uri /healthz",
        f"bind 127.0.0.1:{port} accept-proxy",
    )
    return [require_program("haproxy"), "-db", "-f", config]


COMMAND_BUILDERS: Mapping[str, Callable[[Path, int], Command]] = {
    "redis": _prepare_redis,
    "postgres": _prepare_postgres,
    "mysql": lambda home, port: _prepare_mariadb(home, port, "dnslb@'%'"),
    "mysql-without-account": lambda home, port: _prepare_mariadb(
        home, port, "app@'%' IDENTIFIED BY 'pw'"
    ),
    "smtp": _prepare_postfix,
    "postscreen": lambda home, port: _prepare_postfix(
        home,
        port,
        "mynetworks = 192.0.2.1",
        "postscreen_greet_action = enforce",
        listener_spec="1 postscreen",
    ),
    "postscreen-with-broken-smtpd": lambda home, port: _prepare_postfix(
        home,
        port,
        "mynetworks = 192.0.2.1",
        "postscreen_greet_wait = 1s",
        "smtpd_recipient_limit = 1,000",
        listener_spec="1 postscreen",
    ),
    "pgbouncer": _prepare_pgbouncer,
    "imap": _prepare_dovecot,
    "starttls-imap": lambda home, port: _prepare_dovecot(home, port, starttls="yes"),
    "imaps": lambda home, port: _prepare_dovecot(home, port, ssl="yes"),
    "smtps": lambda home, port: _prepare_postfix(
        home,
        port,
        "smtpd_tls_wrappermode = yes",
        f"smtpd_tls_chain_files = {_write_certificate(home)}",
    ),
    "ssh": _prepare_sshd,
    "ldap": _prepare_slapd,
    "mqtt": _prepare_mosquitto,
    "dns": _prepare_unbound,
    "proxied-smtp": lambda home, port: _prepare_postfix(
        home, port, "smtpd_upstream_proxy_protocol=haproxy"
    ),
    "proxied-imap": lambda home, port: _prepare_dovecot(home, port, haproxy="yes"),
    "proxied-mysql": lambda home, port: _prepare_mariadb(
        home, port, "dnslb@'%'", "--proxy-protocol-networks=127.0.0.1"
    ),
    "proxied-http": _prepare_haproxy,
}
"""For each server, a function that prepares a directory and returns the command line."""


class ServiceServer:
    """A server process, with all its children."""

    def __init__(self, name: str, home: Path) -> None:
        self.port = free_port()
        self._log = home / "log"
        self._command = COMMAND_BUILDERS[name](home, self.port)
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )

    def send_signal(self, signum: signal.Signals) -> None:
        assert self._process is not None
        os.killpg(self._process.pid, signum)

    def freeze(self) -> None:
        """Send SIGSTOP, and wait for it to take effect: until then, a thread can still respond."""
        assert self._process is not None
        self.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def stop(self) -> None:
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self.send_signal(signal.SIGCONT)
                self.send_signal(signal.SIGTERM)
            self._process.wait(WAIT_TIMEOUT_S)
            self._process = None

    def log_lines(self) -> list[str]:
        return self._log.read_text(errors="replace").splitlines()


@contextlib.contextmanager
def running_server(name: str) -> Iterator[ServiceServer]:
    """Start one of the servers in `COMMAND_BUILDERS`. It may not be listening yet."""
    if os.geteuid() != 0:
        pytest.skip("the servers cannot switch to their own users: run as root")
    # Those users cannot enter pytest's own temporary directory.
    with tempfile.TemporaryDirectory(prefix="dnslb-service-") as directory:
        Path(directory).chmod(0o755)
        server = ServiceServer(name, Path(directory))
        server.start()
        try:
            yield server
        finally:
            server.stop()
