"""Which connections count towards the same peer's limit."""

import pytest

from dnslb.net.listeners import PeerIdentity, UnixCredentials
from dnslb.net.tls import CertificateNames


@pytest.mark.parametrize(
    ("host", "limit_key"),
    [
        ("192.0.2.1", "192.0.2.1"),
        ("::ffff:192.0.2.1", "192.0.2.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("2001:db8:1:2::9", "2001:db8:1:2::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("::1", "::/64"),
    ],
)
def test_all_addresses_of_one_host_share_one_account(host: str, limit_key: str) -> None:
    assert PeerIdentity(address=(host, 5)).limit_key == limit_key


def test_local_users_have_separate_accounts() -> None:
    assert PeerIdentity(credentials=UnixCredentials(7, 1000, 100)).limit_key == 1000
    assert PeerIdentity().limit_key == ""


def test_certificate_determines_owner_regardless_of_source_address() -> None:
    alice_names = CertificateNames("alice")
    first_peer, second_peer = (
        PeerIdentity((host, 1), certificate_names=alice_names)
        for host in ("192.0.2.1", "192.0.2.2")
    )
    assert first_peer.identity_key == second_peer.identity_key != first_peer.limit_key
    assert PeerIdentity(("192.0.2.1", 9)).identity_key == "192.0.2.1"
