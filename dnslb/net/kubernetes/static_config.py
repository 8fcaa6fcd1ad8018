"""Loads a pod's service account, or a kubeconfig that has only a token or a client certificate.

These common cases avoid the `kubernetes` package, whose import takes about 15 MB of memory. That
package loads every other kubeconfig, such as one with a credential plugin, and diagnoses invalid
ones. All functions block.
"""

from __future__ import annotations

import base64
import os
import tempfile
import weakref
from collections.abc import Mapping
from pathlib import Path

import msgspec
import yaml

from dnslb.errors import ConfigError
from dnslb.net.clock import boot_s
from dnslb.net.system.path_checks import is_file

_TOKEN_AGE_S_MAX = 60.0
"""How long a token from a file is used before the file is read again, as in client-go."""


class StaticClientConfig:
    """An API server's URL, with credentials that need no plugin."""

    def __init__(self, server_url: str, token: str | Path = "", server_name: str = "") -> None:
        self.server_url = server_url
        self.server_name = server_name
        """The name to expect in the server's certificate; "" for the host of the URL."""
        self.tls_paths: dict[str, str] = {}
        """The paths of the CA, the client certificate and its key, by urllib3's argument name."""
        self._token_file = token if isinstance(token, Path) else None
        self._token = _read_text(token) if isinstance(token, Path) else token.strip()
        self._token_read_boot = boot_s()

    def auth_header(self) -> str:
        """Return the Authorization header, or "" without a token. Raises `ConfigError`."""
        if self._token_file and boot_s() - self._token_read_boot >= _TOKEN_AGE_S_MAX:
            self._token, self._token_read_boot = _read_text(self._token_file), boot_s()
        return f"Bearer {self._token}" if self._token else ""


class UnreadableFile(ConfigError):
    """A kubeconfig, token or certificate file cannot be read."""

    def __init__(self, path: Path, error: OSError) -> None:
        super().__init__(f"cannot read {path}: {error.strerror}")
        self.path = path
        self.reason = error.strerror


class NotInPod(ConfigError):
    """The environment lacks the variables that Kubernetes sets in every pod."""


def read_service_account(directory: Path) -> StaticClientConfig:
    """Return the configuration of the pod that dnslb runs in. Raises `ConfigError`."""
    host, port = (os.environ.get(f"KUBERNETES_SERVICE_{part}") for part in ("HOST", "PORT"))
    if not (host and port):
        raise NotInPod("KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set")
    host = f"[{host}]" if ":" in host else host
    config = StaticClientConfig(f"https://{host}:{port}", directory / "token")
    _read_text(directory / "ca.crt")
    config.tls_paths["ca_certs"] = str(directory / "ca.crt")
    return config


class _Entry(msgspec.Struct, rename="kebab", forbid_unknown_fields=True):
    """The base class for the cluster and user entries of a kubeconfig.

    Unknown keys are rejected, because they may affect the connection. The `kubernetes` package then
    loads the kubeconfig instead.
    """

    extensions: object = None


class _Cluster(_Entry):
    server: str = ""
    tls_server_name: str = ""
    certificate_authority: str = ""
    certificate_authority_data: str = ""


class _User(_Entry):
    token: str = ""
    token_file: str = msgspec.field(default="", name="tokenFile")
    client_certificate: str = ""
    client_certificate_data: str = ""
    client_key: str = ""
    client_key_data: str = ""


def read_kubeconfig(path: Path, name: str = "") -> StaticClientConfig | None:
    """Return a context of a kubeconfig, or None if the `kubernetes` package must load it.

    ``name`` defaults to the current context. Raises `ConfigError` if the file or its token file
    cannot be read.
    """
    try:
        document = yaml.safe_load(_read_text(path))
        context = _entry(document, "context", name or document["current-context"])
        cluster = msgspec.convert(_entry(document, "cluster", context["cluster"]), _Cluster)
        user = msgspec.convert(_entry(document, "user", context["user"]), _User)
        return _build_config(path.absolute().parent, cluster, user)
    except (yaml.YAMLError, msgspec.ValidationError, LookupError, TypeError, ValueError):
        return None  # The `kubernetes` package then loads the file and reports any error.


def _build_config(directory: Path, cluster: _Cluster, user: _User) -> StaticClientConfig | None:
    token = user.token or (directory / user.token_file if user.token_file else "")
    has_certificate = user.client_certificate or user.client_certificate_data
    if not (cluster.server.startswith("https://") and (token or has_certificate)):
        return None
    config = StaticClientConfig(cluster.server.rstrip("/"), token, cluster.tls_server_name)
    for option_name, base64_data, file_name in (
        ("ca_certs", cluster.certificate_authority_data, cluster.certificate_authority),
        ("cert_file", user.client_certificate_data, user.client_certificate),
        ("key_file", user.client_key_data, user.client_key),
    ):
        if base64_data:
            config.tls_paths[option_name] = _write_temp_file(config, base64.b64decode(base64_data))
        elif file_name:
            if not is_file(directory / file_name):
                return None
            config.tls_paths[option_name] = str(directory / file_name)
    return config


def _entry(doc: Mapping[str, list[dict[str, object]]], kind: str, name: object) -> dict[str, str]:
    """Return the only entry of this kind and name. Raises `ValueError` for none or several."""
    (entry,) = (item[kind] for item in doc[f"{kind}s"] if item["name"] == name)
    if not isinstance(entry, dict):
        raise TypeError(f"the {kind} is not a mapping")
    return entry


def _write_temp_file(owner: StaticClientConfig, content: bytes) -> str:
    """Write a private file that lasts as long as ``owner``: `ssl` loads keys only from files."""
    descriptor, name = tempfile.mkstemp(prefix="dnslb-kubeconfig-")
    weakref.finalize(owner, Path(name).unlink, missing_ok=True)
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
    return name


def _read_text(path: Path) -> str:
    try:
        text = path.read_text(encoding="utf-8").strip()
    except OSError as error:
        raise UnreadableFile(path, error) from error
    if not text:
        raise ConfigError(f"{path} is empty")
    return text
