"""Validates the client certificate that https and tls checks present."""

from pathlib import Path

from dnslb.config.syntax.value_parsing import read_configured_file
from dnslb.errors import InvalidValue
from dnslb.model.checks.http_options import ClientCertificate
lazy from dnslb.net.trust import Trust, new_client_context

PEM_BYTES_MAX = 1_000_000


def read_client_certificate(cert: Path | None, key_path: Path | None) -> ClientCertificate | None:
    """Return the paths of a usable certificate and key; None if neither is given.

    Without ``key_path``, the key must be in the certificate's file. Raises `InvalidValue`.
    """
    if cert is None:
        if key_path is not None:
            raise InvalidValue("client-key is set without client-crt; set both")
        return None
    for path, pem_label in ((cert, "CERTIFICATE"), (key_path or cert, "PRIVATE KEY")):
        content = read_configured_file(path, PEM_BYTES_MAX, repr(str(path)))
        if f"{pem_label}-----".encode() not in content:
            hint = "; set client-key" if key_path is None and pem_label == "PRIVATE KEY" else ""
            raise InvalidValue(f"{str(path)!r} contains no PEM {pem_label.lower()}{hint}")
    _verify_key_pair(cert, key_path or cert)
    return str(cert), str(key_path or cert)


def _verify_key_pair(cert: Path, key_path: Path) -> None:
    def refuse_to_prompt() -> str:
        raise InvalidValue(f"the key {str(key_path)!r} is encrypted; store it without a passphrase")

    try:
        new_client_context(Trust.OWN_CAS).load_cert_chain(cert, key_path, refuse_to_prompt)
    except OSError as error:
        reason = getattr(error, "reason", None)
        if reason in ("KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            text = f"the key {str(key_path)!r} does not belong to the certificate {str(cert)!r}"
        else:
            reason_text = reason.replace("_", " ").lower() if reason else "a file is corrupt"
            text = f"the certificate {str(cert)!r} and its key cannot be loaded: {reason_text}"
        raise InvalidValue(text) from error
