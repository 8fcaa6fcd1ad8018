"""Formats TCP connection errors for operators. TLS handshake errors are formatted in `tls`."""

import os


def describe_connect_error(error: OSError) -> str:
    """Return the distinct reasons why a connection failed, without a final period.

    trio tries every address of a host and stores the individual errors in the exception's cause.
    """
    cause = error.__cause__
    attempt_errors = cause.exceptions if isinstance(cause, ExceptionGroup) else ()
    errnos = {exc.errno for exc in attempt_errors if isinstance(exc, OSError) and exc.errno}
    reasons = "; ".join(sorted(os.strerror(code) for code in errnos))
    return reasons or error.strerror or str(error) or "unknown error"
