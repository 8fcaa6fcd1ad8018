"""Handles keys that etcd refuses to return while it returns others.

Permissions in etcd are granted per key, so a refused key costs only its own agent's vote.
"""

from collections.abc import Collection

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.errors import SourceError
from dnslb.ports import Alerts
from dnslb.sources.etcd.apis import Api
from dnslb.sources.etcd.codec import MONITORS_KEY, EtcdRefused, KeyReading

KEYS_SHOWN_MAX = 5
_SUBJECT = "keys"


def is_key_refusal(error: SourceError) -> bool:
    """Return whether the error may be about the requested key, rather than about the connection."""
    return isinstance(error, EtcdRefused) and error.may_concern_key


async def read_or_refusal(api: Api, url: str, key: str) -> KeyReading | SourceError:
    """Read a key, and return etcd's refusal of it instead of raising it. Raises `SourceError`."""
    try:
        return await api.read(url, key)
    except SourceError as error:
        if not is_key_refusal(error):
            raise
        return error


async def wait_until_readable(api: Api, url: str, keys: Collection[str], interval_s: float) -> None:
    """Retry the refused keys, and return once one can be read. Raises `SourceError`."""
    while True:
        await trio.sleep(interval_s)
        for key in keys:
            if isinstance(await read_or_refusal(api, url, key), KeyReading):
                return


def update_refused_keys_alert(alerts: Alerts, keys: Collection[str], user: str | None) -> None:
    """Raise one alert that names the refused keys, or clear it if there are none."""
    if not keys:
        alerts.clear(Kind.ETCD, _SUBJECT)
        return
    effects = []
    permissions = []
    if agents := sorted(set(keys) - {MONITORS_KEY}):
        names = join_limited(agents, KEYS_SHOWN_MAX, keep_dots=True)
        effects.append(f"the reports of {names}, which therefore cannot vote through etcd")
        permissions.append(f"read access to {'that key' if len(agents) == 1 else 'those keys'}")
    if MONITORS_KEY in keys:
        effects.append(f"the key '{MONITORS_KEY}', so dnslb cannot update the list of checks")
        permissions.append(f"read-write access to the key '{MONITORS_KEY}'")
    message = f"etcd denies access to {', and to '.join(effects)}; all other keys are being read"
    grantee = "etcd's guest role" if user is None else f"the etcd user {user}"
    next_step = f"grant {grantee} {', and '.join(permissions)}; dnslb keeps retrying"
    alerts.put("warning", Kind.ETCD, _SUBJECT, message, next_step)
