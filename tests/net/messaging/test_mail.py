"""Mail arrives through a real Postfix, with STARTTLS and a login."""

import pytest

from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import url_receiver
from dnslb.daemon.notify.delivery import Sender
from dnslb.incidents.notification import Notification
from dnslb.model.state.notified_incidents import Incident
from dnslb.net.messaging.client import send_message
from tests.doubles.openssl_ca import OpensslAuthority
from tests.doubles.pki import Authority
from tests.net.messaging.messages import FIRST_LINE, PAGE, stripped_lines
from tests.system.servers.mail_server import UNUSUAL_PASSWORD, running_mail_server

pytestmark = pytest.mark.slow


@pytest.fixture
def server(tmp_path, monkeypatch):
    authority = OpensslAuthority(tmp_path / "ca")
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca_file))
    with running_mail_server(authority) as mail_server:
        yield mail_server


def event(summary):
    return Notification(Incident(summary, "info", 0.0, summary, (), "failover"), "event")


async def test_page_arrives_as_plain_text_from_dnslb(server):
    assert await send_message(server.url(), PAGE) is None
    (mail,) = server.wait_for_mail("ops", 1)
    assert "with ESMTPSA" in mail["Received"]  # RFC 3848: with STARTTLS and a login
    assert (mail["From"], mail["Subject"]) == ("dnslb <dnslb@example.org>", FIRST_LINE)
    assert mail.get_content_type() == "text/plain"
    assert stripped_lines(mail.get_content()) == stripped_lines(PAGE.text)[1:]
    assert "apprise" not in mail.as_string().lower()


async def test_password_may_have_colons_brackets_and_umlauts(server):
    url = server.url(password="x").replace("dnslb:x@", f"kim:{UNUSUAL_PASSWORD}@")
    assert await send_message(url, PAGE) is None
    assert "SMTP 535" in (await send_message(url.replace("ä", "ö"), PAGE)).reason
    assert len(server.wait_for_mail("ops", 1)) == 1


async def test_subject_cannot_add_a_header_or_an_encoded_word(server):
    first_line = "critical: =?utf-8?q?a=0ABcc:_dev@example.org?=\rBcc: dev@example.org"
    assert await send_message(server.url(), PAGE._replace(text=f"{first_line}\nbody")) is None
    (mail,) = server.wait_for_mail("ops", 1)
    assert "Bcc" not in mail
    assert "utf-8?q?a=0ABcc" in mail["Subject"]
    assert server.wait_for_mail("dev", 0) == []


async def test_wrong_password_and_untrusted_certificate_are_explained(
    server, monkeypatch, tmp_path
):
    failure = await send_message(server.url(password="wr0ngPassw0rd"), PAGE)
    assert failure.reason.startswith("returned SMTP 535 (5.7.8 Error: authentication failed")
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(tmp_path / "other").ca_file))
    failure = await send_message(server.url(), PAGE)
    assert failure.reason.startswith("has an untrusted certificate (")
    assert server.wait_for_mail("ops", 0) == []


@pytest.mark.parametrize(
    "to", ["typo@example.org,ops@example.org", "ops@example.org&cc=typo@example.org"]
)
async def test_retries_for_an_unknown_address_repeat_nothing_for_the_others(server, to):
    receiver = url_receiver(1, Secret(server.url(to)))
    sender = Sender(NotifyConfig(to=(receiver,)), receiver, "fra-1")
    for summary in ("first", "second"):
        failure = await sender.deliver(event(summary), 0.0)
        assert failure.reason.startswith("receiver 1 (mail) ")
        assert "550" in failure.reason
    # A copy cannot be sent on its own, so its retry has nothing left to do.
    assert (await sender.deliver(event("first"), 0.0) is None) == ("cc=" in to)
    texts = [mail.get_content().strip() for mail in server.wait_for_mail("ops", 2)]
    assert texts == ["first [fra-1]", "second [fra-1]"]
