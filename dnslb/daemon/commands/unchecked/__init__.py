"""Checks a cleared server in each of its names, however long that takes (`drains.md` 8.8).

``clear`` ends a drain after a sample, so the server's other names are up only by results from
before the maintenance, or because they followed the server. They are *unchecked* until an agent
reports a pass of their own. The server returns to each website only then (`withheld_names`).
``clear --wait`` waits for them as long as it may. ``drain --wait`` of another server lets them
finish first (`before_drain`), and that server is not safe to stop while any are left.

- An unchecked name that is voted down is requested once, before the others. No command waits for
  it.
- The others are *awaited*, and requested a few at a time, until they have passed or no pass can be
  expected.

`backlog` holds these rules for one address. `unchecked_names` applies them on every member, so that
each asks its own agents, and a new leader can continue. The leader stores the names
(`name_ranges`).
"""
