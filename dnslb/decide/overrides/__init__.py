"""Keeps one record for each drain, force-up and force-down (`safety.md` 4.3).

`edits` applies a command to the records, `reach` matches them with the configuration, and `ledger`
holds those in effect and builds the state changes that store them.
"""
