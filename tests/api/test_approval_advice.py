"""The commands that approve held changes."""

from dnslb.api.approval_advice import approve_step


def test_approve_step_separates_its_ids_from_the_alternative() -> None:
    assert approve_step(["a", "b"]) == "dnslbctl approve a b"
    assert approve_step(["a"], "or drop it") == "dnslbctl approve a, or drop it"
