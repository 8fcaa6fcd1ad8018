"""Describes how removing or demoting a member affects the quorum, using the console's form."""

from dnslbctl.client import Client
from dnslbctl.console.forms.membership import PREVIOUS_INDEX, demote_or_remove_form
from dnslbctl.errors import Refused
from dnslbctl.state.viewmodel import ViewModel


def describe_quorum_impact(client: Client, command: str, id_: str, prev_index: str) -> list[str]:
    """Return the lines to show before prompting for a removal or demotion.

    Raises `Failed` if the daemon cannot be queried or the member does not exist.
    """
    model = ViewModel()
    model.status = client.get("/status").value
    model.members = client.get("/members").value
    member = model.member(id_)
    if member is None:
        member_ids = ", ".join(member["id"] for member in model.members)
        raise Refused(f"{id_} is not a member; the members are {member_ids}")
    form = demote_or_remove_form(member, command)
    evaluation = form.evaluate({PREVIOUS_INDEX: prev_index}, model)
    *effects, index_note = evaluation.effects
    lines = [*form.target, *effects, *([index_note] if prev_index != "0" else [])]
    texts = ["".join(text for text, _ in line) for line in lines]
    return [*texts, evaluation.blocker] if evaluation.blocker else texts
