"""Reads the console's row lists, and changes the data that they show."""

from dataclasses import replace

from dnslb.model.views.status import LoadBalancerView
from dnslbctl.console.widgets.rowlist import RowList
from tests.dnslbctl.console.driver import ConsoleDriver
from tests.dnslbctl.console.sample_data import BUSY_STATUS


def row_list(driver: ConsoleDriver, pane: str = "endpoints") -> RowList:
    return driver.console.screen_stack[0].query_one(f"#{pane}", RowList)


def cursor_line(driver: ConsoleDriver) -> str:
    """The line with the cursor."""
    (line,) = [row for row in driver.rows() if row.startswith("│>")]
    return line


def with_balancer_down(name: str) -> dict[str, LoadBalancerView]:
    lbs_by_name = dict(BUSY_STATUS.loadbalancers)
    lbs_by_name[name] = replace(lbs_by_name[name], state="down", healthy_count=0)
    return lbs_by_name
