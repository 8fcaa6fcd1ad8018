"""``dnslb cluster split``: moves a member's own settings from its main file to ``host.toml``.

The settings in effect stay the same, so the member needs no restart.
"""

import stat
from pathlib import Path

from dnslb.cli.cluster.config_files import ConfigFiles
from dnslb.cli.cluster.host_file import HOST_SETTINGS, SETTINGS
from dnslb.cli.cluster.install_files import NewFile, back_up, read_installed_file, replace_files
from dnslb.errors import DnslbError


def split(path: Path) -> None:
    """Split the configuration whose main file is ``path``. Raises `DnslbError` on failure."""
    old = ConfigFiles.read(path)
    host_path = path.parent / HOST_SETTINGS
    if old.settings.get("election", "raft") != "raft":
        raise DnslbError(f"{path} is not the configuration of a Raft member. Nothing was changed.")
    if not (moved := old.combined_settings):
        print(f"{path} has no settings of one host, so there is nothing to move.")
        return
    contents = old.split().encoded()
    # An interrupted run may have left the same content.
    is_free = read_installed_file(host_path) in (None, contents[HOST_SETTINGS])
    if not (is_free or HOST_SETTINGS in old.texts):
        raise DnslbError(
            f"{host_path} exists, but {path} does not include it: move it away. "
            "Nothing was changed."
        )
    # The host's file comes first, so that no setting is missing at any time.
    names = sorted(contents, key=lambda name: name != HOST_SETTINGS)
    changed_names = [name for name in names if contents[name].decode() != old.texts.get(name)]
    new_files = []
    for name in changed_names:
        # Keep a symbolic link, and the permissions that let the service read the file.
        target = (path if name == SETTINGS else path.parent / name).resolve()
        status = (target if name in old.texts else path).stat()
        mode = stat.S_IMODE(status.st_mode)
        new_files.append(NewFile(target, contents[name], mode, status.st_uid, status.st_gid))
        if name in old.texts:
            back_up(target)
    replace_files(new_files)
    print(f"Moved to {host_path}: {', '.join(moved)}.")
    print("The settings in effect are the same, so dnslb needs no restart.")
    print(
        f"Repeat this on the other members, and compare their {path.name}. Move any other setting "
        f"that must differ to {HOST_SETTINGS}."
    )
