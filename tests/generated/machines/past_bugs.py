"""The shortest scenario with machines for each bug that has been fixed."""

from tests.generated.machines.fleet import Fleet
from tests.generated.scenario import Step

_DEPLOY = Step("deploy", period=2)
_DRAIN = Step("drain", 1)

REGRESSION_FLEETS = {
    "a server that has left a group is safe to stop too early": Fleet(
        1, (Step("leave_group", 1, "mail", wait=3), _DRAIN), extras=("mx",)
    ),
    "a CNAME's target is safe to stop": Fleet(
        1, (Step("drain", 1, how="forgets-cnames"),), extras=("alias",)
    ),
    "the only working server is safe to stop": Fleet(
        1, (Step("drain", 1, how="others-crash"),), ttl=20
    ),
    "the only working server behind a chain of CNAMEs is safe to stop": Fleet(
        1, (Step("break_service", 2, "chain"), _DRAIN, _DRAIN), extras=("front",), has_chain=True
    ),
    "a deploy continues after it has broken the site of a CNAME": Fleet(
        1,
        (Step("deploy", target="chain", how="breaks", period=2),),
        extras=("front",),
        has_chain=True,
    ),
    "a deploy deletes the A record": Fleet(1, (Step("lose_ipv4", 2), _DEPLOY), is_dual_stack=True),
    "a renamed server loses its drain": Fleet(
        1,
        (
            _DRAIN,
            Step("rename", 1),
            Step("add_service", target="new"),
            Step("renumber", 1, wait=10),
        ),
    ),
    "clearing a retired server ends its successor's drain": Fleet(
        1, (_DRAIN, Step("replace", 1, period=1), Step("drain", 1, "setup"), Step("clear_retired"))
    ),
    "a deploy continues after it has broken a site": Fleet(
        1, (Step("deploy", target="s38", how="breaks", period=8),), websites=50, detects_checks=True
    ),
    "a deploy stops at a database replica": Fleet(1, (_DEPLOY,), extras=("db",)),
    "a site that is broken everywhere stops every deploy": Fleet(
        1, (Step("break_service", target="s1"), _DEPLOY)
    ),
    "a broken site keeps its last server from being drained": Fleet(
        1, (Step("break_service", 2, "s1", wait=620), Step("break_service", 1, "s1"), _DRAIN)
    ),
    "the addresses of a server share the timeout of clear": Fleet(
        1, (_DEPLOY,), lag_s=35, is_dual_stack=True, is_named=False
    ),
    "a slow secondary stops a deploy to a server that returns to its websites in batches": Fleet(
        9774010,
        (Step("break_service", target="s48"), Step("deploy", period=2)),
        machines=3,
        websites=50,
        lag_s=35,
        detects_checks=True,
    ),
    "a deploy continues if it breaks a site just after a check": Fleet(
        1, (Step("deploy", target="s1", how="breaks"),)
    ),
    "clear excuses a repaired name on the votes from before its repair": Fleet(
        9772033,
        (
            *[Step("deploy", target="cache", how="breaks", period=8)] * 2,
            Step("deploy", target="cache", how="fixes", period=2),
        ),
        extras=("cache", "mx"),
        election="raft",
        is_dual_stack=True,
    ),
}
