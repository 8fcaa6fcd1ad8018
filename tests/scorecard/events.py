"""What happens to the servers. At the end of each event, everything works again."""

import random
from collections.abc import Sequence
from functools import cache
from typing import NamedTuple

from tests.scorecard.world import Change

LIGHT_LOAD = 0.2


class Window(NamedTuple):
    """The maintenance of a name or the drain of a server, which the operator has scheduled."""

    start: float
    end: float
    label: str = ""
    server: int = 0


class Event(NamedTuple):
    changes: list[Change]
    cause_count: int = 1
    """How many separate things happen. Each may be an incident of its own."""
    is_repeated: bool = False
    """Whether servers keep failing, for which a page is neither required nor wrong."""
    load: float = 0
    """The clients' requests, as a share of the capacity of all servers."""
    load_s: float = 0
    """How long clients send those requests."""
    calm_s: float = 0
    """How long an event lasts in which nothing happens."""
    release: str = ""
    """healthy or broken, if the operator deploys one. Its changes depend on the commands' times."""
    clear_waits: bool = True
    """Whether the deploy's ``clear`` has ``--wait``, as in the manual."""
    windows: tuple[Window, ...] = ()

    @property
    def duration_s(self) -> float:
        times = [*(change.at for change in self.changes), *(w.end for w in self.windows)]
        return max([self.load_s, self.calm_s, *times])

    @property
    def drains(self) -> list[Window]:
        return [window for window in self.windows if window.server]

    def is_in_maintenance(self, label: str, at: float) -> bool:
        return any(w.label == label and w.start <= at < w.end for w in self.windows)


CALM = Event([], cause_count=0, calm_s=120)
"""Nothing fails, so dnslb has no reason to change DNS or to notify."""


def _fail(
    servers: Sequence[int], state: str, *, at: float = 0, for_s: float = 100, part: str = ""
) -> list[Change]:
    return [Change(at, tuple(servers), state, part), Change(at + for_s, tuple(servers), "up", part)]


def _stages(server: int, state_by_time: dict[float, str]) -> list[Change]:
    return [Change(at, (server,), state) for at, state in state_by_time.items()]


def _repeat(changes: list[Change], *, times: int, every_s: float) -> list[Change]:
    return [
        change._replace(at=change.at + index * every_s)
        for index in range(times)
        for change in changes
    ]


def _in_turn(changes: list[Change], servers: Sequence[int], *, gap_s: float) -> list[Change]:
    """Apply the changes of one server to each of ``servers``, one after another."""
    return [
        change._replace(at=change.at + index * gap_s, servers=(server,))
        for index, server in enumerate(servers)
        for change in changes
    ]


@cache
def plain_events(server_count: int) -> dict[str, Event]:
    """Return the events in which the servers' capacity does not matter."""
    every = range(1, server_count + 1)
    first, last, half = every[:1], every[-1:], every[: (server_count + 1) // 2]
    reboot = _stages(1, {0: "refused", 3: "silent", 28: "refused", 32: "error", 40: "up"})
    slow_return = _stages(1, {0: "refused", 30: "error", 40: "hang", 60: "slow", 100: "up"})
    return {
        "crash": Event(_fail(first, "refused")),
        "silent": Event(_fail(first, "silent")),
        "502": Event(_fail(first, "error")),
        "hang": Event(_fail(first, "hang")),
        "last-silent": Event(_fail(last, "silent")),
        "half-silent": Event(_fail(half, "silent")),
        "one-page": Event(_fail(first, "error", for_s=150, part="s1")),
        "one-page-everywhere": Event(_fail(every, "error", for_s=150, part="s1")),
        "ipv4-of-one": Event(_fail(first, "silent", part="A")),
        "ipv6-of-one": Event(_fail(first, "silent", part="AAAA")),
        "ipv4-of-all": Event(_fail(every, "silent", part="A")),
        "ipv6-of-all": Event(_fail(every, "silent", part="AAAA")),
        "reboot": Event(reboot),
        "rolling-reboot": Event(_in_turn(reboot, every, gap_s=55), cause_count=server_count),
        "slow-return": Event(slow_return),
        "second-failure": Event(
            _fail(first, "silent", for_s=130) + _fail([2], "refused", at=30), cause_count=2
        ),
        "last-returns": Event(
            _fail(every[:-1], "silent", for_s=180) + _fail(last, "silent", for_s=80)
        ),
        "first-returns": Event(
            _fail(every[1:], "refused", for_s=180) + _fail(first, "refused", for_s=80)
        ),
        # Something that all servers share fails, such as their database.
        "shared-3": Event(_fail(every, "error", for_s=3)),
        "shared-8": Event(_fail(every, "error", for_s=8)),
        "shared-20": Event(_fail(every, "error", for_s=20)),
        "shared-120": Event(_fail(every, "error", for_s=120)),
        "shared-hang-20": Event(_fail(every, "hang", for_s=20)),
        "shared-refused-3": Event(_fail(every, "refused", for_s=3)),
        "uplink-5": Event(_fail([], "silent", for_s=5, part="uplink")),
        "uplink-60": Event(_fail([], "silent", for_s=60, part="uplink")),
        "all-links-5": Event(_fail([], "silent", for_s=5, part="all-links")),
        "all-links-60": Event(_fail([], "silent", for_s=60, part="all-links")),
    }


@cache
def unpaired_events(server_count: int) -> dict[str, Event]:
    """Return the further events without load, which the record does not pair with every value."""
    every = range(1, server_count + 1)
    return {
        "calm": CALM,
        "503": Event(_fail([1], "503")),
        "redirect-loop": Event(_fail([1], "loop")),
        # These outlast a pass over hundreds of names. All servers share the failed database.
        "crash-300": Event(_fail([1], "refused", for_s=300)),
        "shared-300": Event(_fail(every, "error", for_s=300)),
        "deploy": Event([], cause_count=0, release="healthy"),
        "broken-deploy": Event([], release="broken"),
        "no-wait-deploy": Event([], cause_count=0, release="healthy", clear_waits=False),
        "broken-no-wait-deploy": Event([], release="broken", clear_waits=False),
        **_events_with_windows(every),
    }


def _events_with_windows(every: Sequence[int]) -> dict[str, Event]:
    def downtime(for_s: float) -> list[Change]:
        return _fail(every, "error", at=5, for_s=for_s, part="s1")

    long_window = (Window(0, 170, label="s1"),)
    other_outage = _fail(every, "error", at=45, for_s=110, part="s2")
    drain = (Window(30, 200, server=1),)
    return {
        "maintenance": Event(downtime(150), cause_count=0, windows=long_window),
        "maintenance-overrun": Event(downtime(235), windows=(Window(0, 110, label="s1"),)),
        "maintenance-and-outage": Event(downtime(150) + other_outage, windows=long_window),
        "maintenance-and-crash": Event(
            downtime(40) + _fail([1], "refused", at=20), windows=long_window
        ),
        # The job for which the drain is meant restarts the application after the TTL.
        "scheduled-drain": Event(_fail([1], "error", at=160, for_s=25), 0, windows=drain),
        "unsafe-scheduled-drain": Event(
            _fail(every[1:], "refused", for_s=110), cause_count=2, windows=drain
        ),
    }


@cache
def load_events(server_count: int, name_count: int) -> dict[str, Event]:
    """Return the events in which clients send requests to servers of limited capacity."""
    every = range(1, server_count + 1)

    def light(changes: list[Change], load_s: float, cause_count: int = 1) -> Event:
        return Event(changes, cause_count, load=LIGHT_LOAD, load_s=load_s)

    def repeated(changes: list[Change], load_s: float, cause_count: int = 1) -> Event:
        return light(changes, load_s, cause_count)._replace(is_repeated=True)

    def pool(servers: Sequence[int], state: str, share: float, for_s: float = 200) -> list[Change]:
        """Fail a pool of workers, which serves a share of the websites."""
        count = max(1, round(share * name_count))
        numbers = random.Random(name_count).sample(range(1, name_count + 1), count)
        failures = (_fail(servers, state, for_s=for_s, part=f"s{number}") for number in numbers)
        return [change for failure in failures for change in failure]

    crash_loop = _repeat(_fail([1], "error", at=30, for_s=20), times=10, every_s=35)
    slow_loop = _repeat(_fail([2], "error", for_s=15), times=4, every_s=100)
    restart = _fail([2], "refused", for_s=4)
    two_restarts = _repeat(restart, times=2, every_s=12)
    late_restart = _fail([2], "refused", at=232, for_s=4)
    renewals = _in_turn(_repeat(restart, times=7, every_s=10), every, gap_s=85)
    rolling_restart = _in_turn(restart, every, gap_s=20)
    rolling_restarts = _repeat(rolling_restart, times=7, every_s=20 * server_count)
    round_of_errors = _in_turn(_fail([1], "error", for_s=25), every, gap_s=35)
    errors_in_turn = _repeat(round_of_errors, times=8, every_s=35 * server_count)
    stall = _fail([1], "hang", for_s=30)
    rolling_stalls = _in_turn(stall, every, gap_s=60)
    later_hang = _fail([1], "hang", at=80, for_s=200)
    return {
        "crash-loop": repeated(crash_loop, 380),
        "restarts-then-loop": repeated(crash_loop + two_restarts, 380, cause_count=2),
        "restart-during-loop": repeated(crash_loop + late_restart, 380, cause_count=2),
        "two-loops": repeated(crash_loop + slow_loop, 380, cause_count=2),
        "rolling-restarts": repeated(rolling_restarts, 140 * server_count + 60, server_count),
        "errors-in-turn": repeated(errors_in_turn, 280 * server_count, server_count),
        # Certificate renewals are one nightly job on each server, for which nobody wants a page.
        "renewals": light(renewals, 85 * server_count + 60, server_count),
        "long-hang": light(_fail([1], "hang", for_s=200), 200),
        "database-then-hang": light(_fail(every, "error", for_s=20) + later_hang, 280, 2),
        "stall-then-hang": light(_fail([2], "hang", for_s=30) + later_hang, 280, 2),
        "rolling-stalls": light(rolling_stalls, 60 * server_count + 90, server_count),
        "pool-10": light(pool([1], "error", 0.1), 200),
        "pool-35": light(pool([1], "error", 0.35), 200),
        "pool-hangs": light(pool([1], "hang", 0.35), 200),
        "pool-everywhere": Event(pool(every, "error", 0.35, for_s=20), load=0.63, load_s=200),
        "stall-40": Event(stall, load=0.4, load_s=400),
        "stall-63": Event(stall, load=0.63, load_s=400),
        "stall-75": Event(stall, load=0.75, load_s=400),
        "overload-80": Event([], load=0.8, load_s=720),
        "overload-110": Event([], load=1.1, load_s=720),
        "overload-133": Event([], load=1.33, load_s=720),
    }
