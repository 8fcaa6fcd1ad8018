"""TLS for `RemoteClient`: loads the certificate files and explains handshake failures.

Imported only when certificates are given, because importing ssl adds a fifth to the run time of
`dnslbctl status`.
"""

import socket
import ssl

from dnslbctl.errors import Failed

# Why we reject the member's certificate, by X509_V_ERR_* code (x509_vfy.h).
_CERT_VERIFY_ERROR_MESSAGES = {
    9: "is not valid yet (check the clocks)",
    10: "has expired",
    18: "is self-signed, not issued by the CA in --ca",
    19: "was not issued by the CA in --ca",
    20: "was not issued by the CA in --ca, or lacks an intermediate certificate",
    21: "was not issued by the CA in --ca, or lacks an intermediate certificate",
    26: "is not a member certificate",
    62: "is not valid for that host name; use the member's raft-address",
    64: "is not valid for that IP address; use the member's raft-address",
}
# Why the member rejects us, by OpenSSL's reason code for its TLS alert (sslerr.h).
_PEER_ALERT_MESSAGES = {
    "TLSV1_ALERT_UNKNOWN_CA": "it rejected the client certificate: unknown CA",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it rejected the client certificate: expired",
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "it rejected the client certificate: revoked",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it rejected the client certificate: invalid or not yet valid",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": "it rejected the client certificate: wrong key usage",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it rejected the client certificate",
    "TLSV1_ALERT_DECRYPT_ERROR": "it could not verify the client's signature",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a client certificate (--crt and --key)",
    "SSLV3_ALERT_HANDSHAKE_FAILURE": "TLS handshake failed: no common TLS settings",
    "TLSV1_ALERT_PROTOCOL_VERSION": "TLS handshake failed: no common TLS version",
}
# OpenSSL's reason codes that suggest a server without TLS.
_NOT_TLS_MESSAGES = {
    "WRONG_VERSION_NUMBER": "it does not use TLS; try without --ca, --crt and --key",
    "UNEXPECTED_EOF_WHILE_READING": "it closed the connection; see its log, or try without TLS",
}
_CLOSED_MESSAGE = _NOT_TLS_MESSAGES["UNEXPECTED_EOF_WHILE_READING"]


class Credentials:
    """The client certificate, its private key, and the CA that verifies members.

    The constructor raises `Failed` if a file is unusable.
    """

    def __init__(self, ca: str, crt: str, key: str) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2
        # Allow trusting an intermediate CA without its root, as curl and Go do.
        self.context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
        _check_pem_file(ca, "--ca", "CERTIFICATE")
        _check_pem_file(crt, "--crt", "CERTIFICATE")
        _check_pem_file(key, "--key", "PRIVATE KEY")
        try:
            self.context.load_verify_locations(ca)
        except ssl.SSLError as error:
            raise Failed(f"--ca {ca}: the file is corrupt or not a certificate") from error

        def refuse_passphrase_prompt() -> str:
            raise Failed(f"--key {key}: the key is encrypted; store it without a passphrase")

        try:
            self.context.load_cert_chain(crt, key, password=refuse_passphrase_prompt)
        except ssl.SSLError as error:
            if error.reason == "KEY_VALUES_MISMATCH":
                raise Failed(f"--key {key} does not match --crt {crt}") from error
            raise Failed(f"--crt {crt} and --key {key} are corrupt or do not match") from error

    def secure(self, sock: socket.socket, host: str) -> ssl.SSLSocket:
        """Perform the TLS handshake and return the wrapped socket, raising OSError on failure.

        A connection closed without close_notify is an error, so that truncated responses are
        detected.
        """
        return self.context.wrap_socket(sock, server_hostname=host, suppress_ragged_eofs=False)

    def explain_handshake_error(self, error: OSError) -> str:
        """Explain a failed handshake, or return "" if TLS was not the cause."""
        if isinstance(error, ssl.SSLCertVerificationError):
            problem = _CERT_VERIFY_ERROR_MESSAGES.get(error.verify_code, error.verify_message)
            return f"its certificate {problem}"
        if isinstance(error, ConnectionError):
            return _CLOSED_MESSAGE
        reason = error.reason if isinstance(error, ssl.SSLError) else None
        return _NOT_TLS_MESSAGES.get(reason or "") or self.explain_peer_alert(error)

    def explain_peer_alert(self, error: OSError) -> str:
        """Explain the TLS alert with which the member rejected us; "" if there is none."""
        reason = error.reason if isinstance(error, ssl.SSLError) else None
        return _PEER_ALERT_MESSAGES.get(reason or "", "")


# Byte-order marks in UTF-8 and UTF-16. OpenSSL skips a PEM block that has one.
_BOM_PREFIXES = (b"\xef\xbb\xbf-----BEGIN ", b"\xff\xfe", b"\xfe\xff")


def _check_pem_file(path: str, option: str, description: str) -> None:
    """Check that a file is readable PEM of the expected type.

    Raises `Failed` with the file's name, which OpenSSL's own errors omit.
    """
    try:
        with open(path, "rb") as file:
            content = file.read()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or "invalid file name"
        raise Failed(f"{option} {path} cannot be read: {reason}") from error
    if content.startswith(_BOM_PREFIXES):
        raise Failed(
            f"{option} {path}: the file starts with a byte-order mark; save it as UTF-8 without one"
        )
    if f"{description}-----".encode() not in content:
        raise Failed(f"{option} {path}: expected a PEM file with a {description.lower()}")
