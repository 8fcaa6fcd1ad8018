"""Short scenarios that failed before a bug was fixed.

They keep covering these bugs when a change to the generator gives the seeds a new meaning.
"""

from tests.generated.scenario import Name, Scenario, Step

WWW = "www.example.org"
START_STEP = Step("start")
DRAIN_STEP, AWAIT_DRAIN_STEP = Step("override", 2, WWW, "drain", 3), Step("await_drain")
DENY_STEP = Step("break", how="deny", wait=0)
FREEZE_STEP = Step("freeze", target="example.org", wait=0)


def restart_steps(wait_s: float) -> tuple[Step, Step]:
    return Step("stop", how="kill", wait=0), Step("start", wait=wait_s)


def fail(server: int, wait_s: float | None = None) -> Step:
    return Step("fail", server, how="refused", wait=wait_s)


def disturb(kind: str, period_s: float, server: int = 2) -> Step:
    return Step("disturb", server, WWW, kind, 1, period=period_s)


def www_names(*servers: int, **settings: object) -> tuple[Name]:
    return (Name("www", servers, **settings),)


REGRESSION_SCENARIOS = {
    "eleven names on one server are never checked": Scenario(
        1, tuple(Name(f"n{i}", (1, 2), check="bare") for i in range(11)), (START_STEP, fail(2))
    ),
    "a new TTL stops the failover": Scenario(
        1,
        www_names(1, 2, existing="same", existing_ttl=3600, ttl=60),
        (Step("start", wait=8), fail(2)),
    ),
    "an empty source keeps a deleted node": Scenario(
        1, www_names(1, 2, source="nodes", empty_source=True), (START_STEP, Step("replace", 2, WWW))
    ),
    "a failure before the first read needs approval": Scenario(
        1, www_names(1, 2, existing="same"), (Step("start", wait=8), fail(2)), "cloudflare"
    ),
    "a new name publishes its standby first": Scenario(
        1,
        (*www_names(1, 2), Name("new", (3,), standby=(2,), later=True)),
        (Step("start", wait=5), Step("grow")),
        slow=(3,),
    ),
    "a new name publishes a drained address": Scenario(
        1,
        (*www_names(1, 2), Name("new", (1, 2), later=True)),
        (START_STEP, Step("override", 2, WWW, "drain", 15), Step("grow")),
    ),
    "a refused addition blocks a withdrawal": Scenario(
        1,
        www_names(1, 2),
        (START_STEP, Step("refuse", 3, WWW, wait=0), Step("replace", 0, WWW, "3", 15), fail(2)),
        "cloudflare",
    ),
    "a refusal delays another name": Scenario(
        1,
        (*www_names(1, 2, existing="same"), Name("a", (3, 4)), Name("b", (3, 4))),
        (Step("refuse", 3, WWW, wait=0), Step("start", wait=11), fail(2)),
        "cloudflare",
    ),
    "one denied request delays the failover": Scenario(
        1,
        www_names(1, 2),
        (Step("start", wait=25), Step("glitch", how="deny"), fail(2)),
        "cloudflare",
    ),
    "a stale zone id stops the other zones": Scenario(
        1, www_names(1, 2), (START_STEP, fail(2)), "route53", leftover="stale-id"
    ),
    "an undelegated subzone gets the records": Scenario(
        1,
        (Name("www.eu", (1, 2), existing="same"),),
        (START_STEP, fail(2)),
        "route53",
        leftover="subzone",
    ),
    "a restart picks the member that is cut off": Scenario(
        1,
        www_names(1, 2, 3),
        (
            START_STEP,
            Step("transfer"),
            Step("cut", how="down", wait=0),
            fail(2),
            Step("wait", wait=3),
            Step("stop", target="leader", how="term", wait=0),
            fail(3),
        ),
        members=3,
    ),
    "updates hang on the leader": Scenario(
        1, www_names(1, 2), (START_STEP, Step("cut", how="hang-writes", wait=0), fail(2)), members=3
    ),
    "planned transfers raise a critical alert": Scenario(
        1,
        www_names(1, 2),
        (Step("start", wait=50), *[Step("transfer", how="at-once", wait=3)] * 7),
        members=3,
    ),
    "not-ready outlives the failover": Scenario(
        1,
        www_names(1, 2),
        (START_STEP, Step("break", how="deny"), fail(2, wait_s=30), Step("repair")),
    ),
    "an unmanaged record keeps a failed address without a critical alert": Scenario(
        1, www_names(1, 2, existing="other"), (START_STEP, fail(2))
    ),
    "a server that is down at the first start stays in DNS": Scenario(
        1, www_names(1, 2, check="bare", existing="same"), (fail(2, 0), Step("start", wait=90))
    ),
    "a failed server at the first start prevents the adoption of its record": Scenario(
        1, www_names(1, 2, 3, existing="same"), (fail(2, 0), fail(3, 0), Step("start", wait=90))
    ),
    "a change of the monitors during a CNAME lookup ends the daemon": Scenario(
        38, www_names(1, 2, source="cname"), (Step("start", wait=0), Step("replace", 2, WWW, "3"))
    ),
    "a failed address of an unconfirmed write raises no critical alert": Scenario(
        20030,
        www_names(3, 5, source="host", ttl=30),
        (START_STEP, Step("break", how="hang", wait=7), fail(3), fail(3), Step("repair")),
        "cloudflare",
    ),
    "an empty source keeps a removed address after a restart": Scenario(
        1,
        www_names(1, source="file", empty_source=True),
        (
            START_STEP,
            Step("replace", 1, WWW, "5", 3),
            Step("stop", target="leader", how="term", wait=0),
            START_STEP,
        ),
        slow=(5,),
    ),
    "replacing the only IPv6 address counts as a source that shrinks": Scenario(
        1,
        www_names(1, 3, 4, source="service"),
        (START_STEP, fail(1, wait_s=0), fail(3, wait_s=8), Step("replace", 4, WWW, "5")),
        ipv6=(3, 4),
    ),
    "a handover during a provider outage restarts the limit of the guarantee": Scenario(
        30713,
        www_names(2, 3, standby=(1,), check="https", existing="same", ttl=30),
        (START_STEP, Step("break", how="error", wait=0), fail(2, wait_s=15), Step("repair")),
        "cloudflare",
        members=3,
        raft_profile="lan",
        ipv6=(2,),
    ),
    "a refused name and one SERVFAIL delay the withdrawal at another name": Scenario(
        880117,
        (
            Name("n0", (1, 3), check="bare-path", down_after=5),
            Name("n1", (1, 2, 3), check="bare-path", down_after=5),
        ),
        (
            Step("start", wait=9),
            Step("fail", 1, how="timeout"),
            Step("replace", 0, "n0.example.org", "5", 0),
            Step("replace", 3, "n1.example.org", "5", 0),
            Step("wait", wait=0.5),
            Step("repair"),
            Step("refuse", 6, "n0.example.org", wait=0),
            Step("replace", 0, "n0.example.org", "6", 0),
            Step("wait", wait=5),
            fail(1, wait_s=3),
            Step("recover", 1),
            Step("glitch", how="error", wait=0),
            Step("fail", 2, how="timeout"),
        ),
        slow=(2, 7),
    ),
    "two deletions in a row empty a name with both address families": Scenario(
        1,
        www_names(1, 2),
        (
            START_STEP,
            fail(2, wait_s=3.7),
            Step("recover", 2, wait=0),
            Step("override", 1, WWW, "force-down", 15),
        ),
        "exec",
        ipv6=(2,),
        call_s=1,
    ),
    "an address from another tool counts as a source that shrinks": Scenario(
        58,
        www_names(1, 2, source="host"),
        (
            START_STEP,
            Step("sync"),
            Step("edit", 1, WWW, "foreign", 0),
            Step("fail", 2, how="timeout", wait=15),
        ),
        "cloudflare",
    ),
    "standalone agents do not report to a restarted instance": Scenario(
        1,
        www_names(1, 2),
        (
            Step("start", wait=20),
            fail(2, wait_s=3),
            Step("stop", how="term", wait=0),
            Step("start", wait=30),
        ),
        agents=2,
    ),
    "a drain ends when the path of its check changes": Scenario(
        1,
        www_names(1, 2, check="http"),
        (START_STEP, DRAIN_STEP, Step("edit_check", 2, WWW, wait=25)),
    ),
    "a force-down ends when the server returns with another port": Scenario(
        1,
        www_names(1, 2, source="file"),
        (
            START_STEP,
            Step("override", 2, WWW, "force-down", select="lb"),
            Step("replace", 2, WWW, wait=12),
            Step("restore", 2, WWW, "edited", 25),
        ),
    ),
    "drain --wait ends when the server leaves its source": Scenario(
        1,
        www_names(1, 2, source="file"),
        (
            START_STEP,
            DRAIN_STEP,
            Step("drain_wait", 2, WWW, wait=5),
            Step("replace", 2, WWW),
            AWAIT_DRAIN_STEP,
        ),
    ),
    "drain --wait ignores a name that has just dropped the address": Scenario(
        1,
        (*www_names(1, 2, ttl=30), Name("api", (1, 2), ttl=60)),
        (
            START_STEP,
            Step("replace", 2, "api.example.org", wait=3),
            Step("stop", target="leader", how="kill", wait=0),
            Step("start", wait=0),
            DRAIN_STEP,
            Step("drain_wait", 2, WWW, wait=0),
            AWAIT_DRAIN_STEP,
        ),
    ),
    "the last resort of a drained site raises no alert": Scenario(
        1,
        www_names(1, 2),
        (START_STEP, Step("override", 2, WWW, "drain", select="site"), fail(1, wait_s=50)),
        sites=2,
    ),
    "a site's drain ends when the site is renamed": Scenario(
        1,
        www_names(1, 2),
        (
            START_STEP,
            Step("override", 2, WWW, "drain", select="site"),
            disturb("site", 20),
            Step("wait", wait=50),
        ),
        sites=2,
    ),
    "the URL that drained a CNAME target cannot clear it after the check changes": Scenario(
        1,
        www_names(1, 2, source="cname"),
        (
            START_STEP,
            Step("override", 2, WWW, "drain", 3, select="url"),
            Step("edit_check", 2, WWW, wait=3),
            Step("drain_wait", 2, WWW, wait=0, select="url"),
            AWAIT_DRAIN_STEP,
        ),
    ),
    "restarts of other servers renew the wait for the anchors": Scenario(
        1,
        (*www_names(1, 2), Name("jobs", tuple(range(3, 14)))),
        (
            Step("start", wait=0.5),
            *(fail(server, wait_s=2) for server in (3, 2, *range(4, 13))),
        ),
        anchors=True,
    ),
    "the only published address is down while the standby is unknown": Scenario(
        1,
        www_names(1, standby=(2,)),
        (
            START_STEP,
            Step("agent_fault", target="a2", how="stop", wait=0),
            Step("agent_fault", 2, "a1", "blind", 60),
            fail(1),
        ),
        agents=2,
    ),
    "an unknown address with a down vote raises no warning": Scenario(
        1, www_names(1, 2), (START_STEP, Step("agent_fault", 2, "a1", "blind")), agents=1
    ),
    "a restored address goes unnoticed without verification": Scenario(
        1,
        www_names(1, 2),
        (START_STEP, fail(2), Step("edit", 2, WWW, "restore")),
        "exec",
        verifies=False,
    ),
    "a failed address is restored after it has left its source": Scenario(
        1,
        www_names(1, 2, source="file"),
        (START_STEP, fail(2), Step("replace", 2, WWW, wait=15), Step("edit", 2, WWW, "restore")),
        "exec",
        verifies=False,
    ),
    "a leader with an old file does not check a new name": Scenario(
        1,
        (*www_names(1, 2), Name("new", (3, 4), later=True)),
        (START_STEP, Step("hold_back"), Step("grow"), Step("transfer", target="outdated"), fail(3)),
        members=3,
    ),
    "a leader with an old file does not report a name that was never published": Scenario(
        1,
        (*www_names(1, 2), Name("new", (3, 4), zone="z1.example", later=True)),
        (
            START_STEP,
            Step("hold_back"),
            Step("grow", wait=0.5),
            Step("transfer", target="outdated"),
        ),
        members=3,
    ),
    "a second withdrawal resolves the alert about an outdated name server": Scenario(
        1,
        tuple(Name(label, (1, 2, 3)) for label in "abcd"),
        (START_STEP, Step("break", how="down", wait=0), fail(2, 90), fail(3, 10)),
        "file",
    ),
    "a blocked address hides one that a name server still returns": Scenario(
        1,
        www_names(1, 2, 3, check="bare", existing="same"),
        (fail(1, 0), START_STEP, Step("break", how="down", wait=0), fail(2, 110)),
        "file",
    ),
    "a private subzone gets the records": Scenario(
        1,
        (Name("www.eu", (1, 2), existing="same"),),
        (START_STEP, fail(2)),
        "route53",
        leftover="private-subzone",
    ),
    "the guard holds the failback after a short failure": Scenario(
        1,
        tuple(Name(f"n{n}", (1 + n % 2,), standby=(2 - n % 2,)) for n in range(10)),
        (Step("start", wait=10), fail(1, wait_s=5), Step("recover", 1)),
        guard=True,
    ),
    "a refused address keeps a recovered one out": Scenario(
        1,
        www_names(1, 2),
        (
            START_STEP,
            Step("refuse", 3, WWW, wait=0),
            Step("replace", 0, WWW, "3", 60),
            fail(2),
            Step("recover", 2),
        ),
        "cloudflare",
    ),
    "a force-down that takes a name down joins the page of an earlier outage": Scenario(
        1,
        (Name("staging", (1,)), *www_names(1, 2)),
        (START_STEP, fail(1, 40), Step("override", 2, WWW, "force-down", 60)),
    ),
    "a server that is forced down and then stopped joins the page of an earlier outage": Scenario(
        1,
        (Name("staging", (1,)), *www_names(1, 2)),
        (START_STEP, fail(1, 40), Step("override", 2, WWW, "force-down", 1), fail(2, 60)),
    ),
    "a delayed page omits an alert that has ended": Scenario(
        1,
        (*www_names(1), Name("new", (3, 4), later=True)),
        (
            START_STEP,
            Step("hold_back"),
            Step("grow"),
            Step("receiver", how="error", wait=0),
            Step("transfer", target="outdated", wait=1),
            fail(1, 30),
            Step("roll_out", wait=5),
            Step("receiver", wait=45),
        ),
        members=3,
    ),
    "a wider failure after a brief recovery joins the open page": Scenario(
        1,
        (Name("staging", (1,)), *www_names(1, 2)),
        (START_STEP, fail(1, 20), Step("recover", 1, wait=20), fail(1, 0), fail(2, 45)),
        sites=1,
    ),
    "a failure during a restart joins the open page": Scenario(
        1,
        (Name("staging", (1,)), *www_names(2)),
        (
            START_STEP,
            fail(1, 20),
            Step("stop", target="leader", how="term"),
            fail(2, 0),
            Step("start", wait=45),
        ),
        sites=1,
    ),
    "an outage resolves before the receiver recovers": Scenario(
        1,
        www_names(1),
        (START_STEP, Step("receiver", how="error"), fail(1, 30), Step("recover", 1, wait=90)),
        awaits_resolution=True,
    ),
    "each new port restarts down-after": Scenario(
        1, www_names(1, 2, source="file", down_after=15), (START_STEP, disturb("port", 12), fail(2))
    ),
    "each restart restarts down-after": Scenario(
        1, www_names(1, 2, down_after=20), (START_STEP, disturb("kill", 15), fail(2))
    ),
    "a fast crash loop never pages": Scenario(
        1, www_names(1, 2), (START_STEP, disturb("kill", 3), Step("wait", wait=25))
    ),
    "unknown health restarts down-after": Scenario(
        1, www_names(1, 2, down_after=20), (START_STEP, disturb("agents", 15), fail(2))
    ),
    "a changed check restarts the deadline of the guarantee": Scenario(
        1, www_names(1, 2), (START_STEP, DENY_STEP, disturb("check", 20), fail(2, 38))
    ),
    "a leader that regains its lease waits for a previous leader": Scenario(
        1, www_names(1, 2), (START_STEP, disturb("pause", 8), fail(2)), "exec", members=3
    ),
    "frequent lapses of the lease stop all writes": Scenario(
        1, www_names(1, 2), (START_STEP, disturb("clock", 3), fail(2)), "exec", members=3
    ),
    "leader changes restart the deadline of the guarantee": Scenario(
        1, www_names(1, 2), (START_STEP, disturb("transfer", 8), fail(2, 57)), "exec", members=3
    ),
    "a restart postpones an alert that was already firing": Scenario(
        1030, www_names(1, 2), (START_STEP, DENY_STEP, fail(2, 35), *restart_steps(16)), "exec"
    ),
    "a restart forgets a deleted RRset that a name server still returns": Scenario(
        1, www_names(1, 2), (START_STEP, FREEZE_STEP, fail(2, 40), *restart_steps(35)), ipv6=(2,)
    ),
    "each restart restarts verify-timeout after a lowered TTL": Scenario(
        9000020,
        www_names(1, 2, existing="same", existing_ttl=3600, ttl=60),
        (START_STEP, Step("wait", wait=5), FREEZE_STEP, fail(2, 40), *restart_steps(35)),
    ),
    "the holder of a Lease that is cut off from the provider never hands over": Scenario(
        9100369,
        www_names(1, 2),
        (START_STEP, Step("cut", how="down", wait=0), fail(2)),
        members=2,
        lease_s=5,
    ),
    "a name that is declared again is not verified": Scenario(
        9100454,
        (Name("www.apps", (1, 2), source="ingress"),),
        (
            START_STEP,
            FREEZE_STEP,
            fail(2, 5),
            Step("disturb", 2, "www.apps.example.org", "recreate", 75, period=200),
        ),
    ),
    "a name server that returns a failed address is not critical once that is removed": Scenario(
        1,
        www_names(1, 2, 3),
        (
            Step("start", wait=15),
            FREEZE_STEP,
            fail(2, 10),
            Step("replace", 2, WWW, wait=75),
            *restart_steps(20),
        ),
    ),
    "a stored failure raises no alert while its health is unknown after a restart": Scenario(
        1,
        www_names(1, 2),
        (
            START_STEP,
            DENY_STEP,
            fail(2, 50),
            Step("fail", 2, how="unroutable", wait=5),
            *restart_steps(20),
        ),
    ),
    "recurring inconclusive checks hide a server that times out": Scenario(
        1,
        www_names(1, 2, check="http"),
        (START_STEP, disturb("agents", 2), Step("fail", 2, how="timeout", wait=105)),
    ),
    "a full disk blocks the first failover": Scenario(
        1,
        tuple(Name(f"n{i}", (1, 2, 3)) for i in range(20)),
        (START_STEP, disturb("disk", 60), fail(3)),
    ),
    "a full disk blocks the first failover of a Raft cluster": Scenario(
        1,
        tuple(Name(f"n{i}", (1, 2, 3)) for i in range(20)),
        (START_STEP, disturb("disk", 60), fail(3)),
        members=3,
    ),
    "the holder of a Lease does not report a name that its old file lacks": Scenario(
        1,
        (*www_names(1, 2), Name("new", (3, 4), later=True)),
        (START_STEP, Step("hold_back"), Step("grow"), Step("transfer", wait=1), fail(3)),
        members=2,
        lease_s=5,
    ),
    "a leader with an old file is silent when the only address that it checks fails": Scenario(
        7700108,
        www_names(1, 4),
        (
            START_STEP,
            Step("hold_back"),
            Step("replace", 1, WWW, "7"),
            Step("transfer", target="outdated"),
            fail(4),
        ),
        members=3,
    ),
    "a leader with an old file calls a name down, and does not name that obstacle": Scenario(
        1,
        www_names(1, 2),
        (
            START_STEP,
            fail(2, 1),
            fail(1, 20),
            Step("hold_back", wait=0),
            Step("replace", 0, WWW, "3", 3),
            Step("transfer", target="outdated"),
        ),
        members=3,
    ),
    "the end of a total outage resolves the alert about a name server with only failed addresses": (
        Scenario(
            71,
            www_names(1, 2),
            (
                START_STEP,
                fail(2),
                Step("break", how="down", wait=0),
                Step("recover", 2, wait=5),
                fail(1, 75),
                fail(2, 5),
                Step("recover", 2, wait=5),
            ),
            "file",
        )
    ),
    "an outage never pages while the pods are replaced every few seconds": Scenario(
        102,
        www_names(2),
        (START_STEP, disturb("transfer", 3.2), fail(2, 58)),
        members=2,
        lease_s=5,
    ),
    "the guard holds a name whose sources drop it in turn, which is no false alarm": Scenario(
        7700090,
        (Name("www.apps", (3, 5, 6, 7), source="mixed"),),
        (START_STEP, Step("undeclare", target="www.apps.example.org")),
    ),
    "a page that the leader could not store is never resolved": Scenario(
        1,
        www_names(1),
        (
            Step("start", wait=35),
            fail(1, 8),
            Step("stop", target="leader", how="isolate", wait=35),
            Step("start", wait=5),
            Step("recover", 1),
        ),
        members=2,
        lease_s=15,
    ),
    "a name that is recreated faster than its checks finish keeps a failed address": Scenario(
        1,
        (Name("www.apps", (1, 2), source="ingress", check="http", interval=5),),
        (
            START_STEP,
            Step("disturb", 2, "www.apps.example.org", "recreate", 1, period=2),
            Step("fail", 2, how="timeout", wait=106),
        ),
    ),
    "an earlier, withdrawn failure keeps replaced pods from paging": Scenario(
        1,
        www_names(1, 2, 3),
        (START_STEP, fail(3, 15), disturb("transfer", 2), DENY_STEP, fail(2, 105)),
        members=2,
        lease_s=15,
    ),
    "a name that returns waits for a read that is never requested": Scenario(
        9300229,
        (Name("www.apps", (1, 2), source="ingress", check="http", down_after=5),),
        (
            START_STEP,
            fail(2, 3),
            Step("disturb", 2, "www.apps.example.org", "recreate", 30, period=200),
        ),
        "file",
    ),
    "the holder of a Lease forgets the auto-detected check of a name that its file lacks": Scenario(
        9300397,
        (*www_names(1, 2), Name("new", (3, 4), check="bare", later=True)),
        (
            START_STEP,
            Step("hold_back"),
            Step("grow", wait=10),
            Step("stop", target="leader", how="term", wait=3),
            Step("start", wait=1),
            fail(3, 10),
            Step("roll_out", wait=60),
        ),
        members=2,
        lease_s=5,
    ),
    "a replica reports the Lease until its isolation has ended, which is no false alarm": Scenario(
        9300511,
        www_names(1, 2),
        (
            START_STEP,
            Step("stop", target="leader", how="isolate", wait=60),
            Step("start", wait=0.1),
        ),
        members=2,
        lease_s=15,
    ),
    "the guard holds a last address that is dropped after a failure, which is no false alarm": (
        Scenario(
            9300555,
            (Name("www.apps", (1, 2), source="targets", check="http", when_all_down="none"),),
            (START_STEP, fail(2), Step("evacuate", target="www.apps.example.org", wait=10)),
        )
    ),
    "the guard takes failed addresses for ones that their source has dropped": Scenario(
        1,
        www_names(1, 2, 3, source="file"),
        (
            START_STEP,
            Step("break", how="down", wait=0),
            fail(1, 0),
            fail(2, 0),
            Step("replace", 3, WWW, "7", wait=10),
            Step("repair"),
        ),
    ),
    "an outage resolves when the quorum of agents is lost": Scenario(
        1,
        www_names(1),
        (
            START_STEP,
            fail(1, 30),
            Step("agent_fault", target="a1", how="stop", wait=0),
            Step("agent_fault", target="a2", how="stop", wait=150),
            Step("agents_recover", wait=90),
            Step("recover", 1),
        ),
        agents=2,
        awaits_resolution=True,
    ),
    "a last resort's return renews the deadline of a name that is down": Scenario(
        9401379,
        (Name("n0", (2, 6)),),
        (
            Step("start", wait=25),
            Step("disturb", 2, "n0.example.org", "agents", wait=8.7, period=21.9),
            Step("fail", 2, how="error"),
            Step("repair"),
            Step("fail", 6, how="timeout"),
            Step("glitch", how="deny", wait=0),
            Step("fail", 2, how="refused"),
        ),
        provider="cloudflare",
    ),
    "a name whose drained site is its last resort counts as down": Scenario(
        9401566,
        (Name("n0", (1, 3)),),
        (
            START_STEP,
            fail(1, 0),
            fail(3, 40),
            Step("recover", 1, wait=0),
            Step("recover", 3, wait=20),
            Step("override", 1, "n0.example.org", "drain", wait=60, select="site"),
        ),
        sites=2,
        awaits_resolution=True,
    ),
    "a crash loop that begins just after a withdrawal reports it as blocked": Scenario(
        9401633,
        (Name("n0", (5, 6), existing="same", down_after=5), Name("n1", (1, 4), existing="same")),
        (
            Step("start", wait=12),
            Step("fail", 5, how="refused", wait=6.6),
            Step("disturb", 4, "n1.example.org", "kill", wait=60, period=2.5),
        ),
        provider="exec",
        verifies=False,
    ),
    "a leader that has just started pages under another id than its follower": Scenario(
        9401686,
        (Name("n0", (5, 6)),),
        (
            Step("start", wait=14),
            Step("stop", target="leader", how="term", wait=3),
            fail(6, 9),
            Step("start", wait=1),
            Step("stop", target="leader", how="isolate", wait=2),
            fail(5, 15),
        ),
        members=3,
    ),
    "an address that an unconfirmed write added loses its checks with its listing": Scenario(
        9402033,
        (Name("r0.t0", (200, 201, 202), source="mixed", check="https"),),
        (
            Step("start", wait=11.1),
            Step("disturb", 200, "r0.t0.example.org", "kill", wait=7.6, period=9.0),
            Step("relocate", 203, "r0.t0.example.org", wait=25),
            Step("fail", 202, how="refused", wait=70),
        ),
        provider="exec",
        verifies=False,
        call_s=0.3,
    ),
    "the oracle misses an alert whose leader is killed between two polls": Scenario(
        9401892,
        (Name("n0", (2, 4), existing="same"),),
        (
            Step("start", wait=25),
            Step("disturb", 4, "n0.example.org", "kill", wait=4.8, period=14.1),
            Step("fail", 4, how="refused", wait=70),
        ),
        provider="route53",
        members=2,
        lease_s=5,
    ),
    "a restart during a pause starts down-after again": Scenario(
        9402100,
        (Name("n0", (1, 2), existing="other", down_after=20),),
        (
            Step("start", wait=7),
            fail(1, 65),
            Step("pause_all", wait=13),
            Step("stop", target="leader", how="kill", wait=0),
            Step("start", wait=4),
            Step("resume_all", wait=60),
        ),
    ),
    "forcing an address down joins the page for its removal from another name": Scenario(
        9402556,
        (Name("n0", (3, 4), existing="same"), Name("n1", (3, 4), existing="same")),
        (
            Step("start", wait=8),
            fail(3, 6),
            Step("replace", 4, "n1.example.org", wait=15),
            Step("override", 4, "n0.example.org", "force-down", wait=45),
        ),
    ),
    "a new refusal joins the page of a blocked failover that has ended": Scenario(
        9402721,
        (Name("n0", (1, 2), existing="same"), Name("n1", (3, 4), existing="same")),
        (
            Step("start", wait=8),
            Step("disturb", 1, "n0.example.org", "stall", wait=0.7, period=3.9),
            Step("break", how="deny", wait=0),
            fail(1, 45),
            Step("repair", wait=20),
            Step("refuse", 3, "n1.example.org", "name", wait=0),
            fail(3, 70),
        ),
        provider="exec",
        verifies=False,
    ),
    "the oracle expects a name to be discovered before the first election": Scenario(
        9403338,
        (Name("n0", (2, 3), source="host", existing="same", down_after=20),),
        (Step("start"), Step("break", how="hang", wait=0), Step("fail", 2, how="refused")),
        members=2,
        lease_s=15,
    ),
    "a zone's warning pages apart from its provider once it blocks a failover": Scenario(
        9403992,
        tuple(Name(f"n{i}", (1, 2), zone=f"z{i}.example", existing="same") for i in range(5)),
        (
            Step("start", wait=10),
            Step("disturb", 1, "n0.z0.example", "check", wait=1, period=25),
            Step("break", how="deny", wait=0),
            Step("fail", 1, how="refused", wait=45),
        ),
        provider="exec",
        verifies=False,
    ),
    "short-lived holders of a Lease never page for a removed, failed address": Scenario(
        9406307,
        www_names(1, 2, source="file"),
        (
            START_STEP,
            disturb("kill", 8.4),
            fail(2, 5),
            Step("replace", 2, WWW, "3", 110),
        ),
        provider="exec",
        members=2,
        lease_s=5,
    ),
    "a last resort in place of the standby renews the deadline of a name that is down": Scenario(
        9406649,
        www_names(1, standby=(2,)),
        (
            START_STEP,
            fail(1, 5),
            DENY_STEP,
            fail(2, 15),
            Step("repair", wait=0),
            Step("sync", wait=21),
            disturb("agents", 2),
            Step("wait", wait=8),
        ),
    ),
    "writes that a stalled leader cancels become a critical error of the zone": Scenario(
        9405006,
        (Name("n0", (2, 6), check="bare", existing="same", down_after=5),),
        (
            Step("start"),
            Step("disturb", 2, "n0.example.org", "pause", wait=2.4, period=2.6),
            Step("fail", 2, how="timeout"),
            Step("recover", 2, wait=20),
        ),
        provider="exec",
        members=2,
        call_s=1,
        lease_s=15,
    ),
    "the oracle demands another page for a held withdrawal whose id changes": Scenario(
        9408511,
        tuple(Name(f"n{i}", (1, 2, 3, 4), existing="same") for i in range(4)),
        (START_STEP, fail(1, 0), fail(2, 0), fail(3, 70), Step("recover", 1, wait=0), fail(4, 50)),
        guard=True,
    ),
    "restored addresses of discovered names hold the next failover": Scenario(
        9408668,
        tuple(Name(f"n{i}.t0", (1, 2), source="ingress", check="http") for i in range(6)),
        (
            Step("start", wait=15),
            *(fail(2, 5), Step("recover", 2, wait=8)),
            *(fail(1, 5), Step("recover", 1, wait=8)),
            fail(2),
        ),
        guard=True,
    ),
    "every restart begins down-after again for a withdrawn address": Scenario(
        9408673,
        www_names(2, 3, standby=(1,), existing="same", down_after=20),
        (START_STEP, fail(3, 30), disturb("kill", 19), Step("replace", 2, WWW, wait=80)),
    ),
    "short-lived replicas never page for an address that never passed its check": Scenario(
        9409626,
        www_names(1, 2, check="bare", existing="same", down_after=5),
        (
            Step("start", wait=1),
            Step("disturb", 2, WWW, "transfer", wait=4.8, period=7),
            Step("break", how="down", wait=0),
            fail(2, 110),
        ),
        members=2,
        lease_s=15,
    ),
    "the oracle expects checks for a removed address that has left the zone file": Scenario(
        9408772,
        www_names(1, 2),
        (
            START_STEP,
            Step("break", how="down", wait=0),
            Step("replace", 2, WWW, "3", 10),
            fail(2, 150),
        ),
        provider="file",
    ),
    "a page that a new process delivers omits its alert of another kind": Scenario(
        9411232,
        www_names(1, 2, existing="same"),
        (
            START_STEP,
            Step("receiver", how="hang", wait=0),
            Step("break", target="example.org", how="hang", wait=0),
            *(fail(1, 7), fail(2, 25)),
            Step("receiver", wait=0),
            Step("stop", target="leader", how="kill", wait=0),
            Step("start", wait=60),
        ),
        verifies=False,
    ),
    "after a stall, a withdrawal waits for an agent's keep-alive": Scenario(
        9411524,
        www_names(1, 2, existing="same", down_after=5),
        (
            START_STEP,
            Step("agent_fault", target="a1", how="stop", wait=55),
            fail(2, 3),
            Step("disturb", how="stall", wait=40, period=60),
        ),
        agents=2,
    ),
    "an undelivered page is sent from both incident logs": Scenario(
        9414286,
        (
            Name("n0", (1, 2), check="http", ttl=60, down_after=5),
            Name("n1", (1, 3), check="http", ttl=60, down_after=5),
        ),
        (
            Step("start", wait=25),
            Step("disturb", 1, "n0.example.org", "pause", 1.2, period=5.5),
            *(DENY_STEP, fail(1), Step("repair"), Step("recover", 1, wait=12)),
            Step("receiver", how="error", wait=0),
            Step("override", 2, "n0.example.org", "drain"),
            fail(1),
            Step("clear", 2, "n0.example.org", "drain"),
            Step("receiver", wait=0),
        ),
        members=3,
        anchors=True,
    ),
    "a majority against an unpublished address restarts the unknown health": Scenario(
        9416640,
        www_names(1, 3, source="file"),
        (
            Step("start", wait=8),
            fail(1),
            Step("disturb", 3, WWW, "check", 0.2, period=2.6),
            Step("fail", 3, how="timeout"),
        ),
        ipv6=(1,),
        agents=2,
    ),
    "needless handovers for failed claims delay a later one": Scenario(
        9417484,
        www_names(1, 3),
        (
            Step("start", wait=30),
            Step("disturb", 1, WWW, "transfer", 6.1, period=6.2),
            Step("break", how="error", wait=0),
            Step("fail", 1, how="refused", wait=49),
            Step("repair", wait=0.1),
            Step("recover", 1, wait=5),
            Step("cut", how="hang", wait=0),
            Step("fail", 1, how="refused"),
        ),
        provider="route53",
        members=3,
    ),
    "agents without checks report only at their keep-alive": Scenario(
        9417713,
        (Name("n0.t0", (1, 3), source="ingress"),),
        (
            Step("start", wait=15),
            Step("fail", 3, how="refused", wait=2),
            Step("undeclare", target="n0.t0.example.org", wait=2),
            Step("stop", target="leader", how="term", wait=0),
            Step("start", wait=25),
        ),
        agents=2,
    ),
    "an outage of an exec script is taken for a refused TTL": Scenario(
        2,
        (Name("n2", servers=(2,), existing="same", existing_ttl=3600),),
        (
            START_STEP,
            Step("disturb", 2, "n1.example.org", how="check", wait=8.8, period=49.0),
            DENY_STEP,
            Step("fail", 2, how="timeout"),
        ),
        provider="exec",
    ),
    "the TTL of an emptied RRset is forgotten after a restart": Scenario(
        9417789,
        www_names(2, 3, existing="same", existing_ttl=3600),
        (
            Step("start"),
            Step("override", 2, WWW, "drain", 3),
            Step("stop", target="leader", how="term", wait=0),
            Step("start", wait=12),
            Step("clear", 2, WWW, "drain", 3),
            Step("override", 2, WWW, "drain", 3),
            Step("drain_wait", 2, WWW, wait=0),
            Step("await_drain", wait=0),
        ),
        ipv6=(2,),
    ),
    "a page about unread records counts as having reported the impact": Scenario(
        9418337,
        www_names(1, 2, check="bare-options", existing="other"),
        (
            Step("start"),
            Step("disturb", 2, WWW, "kill", 3.5, period=14.8),
            Step("break", how="deny", wait=0),
            Step("fail", 2, how="refused"),
        ),
        provider="route53",
        ipv6=(2,),
    ),
    "repeated total outages never page": Scenario(
        1,
        www_names(1, 2, 3, check="http"),
        (START_STEP, Step("overload", 3, WWW, "error", 0, period=1), fail(3, 130)),
    ),
    "flap damping keeps the only working server out": Scenario(
        1,
        www_names(1, standby=(2,)),
        (
            START_STEP,
            *(fail(1, 3), Step("recover", 1)) * 4,
            fail(1, 3),
            Step("recover", 1, wait=18),
            fail(2, 25),
        ),
    ),
    "a server that fails 30% of its requests is called healthy": Scenario(
        1,
        www_names(1, 2, check="bare"),
        (Step("start", wait=15), Step("drop_requests", 2, how="30")),
    ),
    "a reboot pages for a remembered failure": Scenario(
        1,
        www_names(1, 2, down_after=20),
        (START_STEP, fail(2, 8), Step("stop", how="term", wait=90), Step("start", wait=15)),
    ),
    "losing every IPv4 address pages nobody": Scenario(
        1, www_names(1, 2, when_all_down="none"), (START_STEP, fail(1, 100)), ipv6=(2,)
    ),
    "the guard keeps a failed primary in half of its names": Scenario(
        1,
        tuple(Name(f"n{i}", (1,), standby=(2,)) for i in range(10)),
        (START_STEP, fail(1, 30)),
        guard=True,
    ),
    "two failed servers of three are not reported": Scenario(
        1, www_names(1, 2, 3), (START_STEP, fail(1, 10), fail(2, 130))
    ),
    "servers that fail in turn are damped, and page nobody": Scenario(
        1,
        www_names(1, 2),
        (
            START_STEP,
            *(fail(1, 4), Step("recover", 1, wait=7), fail(2, 4), Step("recover", 2, wait=7)) * 6,
            Step("wait", wait=120),
        ),
    ),
    "a failed check deletes the A record": Scenario(
        1, www_names(1, 2), (START_STEP, fail(1, 100)), ipv6=(2,)
    ),
    "a short outage deletes the AAAA record": Scenario(
        1,
        www_names(1, 2),
        (
            Step("start", wait=30),
            *(fail(2, 5), fail(1, 5), Step("recover", 1, wait=0), Step("recover", 2, wait=30)),
            fail(2, 30),
        ),
        ipv6=(2,),
    ),
    "down-after lets a shared outage delete the AAAA record": Scenario(
        1,
        www_names(1, 2, down_after=20),
        (Step("start", wait=30), fail(2, 4), fail(1, 40), Step("recover", 1, wait=40)),
        ipv6=(2,),
        members=3,
    ),
    "the guard keeps failed servers beside the fallback": Scenario(
        1,
        tuple(Name(f"n{i}", (1, 2), check="http", when_all_down="fallback") for i in range(6)),
        (START_STEP, fail(1, 0), Step("fail", 2, how="error", wait=30)),
        guard=True,
    ),
    "a lost IPv4 route pages nobody": Scenario(
        1, www_names(1, 2), (START_STEP, Step("fail", 1, how="unroutable", wait=100)), ipv6=(2,)
    ),
    "a failed address beside an unknown one pages nobody": Scenario(
        1, www_names(1, 2), (START_STEP, Step("fail", 1, how="unroutable", wait=20), fail(2, 100))
    ),
    "a dual-stack primary stays active without IPv4": Scenario(
        1,
        www_names(1, 2, standby=(3, 4)),
        (START_STEP, Step("override", 2, WWW, "drain", 30), fail(4, 20)),
        ipv6=(1, 3),
    ),
    "changed checks hide a failed address that another tool put back": Scenario(
        9420054,
        www_names(1, 2),
        (
            START_STEP,
            Step("disturb", 1, WWW, "port", wait=5.5, period=9.1),
            fail(1),
            Step("edit", 1, WWW, "restore"),
        ),
        provider="exec",
        verifies=False,
    ),
    "the reload test after each restart renews verify-timeout": Scenario(
        1,
        www_names(1, 2),
        (START_STEP, Step("disturb", 2, WWW, "kill", 2.7, period=21.3), DENY_STEP, fail(2)),
        provider="file",
    ),
    "followers report a flapping, unmanaged name as down after its recovery": Scenario(
        9430108,
        (Name("www", (1,), existing="other"),),
        (START_STEP, *[fail(1, 5), Step("recover", 1, wait=30)] * 5, Step("wait", wait=45)),
        members=3,
    ),
    "a page stays open while a warning remains": Scenario(
        1,
        www_names(1, 2),
        (START_STEP, fail(1, 0), fail(2, 20), Step("recover", 1, wait=130)),
        warns_below=True,
    ),
    "the only healthy address is of the other family, and is refused": Scenario(
        1,
        www_names(1),
        (
            START_STEP,
            Step("refuse", 2, WWW, wait=0),
            Step("replace", target=WWW, how="2"),
            fail(1, 60),
        ),
        provider="exec",
        ipv6=(2,),
    ),
    "an edit of a stranded name ends its page at the next read": Scenario(
        1,
        (
            Name("a.apps", (1,), source="ingress", check="http"),
            Name("b.apps", (2,), source="ingress", check="http"),
            Name("c.apps", (3,), source="ingress", check="http", team="blog"),
        ),
        (
            START_STEP,
            Step("copy_names", target="a.apps.example.org", wait=0),
            fail(1, 10),
            Step("undeclare", target="a.apps.example.org", wait=15),
            Step("seize", target="a.apps.example.org", wait=0),
            Step("wait", wait=400),
        ),
        provider="exec",
    ),
    "ten URL checks of a port fail over one by one": Scenario(
        1,
        tuple(Name(f"n{i}.apps", (1, 2), source="targets", check="http") for i in range(10)),
        (Step("start", wait=30), Step("fail", 1, how="error", wait=20)),
    ),
    "a standby's machine has an address of the primary": Scenario(
        197,
        www_names(2, 3, standby=(1,), source="table", check="http"),
        (fail(3, 0), Step("start", wait=30)),
        ipv6=(2,),
        names_servers=True,
    ),
    "a new name pages for IPv4 before another address has its first health state": Scenario(
        9775080,
        tuple(Name(f"n{i}", (1, 2, 3), check="bare-path") for i in range(16)),
        (fail(2, 0), Step("start", wait=25)),
        ipv6=(1,),
    ),
    "a server flaps under a page that only counts some of its names": Scenario(
        9771061,
        (Name("down", (3,)), *(Name(f"n{i}", (1, 2)) for i in range(5))),
        (START_STEP, DENY_STEP, fail(3, 0), fail(2, 90), Step("recover", 2, wait=2), fail(2, 90)),
        provider="exec",
    ),
    "the agents restart too often to confirm a hang": Scenario(
        9773042,
        tuple(Name(label, (1, 2), source="ingress", check="http") for label in ("www", "shop")),
        (Step("start", wait=45), disturb("reports", 2.1), Step("fail", 1, how="timeout", wait=120)),
        agents=2,
    ),
    "restarts interrupt the first checks of an unreachable server": Scenario(
        9778029,
        www_names(1, 4, check="bare-path", existing="other"),
        (
            Step("fail", 4, how="timeout", wait=0),
            Step("start", wait=25),
            *(Step("stop", how="term", wait=0), Step("start", wait=25)) * 4,
        ),
    ),
}
