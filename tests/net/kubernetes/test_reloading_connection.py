"""A session follows its kubeconfig, and does not depend on files that have gone."""

import json
import tempfile
from base64 import b64encode
from unittest.mock import Mock

import pytest

from dnslb.election.kubernetes.api_codec import ApiRequest, ObjectKind
from dnslb.errors import ConfigError, KubernetesTemporary
from dnslb.net.kubernetes import reloading_connection
from dnslb.net.kubernetes.session import ApiSession, make_connector
from dnslb.net.system.replaced_files import ReplacementWarning, file_signatures
from tests.doubles.kubernetes_api.config_files import NAME, NAMESPACE
from tests.doubles.kubernetes_api.serving import running_api
from tests.patience import WAIT_TIMEOUT_S

READ = ApiRequest("get", ObjectKind.LEASE, NAMESPACE, NAME)


@pytest.fixture
async def client_files(tmp_path, monkeypatch):
    monkeypatch.setattr(reloading_connection, "RELOAD_WAIT_S_MAX", WAIT_TIMEOUT_S)
    async with running_api(tmp_path) as kube_api:
        yield kube_api.client_files


@pytest.fixture
def kubeconfig(client_files):
    return client_files.write_token_kubeconfig("one")


@pytest.fixture
def session(kubeconfig):
    session = ApiSession(make_connector(kubeconfig))
    yield session
    session.disconnect()


async def is_accepted(session):
    return (await session.request(READ)).status == 404


async def test_embedded_ca_survives_a_cleaned_tmp(
    session, kubeconfig, client_files, tmp_path, monkeypatch
):
    (temp_dir := tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temp_dir))
    document = json.loads(kubeconfig.read_text())
    ca_data = b64encode(client_files.authority.ca_file.read_bytes()).decode()
    document["clusters"][0]["cluster"]["certificate-authority-data"] = ca_data
    kubeconfig.write_text(json.dumps(document))
    await session.ensure_connected()
    (ca_copy,) = temp_dir.iterdir()
    ca_copy.unlink()
    assert await is_accepted(session)
    client_files.rotate_token("one", "second")
    assert await is_accepted(session)


@pytest.mark.slow
async def test_damaged_kubeconfig_does_not_prevent_a_reconnect(session, kubeconfig, caplog):
    assert await is_accepted(session)
    kubeconfig.write_text("users: [")
    for _ in range(2):
        session.disconnect()
        assert await is_accepted(session)
    (warning,) = caplog.messages
    assert f"{kubeconfig} cannot be used: invalid YAML at line 1" in warning


async def test_new_current_context_is_not_followed(session, kubeconfig):
    assert await is_accepted(session)
    document = json.loads(kubeconfig.read_text())
    document["clusters"].append({"name": "d", "cluster": {"server": "https://127.0.0.1:1"}})
    document["contexts"].append({"name": "there", "context": {"cluster": "d", "user": "u"}})
    kubeconfig.write_text(json.dumps(document | {"current-context": "there"}))
    assert await is_accepted(session)


async def test_watch_does_not_resume_at_another_server(session, kubeconfig):
    assert await is_accepted(session)
    kubeconfig.write_text(kubeconfig.read_text().replace("127.0.0.1", "127.0.0.2") + "\n")
    with pytest.raises(KubernetesTemporary, match="has a new server"):
        await session.open_watch(ApiRequest("watch", ObjectKind.LEASE, NAMESPACE, NAME), "1")


def test_failed_reload_is_retried_although_the_files_are_unchanged(tmp_path, monkeypatch):
    monkeypatch.setattr(reloading_connection, "RELOAD_WAIT_S_MAX", WAIT_TIMEOUT_S)
    boot_s = Mock(return_value=0.0)
    monkeypatch.setattr(reloading_connection, "boot_s", boot_s)
    path = tmp_path / "kubeconfig"
    old = Mock(files=file_signatures([path]))
    path.write_text("new credentials")
    new = Mock(files=file_signatures([path]))
    old.reloaded.side_effect = [ConfigError("the plugin failed"), new]
    connection = reloading_connection.ReloadingConnection(old, ReplacementWarning())
    for _ in range(2):
        assert connection.request(READ, None, Mock()) is old.request.return_value
    boot_s.return_value = reloading_connection.RELOAD_RETRY_S
    assert connection.request(READ, None, Mock()) is new.request.return_value
