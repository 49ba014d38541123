"""The step with YARN and Spark's history server."""

import json
from contextlib import closing
from http.client import HTTPConnection

from hdfs import properties
from hosts import USER, wait_for
from spark import guide

# A YARN as it is before the manual's steps. None of this concerns dfs.
FILES = {
    "yarn-site.xml": properties({
        "yarn.resourcemanager.hostname": "node1",
        "yarn.resourcemanager.am.max-attempts": 1,
        "yarn.scheduler.capacity.root.queues": "default",
        "yarn.scheduler.capacity.root.default.capacity": 100,
        "yarn.nodemanager.resource.memory-mb": 4096,
        "yarn.nodemanager.vmem-check-enabled": "false",
        "yarn.nodemanager.disk-health-checker.enable": "false",
        "yarn.nodemanager.disk-health-checker.max-disk-utilization-per-disk-percentage": 100,  # checked at the start anyway
        "yarn.nodemanager.env-whitelist": "JAVA_HOME,JAVA_TOOL_OPTIONS,HADOOP_CONF_DIR,PATH",
    }),
    "yarn-log4j.properties": """
log4j.rootLogger=INFO,out
log4j.appender.out=org.apache.log4j.ConsoleAppender
log4j.appender.out.layout=org.apache.log4j.SimpleLayout
""",
}


def get(host, port, path):
    with closing(HTTPConnection(host.address, port, timeout=60)) as connection:
        connection.request("GET", path)
        return json.load(connection.getresponse())


def yarn(cluster):
    page, manager, driver = guide(cluster), cluster.admin, cluster.driver
    driver.run("umask 007; mkdir /mnt/dfs/spark-logs/.earlier; echo >/mnt/dfs/spark-logs/.earlier/log", USER)
    for node in cluster.nodes:
        for name, text in FILES.items():
            node.add(f"/etc/hadoop/conf/{name}", text)
        node.add("/etc/hadoop/conf/yarn-site.xml", properties({"yarn.nodemanager.log-dirs": f"/var/log/jobs/{node.name}-containers"}))
    page.follow_sections("Spark's history server", "YARN")
    driver.run("cat /mnt/dfs/spark-logs/.earlier/log", "spark")

    manager.run("yarn resourcemanager &>/var/log/jobs/resourcemanager.log & until listens 8032 node1; do kill -0 $!; sleep 0.5; done", "yarn")
    for node in cluster.nodes[2:4]:
        node.run("serve 8042 nodemanager yarn nodemanager", "yarn")
    page.follow_sections("A first job on YARN")

    def job():
        return get(manager, 8088, "/ws/v1/cluster/apps")["apps"]["app"][0]

    wait_for("the aggregation of the logs", lambda: job()["logAggregationStatus"] not in ("NOT_START", "RUNNING"))
    done = job()
    assert done["finalStatus"] == done["logAggregationStatus"] == "SUCCEEDED", done
    assert "rows: 1000" in driver.run(f"yarn logs -applicationId {done['id']}", "yarn")
    wait_for("the history server", lambda: done["id"] in [app["id"] for app in get(driver, 18080, "/api/v1/applications?status=completed")])
    driver.run(f"cd /mnt/dfs/spark-logs; test -d *{done['id']}*; test ! -r *{done['id']}*", "bob")
