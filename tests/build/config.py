"""What tests use of `config`."""

from dnslb.config import checks, load, loadbalancers
from dnslb.config.config import (
    FLAGS,
    FLAGS_BY_KEY,
    FLAGS_BY_NAME,
    TABLES,
    Config,
    RaftConfig,
    TlsPaths,
)
from dnslb.config.findings import (
    PROBLEMS_MAX,
    ConfigProblems,
    Findings,
    KeyPath,
    Problem,
    found,
    key_text,
)
from dnslb.config.given import Values
from dnslb.config.go_program import Conversion, convert
from dnslb.config.http_options import HEADERS
from dnslb.config.keys import (
    ENDPOINT_KEYS,
    GUARD_KEYS,
    KEYS,
    LB_KEYS,
    CheckKeys,
    HttpCheckKeys,
    RequestKeys,
)
from dnslb.config.kinds import Address, Flag
from dnslb.config.layers import gather
from dnslb.config.load import (
    IN_A_POD,
    default_control_socket,
    default_state_dir,
    load_config,
    socket_directories,
)
from dnslb.config.loadbalancers import ENDPOINTS_MAX, Reading
from dnslb.config.notify import NotifyConfig, with_login
from dnslb.config.parts import parts_of
from dnslb.config.reference import flag_tables, help_lines, loadbalancer_table, sections
from dnslb.config.tables import OctodnsTable, revealed
from dnslb.config.target_file import ListedTarget, parse_targets, read_targets
from dnslb.config.toml import Document, FromFile, locate
from dnslb.config.values import (
    SECRET_BYTES_MAX,
    Secret,
    format_duration,
    parse_duration,
    parse_share,
    read_secret,
)
from dnslb.config.yaml_nodes import FILE_BYTES_MAX, parse_yaml
