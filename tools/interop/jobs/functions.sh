# These functions stand in for the programs that the manual uses and the hosts lack.

listens() { (: <>"/dev/tcp/${2:-127.0.0.1}/$1") 2>/dev/null; }

# serve PORT LOG COMMAND...: starts a server, and waits until it listens.
serve() {
  "${@:3}" </dev/null &>>"/var/log/jobs/$HOSTNAME-$2.log" &
  until listens "$1"; do
    kill -0 $! || return
    sleep 0.2
  done
}

sudo() {
  [ "$1 $3" = "-u -H" ] || return
  HOME=$(getent passwd "$2" | cut -d: -f6) setpriv --reuid "$2" --regid "$2" --init-groups "${@:4}"
}

systemctl() {
  [ "$*" = "enable --now dfs-gateway" ] || return
  serve 7443 gateway sudo -u dfs-gateway -H dfs gateway --http-listen :7470
}

# All of a user's commands run in one JVM, which Hadoop.java describes.
hadoop() (
  port=$((10000 + UID))
  . "$HADOOP_CONF_DIR/hadoop-env.sh"
  listens $port || serve $port "hadoop-$USER" \
    java -cp "$HADOOP_CONF_DIR:/usr/lib/jobs/programs.jar:/usr/lib/jobs/hadoop/*:$HADOOP_CLASSPATH" Hadoop $port
  exec 3<>/dev/tcp/127.0.0.1/$port
  { printf '%s\0' "$@" && echo; } >&3
  read -r status <&3
  cat <&3
  exit "${status:-1}"
)

hdfs() { hadoop "$@"; }

yarn() (
  declare -A classes=([resourcemanager]=server.resourcemanager.ResourceManager
    [nodemanager]=server.nodemanager.NodeManager [logs]=client.cli.LogsCLI)
  . "$HADOOP_CONF_DIR/hadoop-env.sh"
  exec java --add-opens java.base/java.lang=ALL-UNNAMED -Dlog4j.configuration=yarn-log4j.properties \
    -cp "$HADOOP_CONF_DIR:/usr/lib/jobs/yarn/*:$HADOOP_CLASSPATH" "org.apache.hadoop.yarn.${classes[$1]}" "${@:2}"
)
