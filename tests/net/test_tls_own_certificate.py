"""Validation of our own certificate, as our peers will see it."""

import datetime
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.net.tls import TlsError, read_own_certificate
from tests.net.certificates import PAST_DATE, CertificateAuthority
from tests.net.handshake import HOST


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority.make(tmp_path / "ours")


def test_names_and_validity_period_are_read_from_own_certificate(
    authority: CertificateAuthority,
) -> None:
    not_after = datetime.datetime(2100, 1, 2, 3, 4, 5, tzinfo=datetime.UTC)
    certificate = read_own_certificate(
        authority.issue_certificate("fra-1", HOST, "192.0.2.1", not_after=not_after), "192.0.2.1"
    )
    assert certificate.expires_wall == not_after.timestamp()
    assert certificate.start_wall < certificate.expires_wall
    assert (certificate.names.common_name, certificate.names.dns_names) == ("fra-1", (HOST,))
    uri = "urn:dnslb:instance:fra-1"
    assert read_own_certificate(authority.issue_with_uris("b", HOST, uri), HOST).names.uris == (
        uri,
    )


def test_expired_own_certificate_is_read_without_error(authority: CertificateAuthority) -> None:
    assert read_own_certificate(
        authority.issue_certificate("old", HOST, not_after=PAST_DATE), HOST
    ).expires_wall == (PAST_DATE.timestamp())


def test_own_certificate_that_peers_would_reject_raises_error(
    authority: CertificateAuthority, tmp_path: Path
) -> None:
    valid_files = authority.issue_certificate("fra-1", HOST)
    foreign_files = CertificateAuthority.make(tmp_path / "foreign").issue_certificate("fra-1", HOST)
    for files, host, reason in (
        (valid_files, "fra-9.example.org", "it is not valid for fra-9.example.org"),
        (valid_files, "192.0.2.1", "it is not valid for 192.0.2.1"),
        (replace(foreign_files, ca=valid_files.ca), HOST, "it is not signed by"),
        (replace(valid_files, cert=tmp_path / "none"), HOST, "none cannot be read"),
    ):
        with pytest.raises(TlsError, match=reason) as exc_info:
            read_own_certificate(files, host)
        assert str(files.cert) in str(exc_info.value)
