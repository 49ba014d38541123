# docs/guide/kubernetes.md explains the installation.

# The addresses of the masters, as a list or as one text with commas. The port defaults to 7400.
masters: []

# A token from 'dfs admin token client NAME --root --path DIR --provisioner'. The controller uses it once.
token: ""
# In place of token: the name of a Secret of your own, with the token under the key "token".
tokenSecret: ""

# The image that 'make packages' builds, under the name by which the nodes find it.
image: localhost/dfs:0.9.0
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# A second installation in one Kubernetes cluster needs another driverName, and other names for its classes.
driverName: csi.dfs
# The kubelet's --root-dir.
kubeletDir: /var/lib/kubelet
# Each node keeps its login and its mount in a subdirectory of this one, which has the driver's name.
hostDir: /var/lib/dfs-csi

storageClass:
  create: true
  name: dfs
  default: false
  reclaimPolicy: Delete
  # The owner and mode of a new volume's top directory. Kubernetes does not let an upgrade change them.
  # Without them, an empty volume gets 0, 0 and "0777", and a copy keeps those of its source.
  uid: null
  gid: null
  mode: null

snapshots:
  # With auto, the chart supports snapshots if the cluster has the CRDs of snapshot.storage.k8s.io.
  # 'helm template' cannot see them, and needs true.
  enabled: auto
  className: dfs
  deletionPolicy: Delete

controller:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []

# These settings apply to the two pods on each node: the plug-in and the mount.
node:
  nodeSelector: {}
  tolerations:
    - operator: Exists

mount:
  # Options as in docs/reference/mount-options.md, such as noatime or http_listen=:7491.
  options: []
  # The mount has no memory limit, because exceeding one would kill it together with the process that restarts it.
  requests: {cpu: 100m, memory: 256Mi}

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  resources:
    requests: {cpu: 10m, memory: 32Mi}
