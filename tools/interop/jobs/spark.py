"""The steps with Spark, which has an executor on each node. They share one application."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from cluster import drop_cache, mount_metrics
from hosts import LOGS, MIB, USER, ask, report, wait_for
from manual import Page

# What the test adds to the manual's settings.
SETTINGS = """
# A retry must not hide an error of the file system.
spark.task.maxFailures 1
# The test searches the logs for the secret. Every event counts as slow.
spark.scheduler.listenerbus.logSlowEvent.threshold 0
spark.eventLog.compress false
# All executors share a few cores.
spark.locality.wait 60s
spark.network.timeout 600s
spark.executor.heartbeatInterval 60s
spark.scheduler.minRegisteredResourcesRatio 1
spark.scheduler.maxRegisteredResourcesWaitingTime 600s
spark.sql.shuffle.partitions 1
spark.databricks.delta.snapshotPartitions 1
spark.ui.enabled false
"""

TABLES = {"parquet": "in_parquet", "orc": "in_orc", "delta": "in_delta", "iceberg": "iceberg.db.t"}
ROWS = 1_000_000
SUMS = "count(*), sum(id), bit_xor(xxhash64(id, c0, c1, c2, c3))"
COLUMNS_MIB = 3 * 400_000 * 8 / MIB
THREE_COLUMNS = "bit_xor(xxhash64(c2, c9, c16))"


def random_rows(count, columns, tasks, key="id, "):
    """Returns a query whose rows cannot be compressed, and are the same each time."""
    values = ", ".join(f"xxhash64(id, {i}) c{i}" for i in range(columns))
    return f"SELECT {key}{values} FROM range(0, {count}, 1, {tasks})"


@cache
def guide(cluster):
    page = Page("docs/guide/hadoop.md", cluster)
    page.follow(until="Spark's history server")
    return page


class Application:
    def __init__(self, cluster):
        self.page = guide(cluster)
        self.page.follow_sections("A gateway on each worker", "S3A", "WebHDFS")
        driver, daemon = cluster.driver, "$SPARK_HOME/bin/spark-class org.apache.spark.deploy"
        driver.add("~/spark.conf", SETTINGS, USER)
        url = f"spark://{driver.address}:7077"
        driver.start("spark-master", f"{daemon}.master.Master --host {driver.address}", USER)
        driver.wait_until(f"listens 7077 {driver.address}")
        for node in cluster.nodes:
            node.start("spark-worker", f"{daemon}.worker.Worker -c 1 -m 1g -d /var/log/jobs/{node.name}-executors {url}", USER)
        options = f"--master {url} --total-executor-cores {len(cluster.nodes)} --properties-file spark.conf"
        self.process = driver.start("driver", f"$SPARK_HOME/bin/spark-submit {options} --class Sql /usr/lib/jobs/programs.jar", USER, piped=True)
        self.sql("SELECT 1")

    def sql(self, statement):
        return ask(self.process, statement)

    def expect(self, query, rows):
        got = self.sql(query)
        assert got == rows, f"{query} gives {got} instead of {rows}"


application = cache(Application)


def drop_caches(cluster, directory):
    for path in cluster.gw.run(f"cd /mnt/dfs; find .{directory} -type f").splitlines():
        for node in cluster.nodes:
            drop_cache(node, path[1:])


def with_faults(cluster, metric, work, *args):
    """Does some work. Once a mount has moved 1 MiB for it, its chunkserver dies, it restarts, and the leader dies."""
    driver = application(cluster).process
    before = {node: mount_metrics(node)[metric] for node in cluster.nodes}
    running = ThreadPoolExecutor().submit(work, *args)

    def check_running():
        assert not running.done(), f"the work has ended before the faults: {running.result()}"

    def busy_node():
        check_running()
        return next((node for node in cluster.nodes if mount_metrics(node)[metric] > before[node] + MIB), None)

    node = wait_for("a busy mount", busy_node)
    driver.send_signal(signal.SIGSTOP)  # The running tasks continue, but the job cannot end.
    cluster.kill(node, "chunkserver")
    node.wait_until("dfs mount --restart /mnt/dfs")  # It refuses while there is no leader.
    cluster.kill(wait_for("a leader", cluster.leader), "master")
    check_running()
    driver.send_signal(signal.SIGCONT)
    running.result()
    cluster.heal()


def events(cluster):
    """Returns the text of the running application's event log, as another host sees it."""
    return "".join(file.read_text() for file in cluster.gw.path("/mnt/dfs/spark-logs").glob("*/events_*"))


def check_secret(cluster):
    log = events(cluster) + (LOGS / f"{cluster.driver.name}-driver.log").read_text()
    assert "oauth2.credential" in log, "the event log lacks the settings"
    assert application(cluster).page.values["SECRET"] not in log, "Spark has logged the key's secret"


def tables(cluster):
    spark, rows = application(cluster), random_rows(ROWS, columns=4, tasks=10)
    sums = spark.sql(f"SELECT {SUMS} FROM ({rows})")
    for kind, table in TABLES.items():
        with cluster.budget(kind, calls=4000, read_mib=110, written_mib=55):
            with_faults(cluster, "dfs_fuse_written_bytes_total", spark.sql, f"CREATE TABLE {table} USING {kind} AS {rows}")
            drop_caches(cluster, "/warehouse")
            with_faults(cluster, "dfs_fuse_read_bytes_total", spark.expect, f"SELECT {SUMS} FROM {table}", sums)
            spark.sql(f"INSERT OVERWRITE {table} VALUES (7, 0, 0, 0, 0)")
            spark.expect(f"SELECT id FROM {table}", "[[7]]")

    # The event log has stayed open through all the faults, and must not lack a task.
    spark.sql("SELECT 'last statement'")
    wait_for("the event log", lambda: "last statement" in events(cluster))
    log = [json.loads(line) for line in events(cluster).split("\n")[:-1]]
    tasks = [event["Task Info"] for event in log if event["Event"] == "SparkListenerTaskEnd"]
    assert sorted(task["Task ID"] for task in tasks) == list(range(len(tasks))), "the event log lacks tasks"
    assert len({task["Host"] for task in tasks}) == len(cluster.nodes), "some executors had no task"
    check_secret(cluster)


@cache
def wide_file(cluster):
    """Writes 20 columns to one Parquet file of 61 MiB, and returns the checksum of three of them."""
    spark, rows = application(cluster), random_rows(400_000, columns=20, tasks=1, key="")
    spark.sql(f"CREATE TABLE wide USING parquet AS {rows}")
    return spark.sql(f"SELECT {THREE_COLUMNS} FROM ({rows})")


def columns(cluster):
    spark, checksum = application(cluster), wide_file(cluster)
    cluster.restart_chunkservers("--local-reads off")  # They would learn of local reads only later.
    for route, requests, factor in ("dfs://main/", 0, 3), ("s3a://", 50, 3), ("swebhdfs://localhost:7443/", 50, 8):
        drop_caches(cluster, "/warehouse/wide")
        with cluster.budget(route, calls=1000, requests=requests, read_mib=factor * COLUMNS_MIB, written_mib=1) as used:
            spark.expect(f"SELECT {THREE_COLUMNS} FROM parquet.`{route}warehouse/wide`", checksum)
        report("columns-" + route.partition(":")[0], used["read_mib"] / COLUMNS_MIB)
        print(f"  {route} reads {used['read_mib'] / COLUMNS_MIB:.1f} times the columns")
        assert used["read_mib"] >= COLUMNS_MIB, "some reads were cached, or were not counted"
    cluster.restart_chunkservers()


def gateways(cluster):
    spark, rows = application(cluster), random_rows(ROWS // 4, columns=4, tasks=1)
    sums = spark.sql(f"SELECT {SUMS} FROM ({rows})")
    for name, route in ("s3a", "s3a://"), ("webhdfs", "swebhdfs://localhost:7443/"):
        with cluster.budget(route, calls=1500, requests=90, read_mib=45, written_mib=30):
            spark.sql(f"INSERT OVERWRITE DIRECTORY '{route}warehouse/{name}' USING parquet {rows}")
            spark.expect(f"SELECT {SUMS} FROM parquet.`dfs://main/warehouse/{name}`", sums)
    check_secret(cluster)


def locality(cluster):
    spark, files = application(cluster), 10
    wide_file(cluster)
    cluster.gw.run(f"cd /mnt/dfs/warehouse; mkdir -p copies; for i in $(seq {files}); do cp wide/*.parquet copies/$i; done", USER)
    size = files * cluster.gw.path("/mnt/dfs/warehouse/copies/1").stat().st_size
    maxima = ", ".join(f"max(c{i})" for i in range(20))
    rows = spark.sql(f"SELECT {maxima} FROM wide")

    # Everything that a node receives counts as input from another host, even Spark's own messages.
    before = sum(node.received_bytes() for node in cluster.nodes)
    with cluster.budget("a scan", calls=600, read_mib=1.3 * size / MIB, written_mib=1) as used:
        spark.expect(f"SELECT {maxima} FROM parquet.`dfs://main/warehouse/copies`", rows)
    share = 1 - (sum(node.received_bytes() for node in cluster.nodes) - before) / size
    report("local", share)
    print(f"  executors read {share:.1%} of {size // MIB} MiB from their own host")
    assert used["read_mib"] >= 0.75 * size / MIB, "the scan has not read the files"
    assert share >= 0.9
