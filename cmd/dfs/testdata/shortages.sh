# The arguments are the dfs binary, an empty directory, a case, and a number of files. It runs in namespaces of its own.
set -euo pipefail
dfs=$1 files=$4
cd "$2"
export HOME=$PWD XDG_CONFIG_HOME=$PWD/config DFS_RUN_DIR=$PWD/run
ip link set lo up
mkdir in
head -c $((files * 8192)) /dev/urandom | split -b 8192 -a 4 - in/

fail() { echo "$*" && exit 1; }
eventually() { for _ in $(seq 600); do "$@" && return || sleep 0.5; done; fail "this has never held: $*"; }
health_has() { [[ $("$dfs" admin health --json) == *"$1"* ]]; }
health_lacks() { ! health_has "$1"; }

descriptors() {
  ulimit -n 1024
  "$dfs" local up --dir cluster
  "$dfs" put in /in
  "$dfs" get /in out
  diff -r in out
  # A server that has none left closes its idle logs, and health names one for which that is not enough.
  pid=$("$dfs" local status --dir cluster | awk '$1 == "chunkserver1" {print $4}')
  prlimit --pid "$pid" --nofile=10:
  eventually health_has open-files
  prlimit --pid "$pid" --nofile=100:
  eventually health_lacks open-files
}

inodes() {
  "$dfs" local up --dir cluster
  "$dfs" local down --dir cluster
  for disk in cluster/chunkserver?; do
    mv "$disk" old
    mkdir "$disk"
    mount -t tmpfs -o size=64g,nr_inodes=1000 disk "$disk"
    cp -a old/. "$disk"
    rm -r old
  done
  "$dfs" local up --dir cluster
  "$dfs" put in /in 2>errors && fail 'the inodes have sufficed'
  grep -im1 'no space' errors
  eventually health_has 'df -i'
  "$dfs" rm -r -skipTrash /in
  SECONDS=0
  eventually "$dfs" put -f in/aa[a-d]? /
  echo "The cluster has accepted files again after $SECONDS s."
}

"$3"
! find cluster -name FAILED | grep . && ! grep -r --include '*.log' -m1 'disk failed' cluster
