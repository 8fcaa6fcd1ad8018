"""Reads what releases up to 0.12.0 stored, and converts it to today's `State`. No I/O.

That is state formats 1 and 2, Raft commands up to version 7, and journal format 1. All of them are
first read into an `EarlierState`, which keeps the old layout, and `Upgrader` converts only that.
Later formats only add to today's layout, and need no migration. Nothing here converts
today's state to an earlier format.

Before its first write in a new format, each store keeps the old data for a rollback
(`leadership.md` 5.10). Journals are converted as they are read, and never rewritten.

Rows whose layout is the same today stay untyped until they are converted. If you rename a field of
such a row, rename it in `upgrade` too.
"""
