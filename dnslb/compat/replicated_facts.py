"""Replicates `Facts` through a Raft log that members of older releases read and write too.

Older members ignore the facts, and leave them out of their snapshots. Three rules keep each table
on each member either equal to the leader's or empty:

- Each command lists the tables that its leader has, and a member drops the others. A command from
  an older leader lists none, so what that leader could not keep current is never read.
- A change to an empty table is ignored, because the member may have missed the earlier rows.
- The leader sends a table in full when its own is empty, and after a member was upgraded.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from msgspec import structs

from dnslb.model.state.facts import TABLE_NAMES, Facts, RecordFacts, diff_facts


@dataclass(frozen=True, slots=True)
class FactsUpdate:
    """One Raft command's changes to the facts. Tables of later releases are ignored."""

    kept: tuple[str, ...] = ()
    """The tables that the leader has. ``change`` applies to their rows."""
    replaced: tuple[str, ...] = ()
    """The tables of which ``change`` has all rows."""
    change: RecordFacts = field(default_factory=RecordFacts)

    def apply(self, facts: Facts) -> Facts:
        changed = self.change.apply(facts)
        tables = {}
        for name in TABLE_NAMES:
            if name in self.replaced:
                tables[name] = self.change.updated.table(name)
            elif changed.table(name) and not (name in self.kept and facts.table(name)):
                tables[name] = {}
        return structs.replace(changed, **tables) if tables else changed


def update_for(facts: Facts, changes: Iterable[RecordFacts]) -> FactsUpdate:
    """Return the update with which a leader that has ``facts`` replicates ``changes``."""
    new_facts = facts
    for change in changes:
        new_facts = change.apply(new_facts)
    new_tables = tuple(name for name in new_facts.tables_in_use if not facts.table(name))
    kept_tables = tuple(name for name in new_facts.tables_in_use if facts.table(name))
    return FactsUpdate(kept_tables, new_tables, diff_facts(facts, new_facts) or RecordFacts())


def update_keeping(table_names: Collection[str]) -> FactsUpdate:
    """Return the update of a command that changes no facts."""
    return FactsUpdate(kept=tuple(sorted(table_names)))


def full_update(facts: Facts) -> FactsUpdate:
    """Return the update that gives every member all of ``facts``."""
    return FactsUpdate(replaced=facts.tables_in_use, change=RecordFacts(facts))
