"""The chart passes credentials for Cloudflare and Route 53 as its guide describes."""

import re
from pathlib import Path

import pytest

from tests.deploy.manifests import CHART_DIR, find_manifest, find_workload, render_chart

pytestmark = pytest.mark.slow

GUIDE_TEXT = (CHART_DIR.parent / "README.md").read_text().partition("## Cloudflare and Route 53")[2]


def test_secret_is_mounted_where_the_guide_expects_it_and_follows_rotation() -> None:
    pod_spec = find_workload(render_chart())["spec"]["template"]["spec"]
    (volume,) = (
        pod_volume
        for pod_volume in pod_spec["volumes"]
        if pod_volume.get("secret", {}).get("secretName") == "dnslb-provider"
    )
    (mount,) = (m for m in pod_spec["containers"][0]["volumeMounts"] if m["name"] == volume["name"])
    paths = re.findall(r'(?:cloudflare-token|credentials-file) = "(?:file:)?(.*?)"', GUIDE_TEXT)
    assert [str(Path(path).parent) for path in paths] == [mount["mountPath"]] * 2
    assert "subPath" not in mount  # The kubelet does not update such a mount.


@pytest.mark.parametrize("election", ["raft", "k8s"])
def test_irsa_values_annotate_the_pods_account_and_need_no_secret(
    election: str, tmp_path: Path
) -> None:
    (values_file := tmp_path / "values.yaml").write_text(
        re.findall("(?s)```yaml\n(.*?)```", GUIDE_TEXT)[0]
    )
    objects = render_chart("--values", str(values_file), "--set", f"election={election}")
    account_metadata = find_manifest(objects, "ServiceAccount")["metadata"]
    pod_spec = find_workload(objects)["spec"]["template"]["spec"]
    assert "eks.amazonaws.com/role-arn" in account_metadata["annotations"]
    assert f"system:serviceaccount:dns:{account_metadata['name']}`" in GUIDE_TEXT
    assert pod_spec["serviceAccountName"] == account_metadata["name"]
    assert "provider" not in {volume["name"] for volume in pod_spec["volumes"]}
    # Without a group for its volumes, a non-root pod may be unable to read the projected token.
    assert "fsGroup" in pod_spec["securityContext"]
