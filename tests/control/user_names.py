"""The name by which the control API knows the user who runs the tests."""

import os
import pwd


def own_user_name():
    """Return the login name, or the user id if it has none, as with ``docker run --user``."""
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return f"uid {os.getuid()}"
