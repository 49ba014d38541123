# Functions for boot, for test.sh, and for a person who has entered the cluster.

# start runs a command in the background, with the log $1.
start() { setsid -f "${@:2}" </dev/null >>"$CLUSTER/logs/$1" 2>&1; }

# on runs a command on the dfs machine $1.
on() { nsenter --net="/run/netns/$1" "${@:2}"; }

# start_server starts the master or the chunkserver ($2) of the dfs machine $1.
start_server() { start "$1-$2" nsenter --net="/run/netns/$1" dfs "$2" --config "$CLUSTER/data/$1/etc/$2.toml"; }

# retry repeats a command until it succeeds, for up to five minutes. It prints the last output only if it gives up.
retry() {
  local until=$((SECONDS + 300)) output
  until output=$("$@" 2>&1); do
    ((SECONDS < until)) || { printf '%s\ngave up on: %s\n' "$output" "$*" >&2; return 1; }
    sleep 2
  done
}

# add_snapshots gives Kubernetes the CRDs and the controller for VolumeSnapshots.
add_snapshots() {
  kubectl apply -f "$INSTALLED/sidecars/crds"
  retry kubectl wait --for condition=Established crd --all
  start snapshot-controller "$INSTALLED/sidecars/snapshot-controller" --kubeconfig "$HOME/.kube/config"
}
