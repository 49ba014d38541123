# The steps of 'make interop ONLY=kubernetes', which run on the node. The arguments name steps; "install" always comes first, and the
# others are independent of each other. $ROUNDS (10) is the number of upgrades and of kills.
set -eEuo pipefail
. "$REPO/tools/kubernetes/functions.sh"
all=(guide lifecycle copied_handles upgrades plugin_kills worker_kills pod_losses stalled_upgrades full_node replaced_secrets
  lost_mount expelled many_volumes cpu old_release uninstall)
rounds=${ROUNDS:-10} chart=$REPO/deploy/helm/dfs mount=/var/lib/dfs-csi/csi.dfs/mounts/dfs
[ $# -gt 0 ] || set -- "${all[@]}"

# The output of the commands goes to a log, and only results to the terminal.
exec 3>&1 >>"$CLUSTER/logs/test" 2>&1
say() { echo "$*" && echo "$*" >&3; }
fail() {
  echo "$*"
  false
}
failed() {
  [ "$BASH_SUBSHELL" = 0 ] || return 0
  tail -n 20 "$CLUSTER/logs/test" >&3
  kubectl describe pods,pvc -A >"$CLUSTER/logs/describe" || true
  cp -rL /var/log/pods "$CLUSTER/logs" || true
  echo "FAILED  $step, at line $1 of test.sh; $CLUSTER/logs has the logs" >&3
}
trap 'failed $LINENO' ERR
same() { [ "$1" = "$2" ] || fail "got \"$1\", want \"$2\""; }
prints() { "${@:2}" | grep -- "$1" >/dev/null; }
await() { kubectl wait --timeout 5m "$@"; }

# claim prints a claim with the name $1 and the size $2. $3 has further fields of its spec.
claim() {
  echo "--- "$'\n'"{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1},
    spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: $2}}, ${3:-storageClassName: dfs}}}"
}

# pod starts the pod $1 as user 1000, with the claim $2 on /data, and waits until it runs the script $3.
pod() {
  kubectl create -f - <<EOF
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {runAsUser: 1000}
  volumes: [{name: data, persistentVolumeClaim: {claimName: $2}}]
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
$(sed 's/^/          /' <<<"${3:-sleep infinity}")
EOF
  await --for condition=Ready "pod/$1"
}

# with_volume is pod with a new claim of the same name.
with_volume() {
  claim "$1" 1Gi | kubectl create -f -
  pod "$1" "$1" "${2:-}"
}

create() { kubectl create -f - <<<"--- "$'\n'"$1"; }

# snapshot creates the VolumeSnapshot $1 with the source $2, and waits until it is ready.
snapshot() {
  create "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: $1},
    spec: {volumeSnapshotClassName: dfs, source: {$2}}}"
  await "volumesnapshot/$1" --for 'jsonpath={.status.readyToUse}=true'
}

inside() { kubectl exec "$1" -- sh -ec "$2"; }
remove() { kubectl delete --timeout 5m pod,pvc "$@" --ignore-not-found; }
restarts() { kubectl get pod "$1" -o 'jsonpath={.status.containerStatuses[0].restartCount}'; }
mount_pid() { dfs mount --status --json $mount | sed -n "s/.*\"$1_pid\": *\([0-9]*\).*/\1/p"; }
cpu_ticks() { awk '{print $14 + $15}' "$1/stat"; }
plugin_pid() { pgrep -f '^/usr/bin/dfs csi node '; }
spare_pid() { pgrep -f '^/usr/bin/dfs csi spare '; }
mount_pod_pid() { pgrep -f '^/usr/bin/dfs csi mount '; }
delete_pods() { kubectl delete pod -n dfs --timeout 5m -l "app.kubernetes.io/component in ($1)" "${@:2}"; }
# paired succeeds if the mount pod serves, and the spare has the connection too.
paired() { same "$(mount_pid guard)" "$(mount_pod_pid)" && prints dfs-mount-state ls -l "/proc/$(spare_pid)/fd"; }
# replaced succeeds if the command that follows $1 prints another process id than that.
replaced() { local now && now=$("${@:2}") && [ -n "$now" ] && [ "$now" != "$1" ]; }
token() { dfs admin token client k8s --root --path /k8s --provisioner | grep -o 'dfs1-client-[a-z0-9]*'; }
three_pods() { same "$(kubectl get pods -n dfs --no-headers | wc -l)" 3; }
mounts() { same "$(findmnt -rn -t fuse.dfs | wc -l)" "$1"; }
no_volumes() { same "$(kubectl get pv -o name)$(dfs ls -C /k8s/volumes /k8s/snapshots)" ""; }

# settled waits until only the driver's current pods are left, and ready.
settled() {
  for workload in deployment/dfs-controller daemonset/dfs-node daemonset/dfs-mount; do
    kubectl rollout status -n dfs --timeout 5m $workload
  done
  retry three_pods
}

upgrade() {
  helm upgrade dfs "$chart" -n dfs --reuse-values "$@"
  settled
  retry paired
}

install_chart() { helm install dfs "$@" -n dfs --create-namespace --set 'masters={10.0.0.1,10.0.0.2,10.0.0.3}'; }

# A pod that runs one of these scripts prints nothing but errors, and "done" with its number of rounds after /data/stop
# has appeared. Both keep a file and their working directory open throughout.
writer='cd /data; exec 3>>log; n=0
until [ -e stop ]; do
  n=$((n + 1))
  echo $n >&3 && echo $n >new && sync new && mv new last && [ "$(cat last)" = $n ] || echo "round $n failed"
  sleep 0.1
done
seq $n | cmp - log; echo done $n; sleep infinity'
reader='cd /data; head -c 1000000 /dev/urandom >file; sum=$(md5sum <file); seq 100000 >lines; exec 3<lines; n=0; sync file lines; touch reading
until [ -e stop ]; do
  n=$((n + 1))
  read -r line <&3 && [ "$line" = $n ] && [ "$(dd if=file iflag=direct bs=64k status=none | md5sum)" = "$sum" ] || echo "round $n failed"
  sleep 0.1
done
echo done $n; sleep infinity'

# finish stops the script of the pod $1, which must have seen no error during $2.
finish() {
  inside "$1" 'touch /data/stop'
  retry prints '^done' kubectl logs "$1"
  same "$(kubectl logs "$1" | grep -v '^done')" ""
  same "$(restarts "$1")" 0
  say "        0 errors in $(kubectl logs "$1" | cut -d' ' -f2) rounds of the $1, during $2"
  remove "$1"
}

# The chart is installed with an expired token and without the CRDs for snapshots. Upgrades then supply both.
step_install() {
  local expired
  dfs mkdir /k8s
  expired=$(dfs admin token client k8s --root --path /k8s --provisioner --for 1s | grep -o 'dfs1-client-[a-z0-9]*')
  sleep 2
  install_chart "$chart" --set "token=$expired"
  claim first 1Gi | kubectl create -f -
  retry prints 'token expired.*helm upgrade' kubectl describe pvc first
  upgrade --set "token=$(token)"
  pod first first
  prints k8s-kube dfs admin members
  remove first
  add_snapshots
  upgrade
  kubectl get volumesnapshotclass dfs
}

step_lifecycle() {
  local sum size='df -k /data | awk "END {print \$(NF-4)}"'
  claim a 16Mi | kubectl create -f -
  pod a a
  same "$(inside a "$size")" 16384
  sum=$(inside a 'head -c 5000000 /dev/urandom >/data/file; md5sum /data/file')
  inside a 'dd if=/dev/zero of=/data/big bs=1M count=20 conv=fsync 2>&1 | grep -i "quota exceeded"'
  kubectl patch pvc a -p '{"spec": {"resources": {"requests": {"storage": "64Mi"}}}}'
  await pvc/a --for 'jsonpath={.status.capacity.storage}=64Mi'
  retry prints '^65536$' inside a "$size"
  inside a 'dd if=/dev/zero of=/data/big bs=1M count=20 conv=fsync; rm /data/big'

  snapshot s 'persistentVolumeClaimName: a'
  inside a 'cmp /data/file /data/.snapshot/*/file; echo later >/data/later'
  claim clone 64Mi 'storageClassName: dfs, dataSource: {kind: PersistentVolumeClaim, name: a}' | kubectl create -f -
  pod clone clone
  same "$(inside clone 'md5sum /data/file; cat /data/later')" "$sum"$'\n'later

  # The snapshot outlives its volume.
  remove a clone
  await --for delete pv --all
  claim restored 64Mi 'storageClassName: dfs, dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s}' | kubectl create -f -
  pod restored restored
  same "$(inside restored 'md5sum /data/*')" "$sum"
  kubectl delete --timeout 5m volumesnapshot s
  remove restored
  retry no_volumes
}

# Copies of a PersistentVolume and of a VolumeSnapshotContent are deleted, and then the originals.
step_copied_handles() {
  local volume handle
  with_volume original
  inside original 'echo kept >/data/file'
  volume=$(kubectl get pvc original -o 'jsonpath={.spec.volumeName}')
  handle=$(kubectl get pv "$volume" -o 'jsonpath={.spec.csi.volumeHandle}')
  create "{apiVersion: v1, kind: PersistentVolume, metadata: {name: copy}, spec: {capacity: {storage: 1Gi}, storageClassName: dfs,
    accessModes: [ReadWriteMany], persistentVolumeReclaimPolicy: Delete, csi: {driver: csi.dfs, volumeHandle: '$handle'}}}"
  claim copy 1Gi 'storageClassName: dfs, volumeName: copy' | kubectl create -f -
  await pvc/copy --for 'jsonpath={.status.phase}=Bound'
  remove copy
  retry prints "$volume has the same volumeHandle" kubectl describe pv copy
  kubectl patch pv copy -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
  kubectl delete --timeout 5m pv copy
  same "$(inside original 'cat /data/file')" kept

  snapshot original 'persistentVolumeClaimName: original'
  handle=$(kubectl get volumesnapshotcontent -o 'jsonpath={..status.snapshotHandle}')
  create "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshotContent, metadata: {name: copy}, spec: {driver: csi.dfs,
    deletionPolicy: Delete, source: {snapshotHandle: '$handle'}, volumeSnapshotRef: {name: copy, namespace: default}}}"
  snapshot copy 'volumeSnapshotContentName: copy'
  kubectl delete --wait=false volumesnapshot copy
  retry prints 'has the same snapshotHandle' kubectl logs -n dfs deployment/dfs-controller
  kubectl patch volumesnapshotcontent copy --type merge -p '{"spec": {"deletionPolicy": "Retain"}}'
  await --for delete volumesnapshotcontent/copy volumesnapshot/copy
  same "$(inside original 'cat /data/.snapshot/*/file')" kept

  kubectl delete --timeout 5m volumesnapshot original
  kubectl delete --wait=false pv "$volume" # before its claim
  remove original
  retry no_volumes
}

# The examples of the guide, with the image that the node has.
step_guide() {
  dfs mkdir -p /k8s/datasets
  echo hello | dfs put -f - /k8s/datasets/file
  awk '/^```/ { yaml = $0 == "```yaml"; if (yaml) print "---"; next } yaml' "$REPO/docs/guide/kubernetes.md" |
    sed 's|image: busybox.*|image: localhost/busybox:1|' >"$TMPDIR/guide.yaml"
  kubectl create -f "$TMPDIR/guide.yaml"
  await --for condition=Ready pod/hello
  await pvc/restored --for 'jsonpath={.status.phase}=Bound'
  same "$(inside hello 'cat /data/hello.txt')" hello
  claim team 1Gi 'storageClassName: dfs-team' | kubectl create -f -
  pod team team
  same "$(inside team 'stat -c "%g %a" /data')" "2000 2770"
  pod datasets datasets
  same "$(inside datasets 'cat /data/file')" hello
  inside datasets 'touch /data/new 2>&1 | grep Read-only'
  remove team datasets
  kubectl delete --timeout 5m --grace-period 1 --ignore-not-found -f "$TMPDIR/guide.yaml"
  retry no_volumes
  same "$(dfs cat /k8s/datasets/file)" hello
}

step_upgrades() {
  local n guard tags=(0.9.0 next)
  with_volume writer "$writer"
  for ((n = 1; n <= rounds; n++)); do
    guard=$(mount_pid guard)
    upgrade --set "image=localhost/dfs:${tags[n % 2]}"
    replaced "$guard" mount_pid guard
  done
  finish writer "$rounds upgrades of the chart"
}

step_plugin_kills() {
  local n pid
  with_volume writer "$writer"
  for ((n = 1; n <= rounds; n++)); do
    pid=$(plugin_pid)
    kill -KILL "$pid"
    retry replaced "$pid" plugin_pid
  done
  finish writer "$rounds kills of the plug-in"
}

step_worker_kills() {
  local n pid
  with_volume reader "$reader"
  retry inside reader 'test -e /data/reading'
  for ((n = 1; n <= rounds; n++)); do
    retry inside reader 'ls /data' # A request that outlives three workers fails.
    pid=$(mount_pid worker)
    kill -KILL "$pid"
    retry replaced "$pid" mount_pid worker
  done
  finish reader "$rounds kills of the mount's worker"
}

# Each pod is deleted and killed, and then both are deleted in either order.
step_pod_losses() {
  local how
  with_volume reader "$reader"
  retry inside reader 'test -e /data/reading'
  retry paired
  for how in mount node forced killed guard spare mount_first node_first; do
    case $how in
      mount | node) delete_pods $how ;;
      forced) delete_pods mount --force --grace-period 0 ;;
      killed) kill -KILL "$(mount_pid worker)" "$(mount_pid guard)" ;;
      guard) kill -KILL "$(mount_pid guard)" ;;
      spare) kill -KILL "$(spare_pid)" "$(plugin_pid)" ;;
      mount_first) delete_pods mount --wait=false && delete_pods node ;;
      node_first) delete_pods node --wait=false && delete_pods mount ;;
    esac
    settled
    retry paired
  done
  finish reader "8 deletions and kills of the node's pods"
}

# The kubelet restarts while an upgrade cannot finish. The volumes must work throughout, and not only after the rollback.
step_stalled_upgrades() {
  local values pid
  with_volume writer "$writer"
  for values in 'mount.options={ro}' image=localhost/dfs:missing,imagePullPolicy=Never; do
    helm upgrade dfs "$chart" -n dfs --reuse-values --set "$values"
    retry prints '^dfs-\(mount\|node\).*\(CrashLoopBackOff\|ErrImageNeverPull\)' kubectl get pods -n dfs
    pid=$(pgrep -x kubelet)
    kill "$pid"
    retry test ! -e "/proc/$pid"
    start_kubelet
    retry inside writer true
    sleep 20 # longer than --linger
    inside writer 'timeout 20 touch /data/stalled'
    helm rollback dfs -n dfs
    settled
    retry paired
  done
  finish writer "2 stalled upgrades with restarts of the kubelet, and their rollbacks"
}

# A pod requests all the CPU that is left, and must outlast an upgrade of both DaemonSets.
step_full_node() {
  local free
  free=$(($(nproc) * 1000 - $(kubectl describe node kube | awk '$1 == "cpu" {print $2 + 0}')))
  kubectl run filler --image localhost/busybox:1 --override-type strategic --overrides "{\"spec\": {\"terminationGracePeriodSeconds\": 0,
    \"containers\": [{\"name\": \"filler\", \"resources\": {\"requests\": {\"cpu\": \"${free}m\"}}}]}}"
  await --for condition=Ready pod/filler
  upgrade --set 'mount.options={noatime}'
  upgrade --set-json 'mount.options=[]' --set imagePullPolicy=Never
  upgrade --set imagePullPolicy=IfNotPresent
  same "$(kubectl get events --field-selector reason=Preempted -o name)" ""
  same "$(restarts filler)" 0
  remove filler
}

# Replacing the chart's objects empties both Secrets, and the token is used up.
step_replaced_secrets() {
  local secret
  upgrade --force-replace --server-side=false
  delete_pods mount
  settled
  for secret in login node-token; do
    retry prints . kubectl get secret -n dfs dfs-$secret -o 'jsonpath={.data}'
  done
  upgrade --force-replace --server-side=false --set imagePullPolicy=Never # also replaces all pods
  upgrade --server-side=true --force-conflicts --set imagePullPolicy=IfNotPresent
  with_volume user
  remove user
}

# Both guards are killed at once. The user's container fails, and must restart.
step_lost_mount() {
  local pids
  with_volume user 'while ls /data >/dev/null; do sleep 1; done; exit 1'
  inside user 'echo kept >/data/file'
  retry paired
  pids="$(spare_pid) $(mount_pid worker) $(mount_pid guard)"
  kill -KILL $pids
  retry replaced 0 restarts user
  retry prints kept inside user 'cat /data/file'
  settled
  remove user
}

step_expelled() {
  with_volume user 'exec 3>/data/log; while sleep 0.1; do seq 1000 >&3; done' # keeps writes in flight
  inside user 'echo kept >/data/file'
  dfs admin expel client k8s-kube
  inside user '! timeout 20 touch /data/new'
  kubectl rollout restart -n dfs daemonset/dfs-mount
  settled
  retry prints kept inside user 'touch /data/new; cat /data/file'
  remove user
}

# census prints the number of dfs processes in the node's pods, and of the sessions on the leader.
census() {
  local n
  echo "$(find /proc -maxdepth 2 -name exe -lname /usr/bin/dfs | wc -l) processes and" \
    "$(for n in 1 2 3; do on node$n busybox wget -qO- 127.0.0.1:7480/metrics; done | sed -n 's/^dfs_master_sessions //p' | sort -n | tail -n 1) sessions"
}

step_many_volumes() {
  local n one plugin ticks volumes= mounts=
  with_volume one
  inside one 'echo 1 >/data/file'
  sleep 40 # The sessions of killed processes expire.
  one=$(census)
  for ((n = 2; n <= 100; n++)); do
    volumes+="{name: v$n, persistentVolumeClaim: {claimName: v$n}}, " mounts+="{name: v$n, mountPath: /data/$n}, "
  done
  for ((n = 2; n <= 100; n++)); do claim v$n 1Gi; done | kubectl create -f -
  echo "--- "$'\n'"{apiVersion: v1, kind: Pod, metadata: {name: many}, spec: {terminationGracePeriodSeconds: 0, volumes: [$volumes],
    containers: [{name: main, image: \"localhost/busybox:1\", volumeMounts: [$mounts]}]}}" | kubectl create -f -
  await --for condition=Ready pod/many
  inside many 'for dir in /data/*; do echo 1 >$dir/file; done'
  same "$(census)" "$one"
  say "        $one with 100 volumes, as with one"
  plugin=/proc/$(plugin_pid)
  ticks=$(cpu_ticks "$plugin")
  sleep 30
  say "        the idle plug-in: $(awk '/^VmRSS/ {print int($2 / 1024)}' "$plugin/status") MiB, and $(($(cpu_ticks "$plugin") - ticks)) ticks of 3000"
  remove --all
  retry no_volumes
}

# cpu_of runs the command that follows $1 with a script that writes and reads in the directory $1. It prints the CPU time of
# the script and of the mount, in ticks. The time that the script's process has used before it, as runc, does not count.
cpu_of() {
  local script="cd $1; read -r stat </proc/self/stat; echo \$stat
    busybox dd if=/dev/zero of=big bs=1M count=32 conv=fsync status=none
    busybox dd if=big of=/dev/null bs=1M iflag=direct status=none
    n=0; while [ \$n -lt 50 ]; do n=\$((n + 1)); echo \$n >small\$n; read -r line <small\$n; done
    busybox rm big small*; read -r stat </proc/self/stat; echo \$stat"
  local worker before own
  worker=/proc/$(mount_pid worker)
  before=$(cpu_ticks "$worker")
  own=$("${@:2}" busybox sh -ec "$script" | awk '{ticks = $14 + $15 + $16 + $17 - ticks} END {print ticks}')
  echo $((own + $(cpu_ticks "$worker") - before))
}

# Times are printed, but cannot fail the test.
step_cpu() {
  local n dir in_pod=0 on_node=0
  with_volume bench
  dir=$mount/volumes/$(kubectl get pvc bench -o 'jsonpath={.spec.volumeName}')/data
  cpu_of /data kubectl exec bench -- # warms up
  for n in $(printf 'pod node node pod %.0s' {1..6}); do
    if [ $n = pod ]; then
      in_pod=$((in_pod + $(cpu_of /data kubectl exec bench --)))
    else
      on_node=$((on_node + $(cpu_of "$dir" setpriv --reuid 1000 --inh-caps +dac_read_search --ambient-caps +dac_read_search)))
    fi
    echo "$in_pod ticks in the pod, and $on_node on the node"
  done
  say "        CPU time in a pod: $(awk "BEGIN {printf \"%.2f\", $in_pod / $on_node}") times that on the node's mount ($in_pod and $on_node ticks)"
  remove bench
}

uninstalled() {
  await -n dfs --for delete pod --all
  same "$(findmnt -rn -t fuse.dfs -o TARGET | grep -x $mount || true)" ""
}

# The chart and the binary of release 0.8.0 are upgraded, rolled back, and upgraded again.
step_old_release() {
  local old=$CLUSTER/data/old root=$TMPDIR/root
  install -D "$old/dfs" "$root/usr/bin/dfs"
  ln -s usr/bin "$root/bin"
  { ldd "$old/dfs" | grep -o '/[^ ]*' || true; } | xargs -r cp -L --parents -t "$root"
  load_image localhost/dfs:old "$root" '"Entrypoint": ["/usr/bin/dfs"]'
  for sidecar in provisioner resizer snapshotter; do # The old chart gets today's, under the names that it knows.
    ctr images tag --force "$(sed -n "s/^  $sidecar: //p" "$chart/values.yaml")" "$(sed -n "s/^  $sidecar: //p" "$old/deploy/helm/dfs/values.yaml")"
  done
  retry no_volumes
  retry mounts 1 # The kubelet unpublishes a volume some seconds after its pod was deleted.
  helm uninstall dfs -n dfs
  uninstalled
  install_chart "$old/deploy/helm/dfs" --set "token=$(token),image=localhost/dfs:old"
  settled
  with_volume writer "$writer"
  upgrade --set image=localhost/dfs:0.9.0
  helm rollback dfs -n dfs
  settled
  upgrade --set image=localhost/dfs:next
  finish writer "upgrades from release 0.8.0, and a rollback to it"
}

# The mount serves a forgotten pod until that stops. A later installation removes its volume.
step_uninstall() {
  with_volume user
  helm uninstall dfs -n dfs
  sleep 20 # longer than --linger
  inside user 'timeout 20 touch /data/file'
  kubectl delete pod user
  uninstalled
  install_chart "$chart" --set "token=$(token)"
  settled
  remove user
  retry no_volumes
  retry mounts 1
  helm uninstall dfs -n dfs
  uninstalled
  mounts 0
}

for step; do
  [[ " ${all[*]} " = *" $step "* ]] || { echo "$step is none of: ${all[*]}" >&3; exit 2; }
done
helm status dfs -n dfs || set -- install "$@"
for step; do
  began=$SECONDS
  "step_$step"
  # The API server refuses what the chart's roles lack, and the sidecars log that. They outlive their roles in an uninstallation.
  [ "$step" = uninstall ] || same "$(grep -rh 'is forbidden' /var/log/pods/dfs_* || true)" ""
  say "ok      $step ($((SECONDS - began)) s)"
done
