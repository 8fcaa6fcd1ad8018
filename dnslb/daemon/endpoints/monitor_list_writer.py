"""The former path of `MonitorListWorker`."""

from dnslb.daemon.publish.monitor_list_writer import MonitorListWorker

__all__ = ["MonitorListWorker"]
