"""`dnslb plan` with ``-election k8s``, on a real API server."""

from pathlib import Path

import pytest

from dnslb.cli.main import run as main_run
from tests.system.kubernetes.kube_namespace import KubeNamespace

pytestmark = pytest.mark.slow


def test_plan_reports_a_configmap_that_it_may_not_read(
    kube_namespace: KubeNamespace,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr("dnslb.cli.zones.plan.STATE_RETRY_S", 0.1)
    config = tmp_path / "dnslb.toml"
    config.write_text(
        f'election = "k8s"\nowner-id = "example"\nk8s-lock-namespace = "{kube_namespace.name}"\n'
        f'k8s-kubeconfig = "{kube_namespace.kubeconfig([])}"\n'
        f'provider = "file"\nfile-dir = "{tmp_path}"\nfile-shared = true\n'
        '[lb]\n"www.example.org" = ["tcp://127.0.0.1:1"]\n'
    )
    assert main_run(["plan", "-cfg", str(config)]) == 1
    assert "must allow get on configmaps" in capsys.readouterr().err
