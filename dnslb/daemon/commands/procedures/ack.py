"""The procedure of ``ack``."""

from dnslb.daemon.commands.procedures.base import Procedure


class Ack(Procedure):
    """Stores the acknowledgement, which concerns no name and changes nothing in DNS."""

    awaits_all_names = False
