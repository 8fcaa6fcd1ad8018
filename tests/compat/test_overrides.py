"""Overrides on addresses, as older releases read them. The spellings here are formats."""

from __future__ import annotations

import json

import msgspec
import pytest

from dnslb.control.serializers import override_list_entry
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.election import state_codec
from dnslb.election.raft.storage.command_codec import decode_cmd, encode_cmd
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import ClearOverrides, Override, SetOverrides
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, settings

WWW = "www.example.org"
SUBJECTS_AND_STORED_IDS = [
    ("192.0.2.1", "none://192.0.2.1:1"),
    ("2001:db8::1", "none://[2001:db8::1]:1"),
    ("none://192.0.2.1:80", "none://192.0.2.1:80"),
]


def drain_override(subject: str) -> Override:
    return Override(WWW, subject, "drain", "disk", "kim", 1.0)


@pytest.mark.parametrize(
    ("subject", "stored_id"), [*SUBJECTS_AND_STORED_IDS, ("site:fra", "site:fra")]
)
def test_state_file_and_raft_commands_have_an_endpoint_id(subject: str, stored_id: str) -> None:
    changes = SetOverrides((drain_override(subject),)), ClearOverrides(((WWW, subject),))
    saved_state = state_codec.SavedState(State().apply(changes[0]))
    encoded_bytes = state_codec.to_bytes(saved_state)
    assert json.loads(encoded_bytes)["content"]["overrides"][0]["endpoint"] == stored_id
    assert state_codec.from_bytes(encoded_bytes, "it") == saved_state

    encoded_bytes = encode_cmd(changes, proposer="a", now_wall=1.0)
    _, _, [(_, set_payload), (_, clear_payload)] = msgspec.msgpack.decode(encoded_bytes)
    assert (set_payload["overrides"][0]["endpoint"], clear_payload["keys"]) == (
        stored_id,
        [[WWW, stored_id]],
    )
    assert decode_cmd(encoded_bytes)[2] == changes


@pytest.mark.parametrize(("subject", "stored_id"), SUBJECTS_AND_STORED_IDS)
def test_control_api_shows_the_subject_and_the_endpoint_id(subject: str, stored_id: str) -> None:
    override_entry = override_list_entry(
        drain_override(subject), ControllerSim(settings()).start().status
    )
    assert (override_entry["subject"], override_entry["endpoint"]) == (subject, stored_id)


@pytest.mark.parametrize("is_endpoint_removed", [False, True])
def test_endpoint_with_the_reserved_id_can_be_drained_stored_and_cleared(
    is_endpoint_removed: bool,
) -> None:
    reserved_endpoint, other_endpoint = (
        Endpoint(Monitor("none", address, 1), address) for address in ("192.0.2.1", "192.0.2.2")
    )
    sim = ControllerSim(settings(LoadBalancer(WWW, (reserved_endpoint, other_endpoint)))).start()
    sim.vote_all("up")
    sim.wait(30)
    assert sim.command("drain", reserved_endpoint.id).ok
    assert sim.dns(WWW) == (other_endpoint.address,)
    state_bytes = state_codec.to_bytes(state_codec.SavedState(State(sim.state.operator)))
    assert state_codec.from_bytes(state_bytes, "it").state.operator == sim.state.operator
    if is_endpoint_removed:
        sim.feed(SettingsChanged(settings(LoadBalancer(WWW, (other_endpoint,)))))
    assert sim.state.operator.overrides
    assert sim.command("clear", reserved_endpoint.id).ok
    assert not sim.state.operator.overrides
