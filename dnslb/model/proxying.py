"""What limits the failover of a name behind the proxy of its DNS service (Cloudflare). Pure.

The name servers return the proxy's addresses for such a name. Its records name the origin servers,
which are meant to stay hidden.
"""

from __future__ import annotations

from dnslb.model.readiness import Blocker


def last_proxied_record(name: str) -> Blocker:
    """Return why a proxied name must keep a record: the service stores the setting only there."""
    return Blocker(
        f"removing the last record of {name} would lose its proxy setting, and a later record "
        "could expose the origin server",
        'set when-all-down to a value other than "none" for this name',
    )
