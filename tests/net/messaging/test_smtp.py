"""A mail server may take much longer to confirm a mail than to respond to a command."""

import smtplib
import socket

from dnslb.net.messaging.client import MAIL_WORKER_TIMEOUT_S
from dnslb.net.messaging.smtp import CONFIRMATION_S_MAX, configure_smtp


def test_only_the_confirmation_of_a_mail_has_a_long_timeout(monkeypatch):
    for name in ("data", "login"):  # Restore these after the test.
        monkeypatch.setattr(smtplib.SMTP, name, getattr(smtplib.SMTP, name))
    configure_smtp()
    timeout_by_reply = {}

    class RecordingClient(smtplib.SMTP):
        def getreply(self):
            code, text = super().getreply()
            timeout_by_reply[text] = self.sock.gettimeout()
            return code, text

    client = RecordingClient(local_hostname="localhost", timeout=10)
    client.sock, server = socket.socketpair()
    with server, client:
        server.sendall(b"354 go on\r\n250 queued\r\n221 bye\r\n")
        client.data("Subject: page")
    assert timeout_by_reply[b"queued"] == CONFIRMATION_S_MAX < MAIL_WORKER_TIMEOUT_S
    assert timeout_by_reply[b"bye"] == 10
