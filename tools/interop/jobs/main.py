"""Runs the selected steps on one cluster, and stops at the first failure. The script run starts it."""

import os
import sys
import traceback

from cluster import Cluster
from cpu import cpu
from hosts import LOGS
from modes import distcp
from move import move
from spark import columns, gateways, locality, tables
from yarn import yarn

# The order matters: move revokes the key that distcp uses, and the repairs after the faults of
# tables would disturb a measurement. yarn changes the default file system.
STEPS = {step.__name__: step for step in (distcp, move, cpu, columns, gateways, locality, tables, yarn)}

selected = sys.argv[1:] or STEPS
for name in selected:
    if name not in STEPS:
        sys.exit(f"{name} is none of the steps: {', '.join(STEPS)}")

name = "starting the cluster"
try:
    cluster = Cluster()
    for name, step in STEPS.items():
        if name in selected:
            step(cluster)
            print(f"ok      {name}")
except BaseException:
    traceback.print_exc()
    print(f"FAILED  {name} (see {LOGS})")
    os._exit(1)  # A thread may still wait for Spark.
