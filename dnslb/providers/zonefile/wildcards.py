"""Finds the wildcards in a zone file that answer for names without records."""

from collections.abc import Collection
from pathlib import Path

from dnslb.model.dns.wildcards import Wildcard, find_wildcards
from dnslb.model.names import ancestors
from dnslb.providers.zonefile import disk
from dnslb.providers.zonefile.parser import ZoneText, owners_and_types


def wildcards_of(text: ZoneText, names: Collection[str], path: Path) -> dict[str, Wildcard]:
    """Return the wildcard that answers for each of ``names``. Raises `ProviderError`.

    The file at ``path`` is scanned a second time only if a name has no record in ``text``.
    """
    owners = {entry.owner for entry in text.records} | {record.owner for record in text.indirect}
    absent_names = [name for name in names if name not in owners]
    if not absent_names:
        return {}
    content = text.text
    if "*" not in content and "$INCLUDE" not in content.upper():
        return {}
    read_include = disk.make_include_reader(path)
    ancestor_names = {ancestor for name in absent_names for ancestor in ancestors(name, text.zone)}
    records = owners_and_types(content, text.zone, str(path), ancestor_names, read_include)
    return find_wildcards(text.zone, absent_names, records)
