"""Adjusts the SMTP client that Apprise sends mail with. Runs in the worker."""

import smtplib
from base64 import b64encode
from typing import Any

CONFIRMATION_S_MAX = 120.0
"""How long a server may take to confirm a mail, which it may be scanning.

The server already has the mail, so a retry would deliver a copy. RFC 5321 (4.5.3.2.6) allows ten
minutes, but a hung server would then block the next page for that long, without any alert.
"""
_AUTHENTICATED = 235


def configure_smtp() -> None:
    """Wrap the SMTP sessions of this process, because the plugin accepts no client."""
    data = smtplib.SMTP.data
    login = smtplib.SMTP.login

    def data_with_long_timeout(client: smtplib.SMTP, mail: Any) -> tuple[int, bytes]:
        assert client.sock is not None
        client.sock.settimeout(max(client.timeout, CONFIRMATION_S_MAX))
        reply = data(client, mail)
        client.sock.settimeout(client.timeout)
        return reply

    def login_with_utf8(client: smtplib.SMTP, user: str, password: str) -> tuple[int, bytes]:
        credentials = f"\0{user}\0{password}"
        if credentials.isascii():
            return login(client, user, password)
        # smtplib encodes credentials as ASCII, but those of PLAIN are UTF-8 (RFC 4616).
        client.ehlo_or_helo_if_needed()
        code, text = client.docmd("AUTH", f"PLAIN {b64encode(credentials.encode()).decode()}")
        if code != _AUTHENTICATED:
            raise smtplib.SMTPAuthenticationError(code, text)
        return code, text

    smtplib.SMTP.data = data_with_long_timeout  # type: ignore[method-assign, assignment]
    smtplib.SMTP.login = login_with_utf8  # type: ignore[method-assign, assignment]
