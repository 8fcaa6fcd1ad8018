"""Copies a ConfigMap in an earlier format before it is overwritten, so that a rollback can
restore it.

A backup's name ends in a digest of its data. An existing ConfigMap of that name is therefore the
same backup, and never an outdated one, so the permission `create` is enough. If the earlier release
leads again, as after a rollback, the next upgrade adds a backup. dnslb never reads, changes or
deletes one.
"""

import hashlib
import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from dnslb.election.kubernetes.api_codec import (
    KubernetesObject,
    KubernetesObjectApi,
    ObjectKind,
    Payload,
)
from dnslb.election.kubernetes.configmap_codec import dnslb_entries, has_earlier_format
from dnslb.election.state_codec import ROLLBACK_NAME
from dnslb.errors import KubernetesConflict, KubernetesError, StoreError

_NAME_LENGTH_MAX = 253
"""The limit of Kubernetes for a ConfigMap's name."""


@dataclass(frozen=True, slots=True)
class FormatBackup:
    """A ConfigMap that has yet to be created, with the entries that an earlier release wrote."""

    name: str
    entries: Payload

    async def create(self, client: KubernetesObjectApi, location: str) -> None:
        """Create the backup unless it exists.

        Raises `StoreError` on failure. ``location`` describes the original in its message.
        """
        with _explain_failure(location):
            await client.create(ObjectKind.CONFIG_MAP, self.name, self.entries)

    async def check(self, client: KubernetesObjectApi, location: str) -> None:
        """Raise the error that `create` would raise, without storing anything."""
        with _explain_failure(location):
            await client.check_create(ObjectKind.CONFIG_MAP, self.name, self.entries)


def backup_needed_for(configmap: KubernetesObject) -> FormatBackup | None:
    """Return the backup that a valid ConfigMap needs, or None if it has the current format."""
    if not has_earlier_format(configmap):
        return None
    entries = dnslb_entries(configmap)
    digest = hashlib.blake2b(json.dumps(entries, sort_keys=True).encode(), digest_size=6)
    suffix = f"-{ROLLBACK_NAME}-{digest.hexdigest()}"
    prefix = configmap.name[: _NAME_LENGTH_MAX - len(suffix)].rstrip(".")
    return FormatBackup(prefix + suffix, entries)


@contextmanager
def _explain_failure(location: str) -> Iterator[None]:
    try:
        yield
    except KubernetesConflict:
        return  # The same backup exists.
    except KubernetesError as error:
        raise StoreError(f"{location} cannot be backed up for a rollback. {error}") from error
