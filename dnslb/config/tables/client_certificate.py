"""Validates the client certificate that https and tls checks present."""

from __future__ import annotations

from pathlib import Path

from dnslb.config.syntax.value_parsing import read_named_file
from dnslb.errors import InvalidValue
from dnslb.model.checks.http_options import ClientCertificate

PEM_BYTES_MAX = 1_000_000


def read_client_certificate(crt: Path | None, key: Path | None) -> ClientCertificate | None:
    """Return the paths of a usable certificate and key; None if neither is given.

    Without ``key``, the key must be in the certificate's file. Raises `InvalidValue`.
    """
    if crt is None:
        if key is not None:
            raise InvalidValue("client-key is set without client-crt; set both")
        return None
    for path, label in ((crt, "CERTIFICATE"), (key or crt, "PRIVATE KEY")):
        content = read_named_file(path, PEM_BYTES_MAX, repr(str(path)))
        if f"{label}-----".encode() not in content:
            hint = "; set client-key" if key is None and label == "PRIVATE KEY" else ""
            raise InvalidValue(f"{str(path)!r} contains no PEM {label.lower()}{hint}")
    _verify_pair(crt, key or crt)
    return str(crt), str(key or crt)


def _verify_pair(crt: Path, key: Path) -> None:
    import ssl  # noqa: PLC0415 - imported lazily, because few configurations need it

    def refuse_to_prompt() -> str:
        raise InvalidValue(f"the key {str(key)!r} is encrypted; store it without a passphrase")

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(crt, key, refuse_to_prompt)
    except OSError as error:
        reason = getattr(error, "reason", None)
        if reason in ("KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            text = f"the key {str(key)!r} does not belong to the certificate {str(crt)!r}"
        else:
            detail = reason.replace("_", " ").lower() if reason else "a file is corrupt"
            text = f"the certificate {str(crt)!r} and its key cannot be loaded: {detail}"
        raise InvalidValue(text) from error
