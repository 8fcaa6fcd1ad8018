"""What tests use of `init`."""

from dnslb.cli.init import kept, questions, survey
from dnslb.cli.init.asking import Standing
from dnslb.cli.init.clauses import knot_zones, nsd_zones
from dnslb.cli.init.composing import compose
from dnslb.cli.init.kept import KeptZone, NotReadable
from dnslb.cli.init.machine import Machine, look_around
from dnslb.cli.init.main import run
from dnslb.cli.init.named_conf import named_zones
from dnslb.cli.init.place import Place, at_service, find_place
from dnslb.cli.init.powerdns import read_powerdns
from dnslb.cli.init.services import SERVICES, service_of
from dnslb.cli.init.survey import Site
from dnslb.cli.init.visits import Visit
