"""Sample etcd errors and monitor lists."""

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor

REAUTHENTICATION_ERRORS = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
]


def monitor_list(*urls: str) -> MonitorList:
    return MonitorList(tuple(map(Monitor.from_url, urls)), tuple(range(len(urls))))


OWN_MONITORS = monitor_list("http://192.0.2.1:80", "tcp://192.0.2.1:80")
