"""A URL that replaces another in its file is masked in the log, like the first one."""

import logging
from collections import deque

import pytest

from dnslb.config.syntax.value_parsing import read_secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import url_receiver
from dnslb.daemon.notify import secret_files
from dnslb.daemon.observe import logs

NEW_URL = "https://127.0.0.1/second-secret"


@pytest.mark.parametrize("key", ["to", "webhook", "heartbeat"])
async def test_replaced_url_is_masked_in_the_log(key, tmp_path, monkeypatch):
    monkeypatch.setattr(logs, "_runtime_secrets", deque())
    monkeypatch.setattr(secret_files, "check_urls", lambda receivers: [])  # It starts a process.
    path = tmp_path / "url"
    path.write_text("https://127.0.0.1/first-secret")
    url = read_secret(f"file:{path}", {})
    config = NotifyConfig(**{key: (url_receiver(1, url),) if key == "to" else url})
    formatter = logs._DaemonJsonFormatter(config.secrets)

    path.write_text(NEW_URL)
    if key == "heartbeat":
        await secret_files.SecretRereader().heartbeat(config)
    else:
        await secret_files.SecretRereader().receiver(config, config.receivers[0])

    record = logging.LogRecord("dnslb", logging.ERROR, "", 0, "cannot use %s", (NEW_URL,), None)
    assert '"cannot use ***"' in formatter.format(record)
