"""Compares the CPU time that dfs and HDFS need to write and scan a file through Hadoop's FileSystem."""

import os
from collections import Counter
from contextlib import suppress
from pathlib import Path
from statistics import median

import hdfs
from cluster import drop_cache
from hosts import MIB, ask, report

SIZE_MIB, ROUNDS = 1024, 11


def seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def mounts():
    """Yields the workers of all mounts. Their guards are idle."""
    for name in Path("/proc").glob("[0-9]*/comm"):
        with suppress(FileNotFoundError):
            if name.read_text() == "dfs-worker\n":
                yield name.parent.name


def cpu(cluster):
    # The client's host has no replicas, because HDFS's short-circuit reads need a native library.
    gw, dfs = cluster.gw, cluster.url
    systems = {
        dfs: {"servers": [process.pid for process in cluster.servers.values()], "mounts": list(mounts())},
        "hdfs://namenode": {"servers": [process.pid for process in hdfs.start(cluster)]},
    }
    assert len(systems[dfs]["mounts"]) == len(cluster.hosts)
    clients = {fs: gw.start("stream", hdfs.java("Stream"), piped=True) for fs in systems}

    def spent(fs):
        return Counter({part: sum(map(seconds, pids)) for part, pids in systems[fs].items()}, client=seconds(clients[fs].pid))

    def measure(fs, verb):
        before = spent(fs)
        ask(clients[fs], f"{verb} {fs}/stream {SIZE_MIB * MIB}")
        return spent(fs) - before

    def one_round():
        with cluster.budget("a round", calls=2000, read_mib=1.1 * SIZE_MIB, written_mib=1.1 * SIZE_MIB) as used:
            times = {("write", fs): measure(fs, "write") for fs in systems}
            drop_cache(gw, "/stream")
            times |= {("scan", fs): measure(fs, "scan") for fs in systems}
        assert used["read_mib"] >= SIZE_MIB, "the mount has cached the file"
        for fs in systems:
            measure(fs, "delete")
        return times

    one_round()  # The JVMs compile their code.
    rounds = [one_round() for _ in range(ROUNDS)]
    sums = Counter()
    for verb, fs in rounds[0]:
        times = [one[verb, fs] for one in rounds]
        totals = [one.total() for one in times]
        sums[fs] += median(totals)
        for total in totals:
            report(f"{verb}-{fs.partition(':')[0]}", total)
        parts = ", ".join(f"{part} {median(one[part] for one in times):.1f}" for part in times[0])
        print(f"  {verb} {fs}: {median(totals):.1f} CPU seconds, from {min(totals):.1f} to {max(totals):.1f} ({parts})")
    print(f"  dfs needs {sums[dfs] / sums['hdfs://namenode']:.2f} times the CPU time of HDFS")
    for client in clients.values():
        client.communicate()
