"""A pod of the chart sends alerts to a URL from its Secret, as the guide describes."""

import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.deploy.conftest import SandboxFactory
from tests.deploy.manifests import CHART_DIR, Pod, find_workload, render_chart
from tests.deploy.pods import RunningPod
from tests.doubles.messaging_services import URL_BY_SERVICE, running_services
from tests.doubles.pki import Authority
from tests.system.faults.network import NetNamespace

pytestmark = pytest.mark.slow


def test_pod_sends_to_the_url_in_its_secret(make_sandbox: SandboxFactory, tmp_path: Path) -> None:
    section = (CHART_DIR.parent / "README.md").read_text().partition("## Send alerts")[2]
    (config_file := tmp_path / "dnslb.toml").write_text(
        re.findall("(?s)```toml\n(.*?)```", section)[0]
    )
    manifests = render_chart("--set=election=k8s", f"--set-file=config={config_file}")
    pod = Pod(find_workload(manifests), "dnslb-0")
    authority = Authority(tmp_path / "ca")
    running_pod = RunningPod(
        make_sandbox,
        pod,
        manifests,
        "10.0.0.1",
        tmp_path / "log",
        files_by_secret={"dnslb-provider": {"slack-url": f"{URL_BY_SERVICE['Slack']}\n".encode()}},
        extra_files={"/etc/ca.pem": authority.ca_file.read_bytes()},
    )
    sandbox = running_pod.sandbox
    with ExitStack() as stack:
        with NetNamespace(pid=int(sandbox.pid)).inside():
            services = stack.enter_context(running_services(tmp_path, authority))
        environ = {**pod.build_environ({}), **services.environ, "SSL_CERT_FILE": "/etc/ca.pem"}
        result = sandbox.run(["dnslb", "notify", "test"], running_pod.account, environ)
    assert result.stdout == "receiver 1 (Slack) accepted a test alert and its resolution\n", result
    assert len(services.posts["Slack"]) == 2
