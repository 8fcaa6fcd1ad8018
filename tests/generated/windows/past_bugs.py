"""The shortest scenario with windows for each bug that has been fixed."""

from tests.generated.scenario import Step
from tests.generated.windows.plans import Calendar

REGRESSION_CALENDARS = {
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
}
