"""A secret that is reread from its file stays out of the log."""

from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import url_receiver
from dnslb.daemon.notify import secret_files


async def test_replaced_heartbeat_url_is_masked(tmp_path, monkeypatch):
    masked = []
    monkeypatch.setattr(secret_files, "mask_secret", masked.append)
    new_url = "https://ping.example.org/new-token"
    path = tmp_path / "url"
    path.write_text(new_url)
    old_config = NotifyConfig(heartbeat=Secret("https://ping.example.org/old-token", path))
    config = await secret_files.SecretRereader().heartbeat(old_config)
    assert config.heartbeat.reveal() == new_url
    assert masked == [new_url]


async def test_receiver_keeps_its_match_when_its_url_is_replaced(tmp_path, monkeypatch):
    monkeypatch.setattr(secret_files, "mask_secret", lambda text: None)
    monkeypatch.setattr(secret_files, "check_urls", lambda receivers: [])
    (path := tmp_path / "url").write_text("https://ntfy.sh/new")
    old = url_receiver(1, Secret("https://ntfy.sh/old", path), match="customer=acme")
    _, receiver = await secret_files.SecretRereader().receiver(NotifyConfig(to=(old,)), old)
    assert (receiver.url.reveal(), receiver.match) == ("https://ntfy.sh/new", "customer=acme")
