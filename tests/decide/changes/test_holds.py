"""The planner's rules and the documents that list them agree on names and order."""

import re

from dnslb.decide.changes import holds
from tests.repository import ROOT

RULE_NAMES = [
    rule.__name__
    for rule in (*holds.PRE_COMPARISON_RULES, *holds.PRE_GUARD_RULES, *holds.POST_GUARD_RULES)
]
GUARD_DOCUMENT = (ROOT / "docs/internals/guard.md").read_text()


def test_table_of_obstacles_names_exactly_the_planners_rules() -> None:
    table = GUARD_DOCUMENT.partition("| obstacle | rule |")[2].partition("\n\n")[0]
    rule_column = " ".join(row.split("|")[2] for row in table.splitlines()[1:])
    assert set(re.findall(r"`(\w+)`", rule_column)) == set(RULE_NAMES)


def test_guard_document_gives_the_order_in_which_the_rules_apply() -> None:
    order_paragraph = GUARD_DOCUMENT.partition("changes/holds.py`")[2].partition("\n\n")[0]
    assert re.findall(r"`(\w+)`", order_paragraph) == RULE_NAMES


def test_module_summary_lists_the_rules_in_order() -> None:
    assert re.findall(r"^    (\w+)  ", holds.__doc__ or "", re.MULTILINE) == ["rule", *RULE_NAMES]
