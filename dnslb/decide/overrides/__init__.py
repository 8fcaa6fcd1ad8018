"""Keeps one record for each drain, force-up and force-down (`drains.md` 8.1, 8.2).

`edits` applies a command to the records, `reach` matches them with the configuration, and `ledger`
holds those in effect and builds the state changes that store them.
"""
