"""Host names that stand for endpoints: in a URL, or as an SRV record."""

import re

from dnslb.model.balancers.loadbalancer import ANY_ADDRESS
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.names import to_name

SRV = "srv://"
_URL = re.compile(r"(\w+://)([^/:@?\s\[\]]+)([:/].*)", re.DOTALL)
_PING_URL_PATTERN = re.compile(r"(ping://)([^/:@?\s\[\]]+)()")
_NUMERIC_LABEL = re.compile(r"[0-9]+|0x[0-9a-f]*|.", re.IGNORECASE)


def split_host_name(url: str) -> tuple[str, str]:
    """Split an endpoint's URL into its host name and the URL with `ANY_ADDRESS` as the host.

    If the host is, or looks like, an IP address, return "" and the unchanged URL. A trailing dot is
    kept, because it disables the resolver's search domains.
    """
    # An @ in the URL means that what looks like the host may be a user name, so do not treat it as
    # a host name. Exec checks are exempt, because their arguments may contain @.
    has_userinfo = "@" in url and not url.startswith(f"{EXEC}:")
    match = None if has_userinfo else _URL.fullmatch(url) or _PING_URL_PATTERN.fullmatch(url)
    if match is None or _NUMERIC_LABEL.fullmatch(match[2].removesuffix(".").rpartition(".")[2]):
        return "", url
    return normalize_host_name(match[2]), f"{match[1]}{ANY_ADDRESS}{match[3]}"


def normalize_host_name(text: str) -> str:
    return to_name(text) + ("." if text.endswith(".") else "")
