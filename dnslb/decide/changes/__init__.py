"""Compares the selected addresses with DNS, and decides which differences are written now.

Start with `holds.py`, the ordered rules that can hold back a change, and `plan.py`, the steps that
apply them. `record_diff.py` finds the differences and their owner, and `withdrawals.py` submits
them to the guard. No module here builds text: decisions carry the typed reasons of `reasons.py`.
"""
