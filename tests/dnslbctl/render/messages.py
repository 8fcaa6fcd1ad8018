"""Builds the status message that the pages render."""

from dataclasses import replace
from typing import Any

from dnslb.control import serializers
from dnslb.model.election.cluster import ClusterView
from dnslb.model.views.status import ControllerStatus
from tests.dnslbctl.sample_data import TROUBLED_STATUS
from tests.doubles.operations import INSTANCE_INFO, NOW, SINGLETON_CLUSTER


def status(
    source_status: ControllerStatus = TROUBLED_STATUS,
    cluster: ClusterView = SINGLETON_CLUSTER,
    **info_fields: object,
) -> Any:
    instance_info = replace(INSTANCE_INFO, **info_fields)  # type: ignore[arg-type]
    return serializers.status_message(instance_info, source_status, cluster, NOW)
