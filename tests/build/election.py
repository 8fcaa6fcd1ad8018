"""What tests use of `election`."""

from dnslb.election import local, state_codec
from dnslb.election.giving_up import PAUSE_S_MAX, PAUSE_S_MIN, Resignations, was_clock_set
from dnslb.election.handover import HandoverPolicy
from dnslb.election.local import (
    RUNS_MAX,
    STATE_NAME,
    RunStart,
    SingletonElector,
    SlotFile,
    StateFileStore,
    newest_slot,
)
from dnslb.election.state_codec import Saved, from_bytes, to_bytes
from dnslb.election.state_directory import StateDirectory
from dnslb.election.store_watch import StoreWatch
from dnslb.election.surroundings import Surroundings
from dnslb.model.handover import ProbeRequest, ProbeTarget
