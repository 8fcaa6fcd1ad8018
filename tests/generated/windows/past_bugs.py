"""The shortest scenario with windows for each bug that has been fixed."""

from tests.generated.scenario import Step
from tests.generated.windows.plans import Calendar

REGRESSION_CALENDARS = {
    "a name in maintenance pages after a restart, before it is checked again": Calendar(
        108,
        (
            Step("maintenance", target="s15", period=600, wait=5),
            Step("fail", target="s15", wait=100),
            Step("restart", how="term", wait=120),
        ),
        websites=43,
        detects_checks=True,
    ),
    "a page that has outlasted a restart stays open during the maintenance": Calendar(
        107,
        (
            Step("fail", target="s1", wait=77),
            Step("restart", how="term", wait=11),
            Step("maintenance", target="s1", period=200, wait=70),
        ),
        websites=3,
        is_dual_stack=True,
        detects_checks=True,
    ),
    "a drain of the IPv4 address that is kept as a last resort deletes the A record": Calendar(
        357,
        (
            Step("fail", target="s1", wait=23),
            Step("maintenance", target="s4 s3", wait=14, period=117, delay=57),
            Step("schedule_drain", 2, wait=40, period=137, delay=48),
            Step("fail", target="s2", wait=19),
        ),
        is_dual_stack=True,
        detects_checks=True,
    ),
    "a page for two names names only the one in maintenance": Calendar(
        359,
        (
            Step("fail", 2, "s2", wait=2),
            Step("fail", target="s2", wait=43),
            Step("fail", target="s4", wait=45),
            Step("maintenance", target="s2", wait=54, period=47),
        ),
        websites=4,
        is_dual_stack=True,
    ),
    "a maintenance ends just before a page that counts its name": Calendar(
        9774034,
        (Step("fail", wait=12), Step("maintenance", target="s4", wait=90, period=13)),
        websites=4,
        ttl=20,
        lag_s=3,
        is_dual_stack=True,
    ),
}
