"""Machines in namespaces, on which the test may change system files without changing the real ones."""

import os
import select
import shlex
import shutil
import subprocess
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
KEPT = ROOT / "out/interop/jobs"
DISKS, LOGS = KEPT / "disks", KEPT / "logs"
JAVA_HOME = Path(shutil.which("java")).resolve().parents[1]
NAMES = ["node1", "node2", "node3", "node4", "node5", "gw"]
ADDRESSES = {name: f"10.0.0.{i}" for i, name in enumerate(NAMES, 1)}
USER = "ann"  # runs the jobs
MIB = 1 << 20
TIMEOUT_SECONDS = 1200

ENVIRONMENT = {
    "PATH": f"/usr/lib/jobs/bin:{JAVA_HOME}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LC_ALL": "C.UTF-8",
    "JAVA_HOME": str(JAVA_HOME),
    # Iceberg's reader needs the last option.
    "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:ReservedCodeCacheSize=128m --sun-misc-unsafe-memory-access=allow",
    "HADOOP_CONF_DIR": "/etc/hadoop/conf",
    "SPARK_HOME": "/usr/lib/jobs/spark",
    "SPARK_DIST_CLASSPATH": "/usr/lib/jobs/tables/*:/usr/lib/jobs/s3a/*",
}


def wait_for(what, condition):
    """Polls until the condition returns a true value, and returns that."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out while waiting for {what}"
        time.sleep(0.2)
    return value


def create_hosts():
    """Returns the hosts by name. They are on one bridge, where this process has an address too."""
    assert os.getpid() == 1, "start the test with the script run, which creates its namespaces"
    for directory in DISKS, LOGS:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
    for command in "link add br0 type bridge", "addr add 10.0.0.254/24 dev br0", "link set br0 up":
        subprocess.run(["ip", *command.split()], check=True)
    return {name: Host(name) for name in NAMES}


class Host:
    def __init__(self, name):
        self.name, self.address = name, ADDRESSES[name]
        boot = ["unshare", "--mount", "--net", "--uts", HERE / "boot", name, self.address, DISKS / name]
        init = subprocess.Popen(boot, cwd=ROOT, env=ENVIRONMENT, stdout=subprocess.PIPE)
        assert init.stdout.readline() == b"ready\n", f"{name} did not boot"
        self.pid = init.pid
        names = "".join(f"{address} {other}\n" for other, address in ADDRESSES.items())
        self.path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{names}{ADDRESSES['node1']} namenode\n")

    def path(self, path):
        """Returns the path by which this process reaches a file of the host."""
        return Path(f"/proc/{self.pid}/root{path}")

    def _popen(self, script, user, **options):
        enter = f"nsenter -t {self.pid} -m -n -u setpriv --reuid {user} --regid {user} --init-groups"
        return subprocess.Popen(
            [*enter.split(), "bash", "--norc", "-eo", "pipefail", "-c", f"cd; . /usr/lib/jobs/functions.sh; {script}"],
            env={**ENVIRONMENT, "HOME": f"/home/{user}", "USER": user}, text=True, **options)

    def run(self, script, user="root"):
        """Runs a script, which must succeed, and returns its output."""
        process = self._popen(script, user, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        out, errors = process.communicate(timeout=TIMEOUT_SECONDS)
        with open(LOGS / "commands.log", "a") as log:
            log.write(f"{user}@{self.name}: {script}\n{out}{errors}")
        assert process.returncode == 0, f"{self.name}: {script}\n{out}{errors}"
        return out

    def wait_until(self, command):
        """Repeats a command until it succeeds."""
        self.run(f"until {command}; do sleep 0.5; done")

    def start(self, name, command, user="root", piped=False):
        """Starts a program with a log of that name. If it is piped, ask() talks to it."""
        with open(LOGS / f"{self.name}-{name}.log", "a") as log:
            # Linux shares the CPU among sessions, so a JVM's many threads cannot starve a master.
            return self._popen(f"exec {command}", user, start_new_session=True,
                               stdin=subprocess.PIPE, stdout=subprocess.PIPE if piped else log, stderr=log)

    def add(self, path, text, user="root"):
        """Adds settings to a configuration file."""
        if path.endswith(".xml"):
            file, end = self.path(path), "</configuration>"
            file.write_text(file.read_text().replace(end, text + end))
        else:
            self.run(f"printf %s {shlex.quote(text)} >>{path}", user)

    def received_bytes(self):
        """Returns how much the host has received from other hosts."""
        return int(Path(f"/proc/{self.pid}/net/dev").read_text().split("eth0:")[1].split()[0])


def ask(program, request):
    """Sends a line to a piped program, and returns the line with which it answers."""
    print(request, file=program.stdin, flush=True)
    assert select.select([program.stdout], [], [], TIMEOUT_SECONDS)[0], f"{request}: no answer"
    status, _, answer = program.stdout.readline().strip().partition(" ")
    assert status == "ok", f"{request}: {status or 'the program has ended'} {answer}"
    return answer


def report(name, value):
    """Gives bench/report a figure, in the form in which Go's tests print an attribute."""
    print(f"=== ATTR  jobs {name} {value}")
