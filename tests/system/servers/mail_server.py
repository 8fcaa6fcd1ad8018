"""A real Postfix on loopback that demands STARTTLS and a login, which Dovecot checks."""

import email
import email.policy
import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from email.message import EmailMessage
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.system.ports import free_port

PASSWORD = "s3cret/P@ss#word"
UNUSUAL_PASSWORD = "s3cret:[Päss]:word"
"""The password of the user "kim"."""
_MAIN_CF = """\
compatibility_level = 3.6
myhostname = mail.example.org
mydestination =
inet_protocols = ipv4
smtpd_peername_lookup = no
alias_maps =
queue_directory = {home}/queue
data_directory = {home}/data
maillog_file = {home}/log
maillog_file_prefixes = {home}
smtpd_tls_security_level = encrypt
smtpd_tls_chain_files = {tls.key}, {tls.cert}
smtpd_sasl_auth_enable = yes
smtpd_sasl_type = dovecot
smtpd_sasl_path = {home}/auth
smtpd_relay_restrictions = permit_sasl_authenticated, reject
virtual_mailbox_domains = example.org
virtual_mailbox_base = {home}/mail
virtual_mailbox_maps = inline:{{ops@example.org=ops/, dev@example.org=dev/}}
virtual_uid_maps = static:65534
virtual_gid_maps = static:65534
"""
# Without the service "smtp", no mail can leave the machine.
_MASTER_CF = """\
127.0.0.1:{port} inet n - n - - smtpd
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
tlsmgr unix - - n - 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
anvil unix - - n - 1 anvil
virtual unix - n n - - virtual
proxymap unix - - n - - proxymap
postlog unix-dgram n - n - 1 postlogd
"""
_DOVECOT_CONF = """\
base_dir = {home}/run
state_dir = {home}/state
log_path = {home}/dovecot.log
protocols = none
ssl = no
auth_failure_delay = 0
passdb {{
  driver = passwd-file
  args = {home}/users
}}
service auth {{
  unix_listener {home}/auth {{
    mode = 0666
  }}
}}
"""


class MailServer:
    """The server of example.org, with the mailboxes "ops" and "dev" and the login "dnslb"."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.port = free_port()

    def url(self, to: str = "ops@example.org", password: str = PASSWORD) -> str:
        login = f"dnslb:{quote(password, safe='')}"
        return f"mailtos://{login}@example.org:{self.port}?smtp=127.0.0.1&to={to}"

    def wait_for_mail(self, mailbox: str, count: int) -> list[EmailMessage]:
        """Return a mailbox's messages, once it has ``count`` and the queue is empty."""
        for has_time_left in poll_attempts():
            queues = [self.home / "queue" / name for name in ("incoming", "active")]
            is_idle = not any(any(queue.iterdir()) for queue in queues)
            paths = list((self.home / "mail" / mailbox).glob("new/*"))
            if is_idle and len(paths) >= count:
                break
            assert has_time_left, (self.home / "log").read_text()
        return [
            email.message_from_bytes(path.read_bytes(), policy=email.policy.default)
            for path in sorted(paths, key=lambda path: path.stat().st_mtime_ns)
        ]

    def is_ready(self) -> bool:
        with socket.socket() as probe:
            is_listening = probe.connect_ex(("127.0.0.1", self.port)) == 0
        return is_listening and (self.home / "auth").exists()


@contextmanager
def running_mail_server(authority: Authority, extra_settings: str = "") -> Iterator[MailServer]:
    postfix = require_program("postfix")
    dovecot = require_program("dovecot")
    if os.geteuid() != 0:
        pytest.skip("the servers cannot switch to their own users: run as root")
    with ExitStack() as stack:
        # Those users cannot enter pytest's own temporary directory.
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-mail-")))
        home.chmod(0o755)
        server = MailServer(home)
        tls = authority.issue("127.0.0.1", name="mail")
        (home / "main.cf").write_text(_MAIN_CF.format(home=home, tls=tls) + extra_settings)
        (home / "master.cf").write_text(_MASTER_CF.format(port=server.port))
        (home / "dovecot.conf").write_text(_DOVECOT_CONF.format(home=home))
        encoded_password = UNUSUAL_PASSWORD.encode().hex()
        (home / "users").write_text(
            f"dnslb:{{PLAIN}}{PASSWORD}::::::\nkim:{{PLAIN.HEX}}{encoded_password}::::::\n"
        )
        for name in ("queue", "mail"):
            (home / name).mkdir()
        os.chown(home / "mail", 65534, 65534)
        subprocess.run([postfix, "-c", home, "check"], check=True, capture_output=True)
        for command in (
            [dovecot, "-F", "-c", home / "dovecot.conf"],
            ["/usr/lib/postfix/sbin/master", "-c", home, "-d"],
        ):
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, process_group=0)
            stack.callback(process.wait, WAIT_TIMEOUT_S)
            stack.callback(process.terminate)
        for has_time_left in poll_attempts():
            if server.is_ready():
                break
            assert has_time_left
        yield server
