"""The groups of rows. Each leaves all servers healthy and published."""

import socket
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http.client import HTTPConnection

from dnslb.api.codec import encode, to_time
from dnslb.journal.outages.store import DIRECTORY as OUTAGE_DIRECTORY
from tests.bench.interfaces.console import measure_console
from tests.bench.interfaces.installation import ADDRESS_BY_SERVER, WAIT_S_MAX, Unsupported
from tests.bench.interfaces.meter import average
from tests.bench.interfaces.outage_year import DAY_S, write_year
from tests.bench.interfaces.trial import SERVER, Trial
from tests.bench.interfaces.web import measure_web
from tests.bench.output import print_progress
from tests.system.ports import HOST

WOULD_CHANGE = 2
"""The exit code of a plan or a simulation that changes DNS."""
RELOAD_COUNT = 4
"""With many names, about one reload in four fills a journal file, and pays for its rotation."""
AFTERMATH_S_MAX = 20.0
"""How long the work after a start or a failure can last, such as rechecks and notifications."""


def measure_offline(trial: Trial) -> None:
    trial.measure_commands(
        "python",
        "dnslb --version",
        "dnslb --help",
        "dnslb check --offline -c FILE",
        "dnslb check -c FILE",
        "dnslbctl --version",
        "dnslbctl --help",
    )
    plan = partial(trial.run, "dnslb plan -c FILE", [WOULD_CHANGE])
    trial.measure_change("dnslb plan -c FILE, with empty zones", plan)


def measure_start(trial: Trial) -> None:
    trial.measure_change("the first start", trial.site.start)


def measure_idle(trial: Trial) -> None:
    _wait_for_aftermath(trial)
    trial.record("an idle second", trial.meter.calibrate(trial.idle_s))


def measure_failover(trial: Trial) -> None:
    trial.measure_change("a server fails", partial(_fail_server, trial))
    time.sleep(1)
    trial.outage_time = to_time(time.time())
    trial.measure_change("it recovers", partial(_restore_server, trial))


def measure_degraded(trial: Trial) -> None:
    _fail_server(trial)
    _wait_for_aftermath(trial)
    trial.record("an idle second with a server down", trial.meter.measure_rate(trial.idle_s))
    _restore_server(trial)
    trial.meter.settle()


def _wait_for_aftermath(trial: Trial) -> None:
    time.sleep(min(trial.idle_s, AFTERMATH_S_MAX))
    trial.meter.settle()


def _fail_server(trial: Trial) -> None:
    trial.site.servers[SERVER].down()
    trial.site.wait_until_published(SERVER, 0)


def _restore_server(trial: Trial) -> None:
    trial.site.servers[SERVER].up()
    trial.site.wait_until_published(SERVER, trial.site.size.name_count)


def measure_drain(trial: Trial) -> None:
    name_count = trial.site.size.name_count

    def run_and_wait(command: str, published_count: int) -> None:
        trial.run(f"{command} --yes")
        trial.site.wait_until_published(SERVER, published_count)

    def measure(command: str, published_count: int) -> None:
        trial.measure_change(command, partial(run_and_wait, command, published_count))

    preview = {"orders": [[{"kind": "drain", "subjects": [SERVER], "reason": "work"}]]}
    trial.measure_query("POST /v1/preview", partial(_request, trial, "/v1/preview", preview))
    measure("dnslbctl drain SERVER --reason work", 0)
    trial.measure_commands("dnslbctl overrides")
    trial.measure_query("GET /v1/drains", partial(_request, trial, "/v1/drains"))
    measure("dnslbctl clear SERVER", name_count)
    measure("dnslbctl drain SERVER --lb NAME --reason work", name_count - 1)
    measure("dnslbctl clear SERVER --lb NAME", name_count)
    measure("dnslbctl drain SERVER --reason work --for 1h --at LATER", name_count)
    measure("dnslbctl clear SERVER --at LATER", name_count)


def measure_maintenance(trial: Trial) -> None:
    def measure(command: str) -> None:
        trial.measure_change(command, partial(trial.run, command))

    preview = {"orders": [[{"kind": "maintenance", "subjects": [trial.site.name(0)]}]]}
    trial.measure_query(
        "POST /v1/preview of maintenance", partial(_request, trial, "/v1/preview", preview)
    )
    measure("dnslbctl maintenance NAME --reason work --for 1h")
    measure("dnslbctl maintenance NAME --end")


def measure_queries(trial: Trial) -> None:
    trial.measure_commands(
        "dnslbctl status",
        "dnslbctl status --json",
        "dnslbctl names",
        "dnslbctl names --json",
        "dnslbctl servers",
        "dnslbctl endpoints",
        "dnslbctl endpoints --json",
        "dnslbctl endpoints NAME",
        "dnslbctl why NAME",
        "dnslbctl why SERVER",
        "dnslbctl changes",
        "dnslbctl events",
        "dnslbctl probe SERVER",
        "dnslbctl members",
    )
    trial.measure_change("dnslbctl sync", partial(trial.run, "dnslbctl sync"))


def measure_history(trial: Trial) -> None:
    trial.measure_commands(
        "dnslbctl report",
        "dnslbctl availability",
        "dnslbctl availability NAME",
        "dnslbctl availability --by server",
        "dnslbctl events --since 1h",
        "dnslbctl events NAME --since 1h",
        "dnslbctl changes --since 1h",
        "dnslbctl incidents",
        "dnslbctl why NAME --at TIME",
    )


def measure_year(trial: Trial) -> None:
    site = trial.site
    names = [site.name(number) for number in range(site.size.name_count)]
    for state_dir in site.state_directories():
        size_bytes = write_year(
            state_dir / OUTAGE_DIRECTORY, names, [*ADDRESS_BY_SERVER.values()], time.time() - DAY_S
        )
        print_progress(f"a year of outages takes {size_bytes / 1e6:.1f} MB on one member")
    trial.measure_commands(
        "dnslbctl report --since 365d",
        "dnslbctl report --since 365d --csv",
        "dnslbctl report --since 365d --by server",
        "dnslbctl report NAME --since 365d",
    )


def measure_routes(trial: Trial) -> None:
    for path in (
        "/metrics",
        "/healthz",
        "/v1/status",
        "/v1/names",
        "/v1/servers",
        "/v1/endpoints",
        "/v1/endpoints?lb=NAME",
        "/v1/why/NAME",
        "/v1/changes",
        "/v1/events",
    ):
        target = path.replace("NAME", trial.site.name(0))
        trial.measure_query(f"GET {path}", partial(_request, trial, target))


def _request(trial: Trial, target: str, body: object = None) -> None:
    """Send a request to the leader's control socket, or to its metrics port. It must succeed."""
    leader = trial.site.leader
    with closing(HTTPConnection(HOST, leader.metrics_port, timeout=WAIT_S_MAX)) as connection:
        if target.startswith("/v1/"):
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(WAIT_S_MAX)
            connection.sock.connect(str(leader.socket))
        if body is None:
            connection.request("GET", target)
        else:
            connection.request("POST", target, encode(body))
        response = connection.getresponse()
        data = response.read()
    if response.status != 200:
        error = Unsupported if response.status in (400, 404) else SystemExit
        raise error(f"{target} returned {response.status}: {data[:2000]!r}")


def measure_reload(trial: Trial) -> None:
    site = trial.site
    name_count = site.size.name_count

    def reload_and_publish() -> None:
        site.reload()
        site.wait_until_published(SERVER, name_count + 1)

    trial.record(
        "dnslbctl reload", average([trial.meter.measure(site.reload) for _ in range(RELOAD_COUNT)])
    )
    site.write_configs(name_count + 1)
    trial.measure_change("dnslbctl reload, with one more name", reload_and_publish)
    site.write_configs(name_count)
    trial.measure_change("dnslbctl reload, with one name fewer", site.reload)
    trial.run(f"dnslbctl release {site.name(name_count)} --delete --yes")
    site.wait_until_published(SERVER, name_count)
    trial.meter.settle()


def measure_reload_all(trial: Trial) -> None:
    trial.measure_commands("dnslbctl reload --all --check", "dnslbctl reload --all")


def measure_plan(trial: Trial) -> None:
    trial.measure_commands("dnslb plan -c FILE", "dnslb check provider -c FILE")


def measure_simulate(trial: Trial) -> None:
    trial.measure_commands("dnslb simulate --down SERVER -c FILE", exit_codes=[WOULD_CHANGE])
    # On a busy machine, the daemon and the replay can group the first changes differently.
    trial.measure_commands("dnslb replay --since 1h -c FILE", exit_codes=[0, WOULD_CHANGE])


def measure_ack(trial: Trial) -> None:
    """Open an incident, by keeping a failed server in DNS for one name, and acknowledge it."""
    site = trial.site
    trial.run("dnslbctl pause NAME --reason work")
    site.servers[SERVER].down()
    site.wait_until_published(SERVER, 1)
    site.wait_until(lambda: bool(site.open_incident_ids()), pause_s=2.0)
    command = f"dnslbctl ack {site.open_incident_ids()[0]} --reason work"
    trial.meter.settle()
    trial.measure_change("dnslbctl ack INCIDENT --reason work", partial(trial.run, command))
    _restore_server(trial)
    trial.run("dnslbctl resume --yes")
    trial.meter.settle()


def measure_restart(trial: Trial) -> None:
    trial.site.stop()
    trial.measure_change("a restart", trial.site.start)


MEASURE_BY_GROUP: dict[str, Callable[[Trial], None]] = {
    "offline": measure_offline,
    "start": measure_start,
    "idle": measure_idle,
    "failover": measure_failover,
    "degraded": measure_degraded,
    "drain": measure_drain,
    "planned": measure_maintenance,
    "queries": measure_queries,
    "history": measure_history,
    "year": measure_year,
    "routes": measure_routes,
    "console": measure_console,
    "web": measure_web,
    "plan": measure_plan,
    "simulate": measure_simulate,
    "reload": measure_reload,  # After the replay, whose result a new name would change.
    "ack": measure_ack,  # Late, since its incident stays open for minutes.
    "reload-all": measure_reload_all,
    "restart": measure_restart,
}
"""The groups, in the order in which they run."""
ALWAYS_MEASURED = ("start", "idle", "failover")
