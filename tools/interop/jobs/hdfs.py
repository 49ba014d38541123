"""A real HDFS with three replicas and encrypted transfers, on the hosts of the cluster."""

from functools import cache

SETTINGS = {
    "core": {"io.file.buffer.size": 128 << 10, "hadoop.tmp.dir": "/var/lib/hdfs"},
    "hdfs": {
        "dfs.namenode.rpc-address": "namenode:8020",
        "dfs.block.access.token.enable": "true",
        "dfs.encrypt.data.transfer": "true",
        "dfs.encrypt.data.transfer.cipher.suites": "AES/CTR/NoPadding",  # The default is the far slower 3DES.
        "dfs.datanode.synconclose": "true",  # Otherwise hsync covers only the last block.
        "dfs.datanode.scan.period.hours": -1,
    },
}


def properties(settings):
    return "".join(f"<property><name>{name}</name><value>{value}</value></property>\n" for name, value in settings.items())


def java(main):
    """Returns the command for a JVM with the full JIT compiler and HDFS's settings."""
    path = "/etc/hadoop/hdfs:/usr/lib/jobs/programs.jar:/usr/lib/jobs/hadoop/*:/usr/share/java/dfs-hadoop.jar"
    return f"env -u JAVA_TOOL_OPTIONS java -XX:+UseSerialGC -Xmx1g --add-opens java.base/java.lang=ALL-UNNAMED -cp '{path}' {main}"


@cache
def start(cluster):
    """Starts HDFS once, makes it the default file system of gw, and returns its processes."""
    for host in cluster.hosts.values():
        host.path("/etc/hadoop/hdfs").mkdir(exist_ok=True)
        for file, settings in SETTINGS.items():
            host.path(f"/etc/hadoop/hdfs/{file}-site.xml").write_text(f"<configuration>{properties(settings)}</configuration>")
    cluster.gw.add("/etc/hadoop/conf/core-site.xml", properties({"fs.defaultFS": "hdfs://namenode"}))
    cluster.gw.add("/etc/hadoop/conf/hdfs-site.xml", properties(SETTINGS["hdfs"]))
    cluster.gw.add("/etc/hadoop/conf/hadoop-env.sh", "HADOOP_CLASSPATH=/usr/share/java/dfs-hadoop.jar\n")

    namenode = java("org.apache.hadoop.hdfs.server.namenode.NameNode")
    cluster.admin.run(f"{namenode} -format -force")
    processes = [cluster.admin.start("namenode", namenode)]
    cluster.gw.wait_until("listens 8020 namenode")
    processes += [node.start("datanode", java("org.apache.hadoop.hdfs.server.datanode.DataNode")) for node in cluster.nodes[:3]]
    for node in cluster.nodes[:3]:
        node.wait_until("listens 9867")
    cluster.gw.wait_until("[[ $(hdfs dfsadmin -report) = *'Live datanodes (3)'* ]]")
    return processes
