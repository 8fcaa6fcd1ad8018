"""Bans dnslb's host at the web servers, as fail2ban or a changed firewall does."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.programs import require_program
from tests.system.reference.installation import CLIENT_IPV4, ReferenceInstallation

_BAN = f"""
table ip ban {{
    chain input {{
        type filter hook input priority 0
        ip saddr != {CLIENT_IPV4} tcp dport {{ 80, 443 }} drop
    }}
}}
"""


@contextmanager
def banned_ipv4_checks(site: ReferenceInstallation) -> Iterator[None]:
    """Drop all IPv4 packets to the web servers, except those of the clients."""
    nft = [*site.netns.command, require_program("nft"), "-f", "-"]
    subprocess.run(nft, input=_BAN, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(nft, input="delete table ip ban\n", text=True, check=True)
