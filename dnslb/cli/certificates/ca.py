"""A certificate authority stored in a directory: ``ca.crt``, ``ca.key`` and the certificates it
issued.

Files are never overwritten, keys are created readable only by their owner, and a failure leaves no
file behind. `dnslb.net.tls` defines the permissions of each role.
"""

import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from dnslb.cli.framework.certificate_roles_lifetimes import CERT_DAYS, Role
from dnslb.config.syntax.errors import read_error_text
from dnslb.errors import DnslbError, LocalError
from dnslb.net.system.file_io_timeouts import read_file
from dnslb.net.system.path_checks import exists
from dnslb.net.tls import INSTANCE_URI_PREFIX, ROLE_URI_PREFIX

BACKDATE_S = 3600.0
"""Certificates are backdated by this many seconds to tolerate clock skew."""
PEM_FILE_BYTES_MAX = 65_536

type PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


class CertificateFiles(NamedTuple):
    """The paths of a certificate and its key, and the certificate's expiry time (UTC)."""

    cert_path: Path
    key: Path
    expires_at: datetime


class PemKeyPair(NamedTuple):
    """A certificate and its key in PEM format, and the certificate's expiry time (UTC)."""

    cert_pem: bytes
    key: bytes
    expires_at: datetime


@dataclass(frozen=True, slots=True)
class CertificateRequest:
    """The subject, role and lifetime of a certificate to issue."""

    name: str
    role: Role
    hosts: tuple[str, ...] = ()
    """The host names and IP addresses at which the subject accepts connections."""
    valid_days: int | None = None
    """The lifetime in days. None means `CERT_DAYS`, capped at the CA's own expiry."""


def create_ca(directory: Path, lifetime_days: int, wall_s: float) -> CertificateFiles:
    """Create a CA in ``directory``, and the directory if needed.

    Raises `DnslbError` if it already has a CA or cannot be written.
    """
    files = _certificate_files(directory, "ca", _expiry_time(wall_s, lifetime_days))
    _refuse_to_overwrite(files, "to create another CA, choose another directory with --dir")
    key = ec.generate_private_key(ec.SECP256R1())
    serial = x509.random_serial_number()
    # CA names must be unique, so that two CAs can be trusted in one bundle.
    name = _x509_name(f"dnslb CA {serial:x}"[:17])
    subject_key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    certificate = (
        _certificate_builder(name, name, serial, wall_s, files.expires_at)
        .public_key(key.public_key())
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(subject_key_id, critical=False)
        .sign(key, hashes.SHA256())
    )
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise LocalError(f"cannot create {directory}: {error.strerror}") from error
    _write_key_pair(files, _to_pem(certificate, key, files.expires_at))
    return files


class CertificateAuthority:
    """An existing CA that issues certificates, loaded from the files of `create_ca`.

    The constructor raises `DnslbError` if the CA is missing, invalid or expired.
    """

    def __init__(self, directory: Path, now_wall: float) -> None:
        self._directory = directory
        self._now_wall = now_wall
        cert = directory / "ca.crt"
        key_path = directory / "ca.key"
        if not exists(cert) and not exists(key_path):
            raise DnslbError(
                f"there is no CA in {directory}: create one with dnslb pki init --dir {directory}"
            )
        self._certificate = _load_certificate(cert)
        self._key = _load_key(key_path)
        if self._key.public_key() != self._certificate.public_key():
            raise DnslbError(f"the private key {key_path} does not match the CA certificate {cert}")
        if not _is_ca(self._certificate):
            raise DnslbError(f"{cert} is not a CA certificate")
        self._expires_at = self._certificate.not_valid_after_utc
        if self._expires_at.timestamp() <= now_wall:
            raise DnslbError(
                f"the CA certificate {cert} expired on {self._expires_at:%Y-%m-%d}, so it cannot "
                "issue certificates: create a new CA"
            )

    @property
    def certificate_pem(self) -> bytes:
        """The CA's certificate in PEM format."""
        return self._certificate.public_bytes(serialization.Encoding.PEM)

    def issue_to_files(self, request: CertificateRequest) -> CertificateFiles:
        """Issue a certificate, and write it and its key to ``NAME.crt`` and ``NAME.key``.

        Raises `DnslbError` if either file exists.
        """
        files = _certificate_files(self._directory, request.name, self._expiry_for(request))
        _refuse_to_overwrite(
            files,
            "to renew the certificate, move the old certificate and key away; to issue a "
            "separate certificate, choose another name",
        )
        _write_key_pair(files, self.issue_in_memory(request))
        return files

    def _expiry_for(self, request: CertificateRequest) -> datetime:
        expires_at = _expiry_time(self._now_wall, request.valid_days or CERT_DAYS)
        if expires_at > self._expires_at:
            if request.valid_days is not None:
                raise DnslbError(
                    f"--days {request.valid_days} exceeds the lifetime of the CA, which expires on "
                    f"{self._expires_at:%Y-%m-%d}"
                )
            expires_at = self._expires_at
        return expires_at

    def issue_in_memory(self, request: CertificateRequest) -> PemKeyPair:
        """Issue a certificate with a new key, without writing any file.

        Raises `DnslbError` if the requested lifetime exceeds the CA's.
        """
        expiry = self._expiry_for(request)
        key = ec.generate_private_key(ec.SECP256R1())
        serial = x509.random_serial_number()
        subject = _x509_name(request.name)
        extended_usage = x509.ExtendedKeyUsage(_extended_key_usages(request.role))
        subject_key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        builder = (
            _certificate_builder(subject, self._certificate.subject, serial, self._now_wall, expiry)
            .public_key(key.public_key())
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(extended_usage, critical=False)
            .add_extension(x509.SubjectAlternativeName(_subject_alt_names(request)), critical=False)
            .add_extension(subject_key_id, critical=False)
            .add_extension(_authority_key_id(self._certificate), critical=False)
        )
        return _to_pem(builder.sign(self._key, hashes.SHA256()), key, expiry)


# ------------------------------------------------------------------------- what certificates say


def have_same_subject(first_pem: bytes, second_pem: bytes) -> bool:
    """Return whether both are PEM certificates, and have the same subject."""
    try:
        subjects = {x509.load_pem_x509_certificate(pem).subject for pem in (first_pem, second_pem)}
    except ValueError:
        return False
    return len(subjects) == 1


def _certificate_builder(
    subject: x509.Name, issuer: x509.Name, serial: int, wall_s: float, expires_at: datetime
) -> x509.CertificateBuilder:
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(issuer)
    starts_at = datetime.fromtimestamp(wall_s - BACKDATE_S, UTC)
    return builder.serial_number(serial).not_valid_before(starts_at).not_valid_after(expires_at)


def _expiry_time(wall_s: float, lifetime_days: int) -> datetime:
    return datetime.fromtimestamp(int(wall_s), UTC) + timedelta(days=lifetime_days)


def _x509_name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _subject_alt_names(request: CertificateRequest) -> list[x509.GeneralName]:
    alt_names: list[x509.GeneralName] = []
    for host in dict.fromkeys(request.hosts):
        try:
            alt_names.append(x509.IPAddress(ip_address(host)))
        except ValueError:
            alt_names.append(x509.DNSName(host))
    alt_names.append(x509.UniformResourceIdentifier(ROLE_URI_PREFIX + request.role))
    if request.role == "member":
        alt_names.append(x509.UniformResourceIdentifier(INSTANCE_URI_PREFIX + request.name))
    return alt_names


def _extended_key_usages(role: Role) -> list[x509.ObjectIdentifier]:
    # Members connect to each other, so they need server and client usage; other roles are only
    # clients.
    server_usages = [ExtendedKeyUsageOID.SERVER_AUTH] if role == "member" else []
    return [*server_usages, ExtendedKeyUsageOID.CLIENT_AUTH]


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _authority_key_id(ca_cert: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    try:
        subject_key_id = ca_cert.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        subject_key_id = x509.SubjectKeyIdentifier.from_public_key(ca_cert.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key_id)


def _is_ca(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, ValueError:
        return False


# --------------------------------------------------------------------------------------- files


def _certificate_files(directory: Path, stem: str, expires_at: datetime) -> CertificateFiles:
    return CertificateFiles(directory / f"{stem}.crt", directory / f"{stem}.key", expires_at)


def _load_certificate(path: Path) -> x509.Certificate:
    try:
        certificate = x509.load_pem_x509_certificate(_read_file(path))
        certificate.public_key()
        return certificate
    except (ValueError, UnsupportedAlgorithm) as error:
        raise DnslbError(f"{path} contains no valid PEM certificate") from error


def _load_key(path: Path) -> PrivateKey:
    try:
        key = serialization.load_pem_private_key(_read_file(path), None)
    except TypeError as error:  # cryptography raises TypeError if the key needs a passphrase
        raise DnslbError(f"{path} is encrypted; store it without a passphrase") from error
    except ValueError, UnsupportedAlgorithm:
        # Drop the original exception, whose message may quote the private key.
        raise DnslbError(f"{path} contains no valid PEM private key") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise DnslbError(f"{path} has an unsupported key type: expected EC or RSA")
    return key


def _read_file(path: Path) -> bytes:
    try:
        content = read_file(path, PEM_FILE_BYTES_MAX)
    except OSError as error:
        raise LocalError(read_error_text(path, error.strerror)) from error
    if len(content) > PEM_FILE_BYTES_MAX:
        raise DnslbError(f"{path} is larger than {PEM_FILE_BYTES_MAX} bytes: expected a PEM file")
    return content


def _refuse_to_overwrite(files: CertificateFiles, advice: str) -> None:
    for path in (files.cert_path, files.key):
        if exists(path) or path.is_symlink():
            raise DnslbError(f"{path} already exists; {advice}")


def _to_pem(certificate: x509.Certificate, key: PrivateKey, expires_at: datetime) -> PemKeyPair:
    key_bytes = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    cert_bytes = certificate.public_bytes(serialization.Encoding.PEM)
    return PemKeyPair(cert_bytes, key_bytes, expires_at)


def _write_key_pair(files: CertificateFiles, key_pair: PemKeyPair) -> None:
    file_specs = ((files.key, key_pair.key, 0o600), (files.cert_path, key_pair.cert_pem, 0o644))
    create_files_exclusively(file_specs)


def create_files_exclusively(file_specs: Sequence[tuple[Path, bytes, int]]) -> None:
    """Create all of the files, given as (path, content, mode), or none of them.

    Raises `LocalError` if one cannot be written or already exists.
    """
    created_paths: list[Path] = []
    try:
        for path, content, mode in file_specs:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
            with open(os.open(path, flags, mode), "wb") as file:
                created_paths.append(path)
                file.write(content)
                file.flush()
                os.fsync(file.fileno())
    except BaseException as error:
        for created_path in created_paths:
            with contextlib.suppress(OSError):
                created_path.unlink()
        if isinstance(error, OSError):
            raise LocalError(f"{path} cannot be written: {error.strerror}") from error
        raise
