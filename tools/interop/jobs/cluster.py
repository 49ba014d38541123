"""The recommended cluster of dfs, its faults, and what a piece of work costs it."""

import os
import re
from collections import Counter
from contextlib import closing, contextmanager
from http.client import HTTPConnection

from hosts import MIB, create_hosts, wait_for

METRICS_PORTS = {"gateway": 7470, "master": 7480, "chunkserver": 7490}

# What a budget can limit: a metric, summed over all servers, and its unit.
COSTS = {
    "calls": ("dfs_master_client_calls_total", 1),
    "requests": ("dfs_gateway_request_duration_seconds_count", 1),
    "read_mib": ("dfs_chunkserver_read_bytes_total", MIB),
    "written_mib": ("dfs_chunkserver_primary_written_bytes_total", MIB),
}


def parse_metrics(text):
    """Returns the sum of each metric's series."""
    sums = Counter()
    for name, value in re.findall(r"^(dfs_\w+)(?:\{.*\})? (\S+)$", text, re.M):
        sums[name] += float(value)
    return sums


def server_metrics(host, role):
    """Returns the metrics of a server, or none if it does not run."""
    with closing(HTTPConnection(host.address, METRICS_PORTS[role], timeout=60)) as connection:
        try:
            connection.request("GET", "/metrics")
        except ConnectionRefusedError:
            return Counter()
        return parse_metrics(connection.getresponse().read().decode())


def mount_metrics(host):
    return parse_metrics(host.path("/mnt/dfs/.dfs/stats").read_text())


def drop_cache(host, path):
    """Evicts a file from the page cache of a host's mount."""
    with open(host.path(f"/mnt/dfs{path}")) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Cluster:
    """Five nodes with chunkservers, of which three have masters, and the client gw. All have mounts."""

    def __init__(self):
        self.hosts = create_hosts()
        *self.nodes, self.gw = self.hosts.values()
        self.admin, self.driver = self.nodes[0], self.nodes[-1]
        self.servers = {}  # processes by host and role
        self.retired = Counter()  # the last metrics of killed servers

        joins = self.admin.run(f"dfs init --advertise {self.admin.address}")
        for node in self.nodes:
            roles = ["master", "chunkserver"] if node in self.nodes[:3] else ["chunkserver"]
            if node != self.admin:
                node.wait_until(re.search(rf"dfs join \S+ dfs1-{roles[0]}-\S+", joins)[0])
            for role in roles:
                self._start(node, role)
        self.heal()
        for host in self.hosts.values():
            if host != self.admin:
                host.run(re.search("dfs login .*", self.admin.run(f"dfs admin token client {host.name}-mount --root"))[0])
            host.run(f"dfs mount -d -o log_file=/var/log/jobs/{host.name}-mount.log /mnt/dfs")

    @property
    def url(self):
        """Names the cluster for the Hadoop adapter."""
        return "dfs://" + re.search(r'^cluster = "(\w+)"', self.gw.path("/mnt/dfs/.dfs/config").read_text(), re.M)[1]

    def _start(self, host, role, options=""):
        command = f"dfs {role} --config /etc/dfs/{role}.toml --http-listen :{METRICS_PORTS[role]} {options}"
        self.servers[host, role] = host.start(role, command)

    def leader(self):
        """Returns the leader's host, or None."""
        return next((node for node in self.nodes if server_metrics(node, "master")["dfs_master_leader"]), None)

    def kill(self, host, role):
        self.retired += server_metrics(host, role)
        self.servers[host, role].kill()
        self.servers[host, role].wait()

    def restart_chunkservers(self, options=""):
        for node in self.nodes:
            self.kill(node, "chunkserver")
            self._start(node, "chunkserver", options)
        self.heal()

    def heal(self):
        """Starts the killed servers, and waits until the cluster is complete."""
        for server, process in self.servers.items():
            if process.returncode is not None:
                self._start(*server)
        for host, role in self.servers:
            wait_for(f"the {role} of {host.name}", lambda: server_metrics(host, role)[f"dfs_{role}_serving"])
        self.admin.wait_until("[ $(dfs admin masters | grep -cE '(leads|follows)$') = 3 ]")
        self.admin.wait_until("[[ $(dfs admin health) = *'chunkservers=5 short=0 missing=0'* ]]")

    def _totals(self):
        return sum((server_metrics(host, role) for host in self.hosts.values() for role in METRICS_PORTS), self.retired)

    @contextmanager
    def budget(self, what, **limits):
        """Fails if the enclosed work exceeds a limit. The keys are those of COSTS, and the default is 0.

        It yields a dictionary, which has the costs after the work.
        """
        before, used = self._totals(), {}
        yield used
        after = self._totals()
        used.update({name: (after[metric] - before[metric]) / unit for name, (metric, unit) in COSTS.items()})
        print(f"  {what}:", ", ".join(f"{name} {n:.0f} of {limits.get(name, 0):.0f}" for name, n in used.items() if n))
        assert used["calls"], "the metrics count nothing"
        exceeded = [name for name, n in used.items() if n > limits.get(name, 0)]
        assert not exceeded, f"{what} exceeds its budget of {exceeded}"
