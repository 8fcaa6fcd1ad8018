"""The command that the console suggests for repeating a check is run, against a real daemon."""

import shlex
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from dnslbctl.console.recovery_advice import RecoveryAdvisor
from dnslbctl.state.viewmodel import ViewModel
from tests.system.ports import free_port
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

SECRET = "not-a-real-token"
SETTINGS_BY_CASE = {
    "status": 'method = "HEAD"\nhost-header = "shop.example.org"',
    "body": 'body = "ready"',
    "token": 'token = "file:{secret_file}"\nheaders = {{ X-Key = "file:{secret_file}" }}',
    "password": 'user = "monitor"\npassword = "file:{secret_file}"',
}


class Application(BaseHTTPRequestHandler):
    """Records each request. While unhealthy, it fails in ways that a plain curl would accept."""

    def do_GET(self):
        # Only a scheduled check keeps its connection open, as its idle connection.
        headers = [header for header in self.headers.items() if header[0] != "Connection"]
        self.server.requests.setdefault(self.path, []).append((self.command, headers))
        is_healthy = self.server.is_healthy
        body = b"ready" if is_healthy else b"starting"
        self.send_response(200 if is_healthy or self.path == "/body" else 503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_GET  # noqa: N815 - the name that the base class calls

    def log_message(self, *arguments):
        pass


@contextmanager
def application():
    with ThreadingHTTPServer(("127.0.0.1", free_port()), Application) as server:
        server.requests = {}
        server.is_healthy = False
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def suggested_check(cluster, name):
    """Return the arguments of the console's first suggestion for an alert about a name."""
    model = ViewModel()
    with closing(cluster.client("m1").watch()) as events:
        model.apply_event(next(events))
    alert = {"kind": "all-down", "severity": "critical", "subject": name, "about": {}}
    program, *arguments = shlex.split(RecoveryAdvisor(model).steps_for(alert)[0].command)
    assert (program, arguments[0]) == ("dnslbctl", "probe")
    return arguments


def test_suggested_command_sends_the_same_request_and_has_the_same_result(tmp_path):
    secret_file = tmp_path / "secret"
    secret_file.write_text(SECRET)
    secret_file.chmod(0o600)
    with application() as server:
        urls = {case: f"http://127.0.0.1:{server.server_port}/{case}" for case in SETTINGS_BY_CASE}
        urls["tcp"] = f"tcp://127.0.0.1:{free_port()}"
        lb_toml = "".join(
            f'[lb."{case}.example.org"]\nendpoints = ["{url}"]\ntimeout = 10\ninterval = 60\n'
            f"{SETTINGS_BY_CASE.get(case, '').format(secret_file=secret_file)}\n"
            for case, url in urls.items()
        )
        with closing(Cluster(tmp_path, size=1, lb_toml=lb_toml)) as cluster:
            cluster.bootstrap()
            cluster.wait(lambda: cluster.status("m1")["loadbalancers"]["down"] == len(urls))
            commands = {case: suggested_check(cluster, f"{case}.example.org") for case in urls}
            check_requests = {path: requests[0] for path, requests in server.requests.items()}
            for case, arguments in commands.items():
                server.requests.clear()
                result = cluster.ctl("m1", *arguments)
                assert (result.returncode, "failed" in result.stdout) == (1, True), result
                assert SECRET not in f"{arguments} {result.stdout} {result.stderr}"
                if case in SETTINGS_BY_CASE:
                    path = f"/{case}"
                    assert server.requests[path][-1] == check_requests[path]
            assert ("X-Key", SECRET) in check_requests["/token"][1]
            server.is_healthy = True
            for case in SETTINGS_BY_CASE:
                assert cluster.ctl("m1", *commands[case]).returncode == 0
