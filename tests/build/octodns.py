"""What tests use of `octodns`."""

from dnslb.providers.octodns import foreign, messages, process, provider
from dnslb.providers.octodns.adapters.selection import with_defaults
from dnslb.providers.octodns.foreign import (
    PACKAGED_PLACE,
    ForeignCodeFailed,
    SecretScrubber,
    load_class,
    to_failed,
    to_sentence,
    writer_of,
)
from dnslb.providers.octodns.messages import (
    Answer,
    Change,
    Changed,
    ListZones,
    PlanChange,
    Planned,
    ProviderClass,
    ReadZone,
    Task,
    Zones,
)
from dnslb.providers.octodns.process import PROCESSES_MAX, Job, Worker, WorkerPool, to_error
from dnslb.providers.octodns.provider import OctodnsProvider, OctodnsService, OctodnsSession
from dnslb.providers.octodns.worker import Pass
from dnslb.providers.octodns.write_behaviour import (
    KNOWN,
    WRITE_BEHAVIOURS,
    WriteBehaviour,
    check_write_behaviour,
)
from dnslb.providers.octodns.zone import to_contents
