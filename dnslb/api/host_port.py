"""Splits ``host:port``, for the daemon and its clients."""


def split_host_port(text: str) -> tuple[str, str | None]:
    """Return the host without brackets, and the text of the port; None if there is no port.

    An IPv6 address has a port only if it is in brackets. Callers validate both parts.
    """
    if text.startswith("[") and text.endswith("]"):
        return text[1:-1], None
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        return host[1:-1], port
    return (host, port) if colon and ":" not in host else (text, None)
