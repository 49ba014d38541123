"""Eight Delta writers append through two gateways, while one gateway and then the leader are killed.

Each append is one row with its own number. Afterwards every acknowledged row must be in the table exactly once, no
other row twice, and each version must have added exactly one row.
"""

import collections
import concurrent.futures
import itertools
import json
import os
import shutil
import socket
import subprocess
import threading
import time

import pyarrow as pa
from deltalake import CommitProperties, DeltaTable, write_deltalake

DFS, CLUSTER, URI = os.environ["DFS"], os.environ["CLUSTER"], "s3://kills/table"
WRITERS, COMMITS_PER_PHASE = 8, 16


def dfs(*args):
    return subprocess.run([DFS, *args], stdout=subprocess.PIPE, check=True, text=True).stdout


def wait_for(what, ready):
    deadline = time.monotonic() + 300
    while not ready():
        assert time.monotonic() < deadline, "timed out waiting for " + what
        time.sleep(0.05)


def listens(port):
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


def start_second_gateway(masters):
    """Starts a gateway with the login and the certificate of the first, and returns it with its endpoint."""
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        port = s.getsockname()[1]
    process = subprocess.Popen([
        DFS, "gateway", "--config", os.devnull, "--masters", ",".join(masters), "--listen", "127.0.0.1:0",
        "--s3-listen", f"127.0.0.1:{port}", "--tls-dir", shutil.copytree(CLUSTER + "/gateway1", "gateway2"),
    ])
    wait_for("the second gateway", lambda: process.poll() is not None or listens(port))
    return process, f"https://127.0.0.1:{port}"


numbers, acknowledged, unknown, done = itertools.count(1), [], [], threading.Event()


def append(number, endpoint):
    write_deltalake(
        URI, pa.table({"number": [number]}), mode="append", storage_options={"AWS_ENDPOINT_URL": endpoint},
        commit_properties=CommitProperties(max_commit_retries=100),
    )


def write(endpoints):
    while not done.is_set():
        number = next(numbers)
        try:
            append(number, endpoints[0])
            acknowledged.append(number)
        except Exception as e:  # The commit may or may not have happened.
            print(f"row {number} through {endpoints[0]}: {e}", flush=True)
            unknown.append(number)
            endpoints.reverse()


def progress():
    goal = len(acknowledged) + COMMITS_PER_PHASE
    wait_for("commits", lambda: len(acknowledged) >= goal)


def leader(nodes):
    address = next(line.split()[1] for line in dfs("admin", "masters").splitlines() if " leads" in line)
    return next(n["name"] for n in nodes if n["address"] == address)


cluster = json.loads(dfs("local", "status", "--dir", CLUSTER, "--json"))
dfs("mkdir", "/s3/kills")
gateway, second = start_second_gateway(cluster["masters"])
both = [os.environ["AWS_ENDPOINT_URL"], second]
try:
    append(0, second)
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write, both[:: 1 if i % 2 else -1]) for i in range(WRITERS)]
        try:
            progress()
            dfs("local", "kill", "gateway1", "--dir", CLUSTER)
            progress()
            dfs("local", "start", "gateway1", "--dir", CLUSTER)
            progress()
            dfs("local", "kill", leader(cluster["nodes"]), "--dir", CLUSTER)
            progress()
        finally:
            done.set()
    for writer in writers:
        writer.result()
finally:
    gateway.terminate()
    gateway.wait()
    dfs("local", "up", "--dir", CLUSTER)

table = DeltaTable(URI)
# With the default engine, one of pyarrow's threads can hang Python while it exits.
found = collections.Counter(table.to_pyarrow_table(engine="datafusion")["number"].to_pylist())
print(f"{len(acknowledged)} appends were acknowledged, {len(unknown)} failed, and the table has version {table.version()}")
assert not [n for n in acknowledged if n not in found], "a commit is lost"
assert max(found.values()) == 1, f"a commit is duplicated: {found.most_common(3)}"
assert len(found) == table.version() + 1 and set(found) <= {0, *acknowledged, *unknown}
