"""Exceptions raised by requests to the daemon; `dnslbctl.client` re-exports them."""


class Failed(Exception):
    """The base class of dnslbctl's errors.

    `str()` gives the message for the user, and `exit_code` is the code that dnslbctl exits with.
    """

    exit_code = 1


class Refused(Failed):
    """The request was refused; the message gives the reason."""


class Unfinished(Refused):
    """A valid command did not reach its result, for example because its wait timed out."""


class Starting(Refused):
    """The request needs every name, and the daemon has not evaluated them all yet."""


class Denied(Refused):
    """The client lacks the permission for the request."""


class Elsewhere(Refused):
    """A redirect: the request was not executed and must be sent elsewhere.

    The target is either the member at `address` or the control socket at `socket`.
    """

    def __init__(self, sentence: str, *, address: str = "", socket: str = "") -> None:
        super().__init__(sentence)
        self.address = address
        self.socket = socket


class Unreached(Failed):
    """The daemon could not be reached or did not respond."""

    exit_code = 3


class Broken(Unreached):
    """The connection succeeded, but the response was incomplete or malformed."""

    def __init__(self, path: str, what: str) -> None:
        super().__init__(f"the daemon at {path} {what}")


class NoLeader(Failed):
    """The cluster had no leader within the timeout."""

    exit_code = 4


class Ambiguous(Failed):
    """Several instances run on this machine, and the user did not select one."""

    exit_code = 2
