# Functions for boot, for test.sh, and for a person who has entered the cluster.

# start runs a command in the background, with the log $1.
start() { setsid -f "${@:2}" </dev/null >>"$CLUSTER/logs/$1" 2>&1; }

# on runs a command on the dfs machine $1.
on() { nsenter --net="/run/netns/$1" "${@:2}"; }

# start_server starts the master or the chunkserver ($2) of the dfs machine $1.
start_server() { start "$1-$2" env DFS_CHUNKSERVER_MACHINE="$1" nsenter --net="/run/netns/$1" dfs "$2" --config "$CLUSTER/data/$1/etc/$2.toml"; }

start_kubelet() { start kubelet kubelet --config /run/kube/kubelet.yaml --kubeconfig "$HOME/.kube/config" --node-ip 10.0.0.10; }

# load_image imports the directory $2 as the image $1 with the settings $3, in JSON, and removes the directory.
load_image() {
  local dir=$TMPDIR/image
  mkdir "$dir"
  tar -C "$2" -cf "$dir/layer.tar" .
  cat >"$dir/config.json" <<EOF
{"architecture": "$(uname -m | sed "s/x86_64/amd64/; s/aarch64/arm64/")", "os": "linux", "config": {"Env": ["PATH=/bin"], $3},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <"$dir/layer.tar" | cut -d' ' -f1)"]}}
EOF
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$1\"], \"Layers\": [\"layer.tar\"]}]" >"$dir/manifest.json"
  tar -C "$dir" -c config.json layer.tar manifest.json | ctr images import -
  rm -r "$dir" "$2"
}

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
