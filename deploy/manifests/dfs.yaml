# Rendered from deploy/helm/dfs by 'make gen ONLY=manifests'. Do not edit. docs/guide/kubernetes.md says how to install it.
---
# Source: dfs/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dfs-controller
  namespace: dfs
---
# Source: dfs/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dfs-mount
  namespace: dfs
---
# Source: dfs/templates/secrets.yaml
# The controller fills this Secret and the next. They have no data here, so an upgrade leaves theirs alone.
apiVersion: v1
kind: Secret
metadata:
  name: dfs-login
  namespace: dfs
---
# Source: dfs/templates/secrets.yaml
apiVersion: v1
kind: Secret
metadata:
  name: dfs-node-token
  namespace: dfs
---
# Source: dfs/templates/classes.yaml
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: dfs
provisioner: csi.dfs
allowVolumeExpansion: true
reclaimPolicy: Delete
---
# Source: dfs/templates/rbac.yaml
# The controller lists PersistentVolumes and VolumeSnapshotContents, and identifies the cluster by the UID of kube-system.
# Only the sidecars use the other permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi.dfs
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  - {apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, volumeattributesclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
---
# Source: dfs/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi.dfs
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: csi.dfs}
subjects:
  - {kind: ServiceAccount, name: dfs-controller, namespace: dfs}
---
# Source: dfs/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dfs-mount
  namespace: dfs
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [dfs-node-token], verbs: [get]}
---
# Source: dfs/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dfs-controller
  namespace: dfs
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [dfs-login, dfs-node-token], verbs: [get, patch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
---
# Source: dfs/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dfs-controller
  namespace: dfs
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: dfs-controller}
subjects:
  - {kind: ServiceAccount, name: dfs-controller, namespace: dfs}
---
# Source: dfs/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dfs-mount
  namespace: dfs
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: dfs-mount}
subjects:
  - {kind: ServiceAccount, name: dfs-mount, namespace: dfs}
---
# Source: dfs/templates/mount.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: dfs-mount
  namespace: dfs
  labels:
    app.kubernetes.io/name: dfs
    app.kubernetes.io/instance: dfs
    app.kubernetes.io/component: mount
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dfs
      app.kubernetes.io/instance: dfs
      app.kubernetes.io/component: mount
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dfs
        app.kubernetes.io/instance: dfs
        app.kubernetes.io/component: mount
    spec:
      priorityClassName: system-node-critical
      enableServiceLinks: false
      imagePullSecrets: []
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: [{"operator":"Exists"}]
      securityContext: {runAsUser: 0, runAsGroup: 0}
      hostPID: true
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      # A stopped pod serves the mount until the other one takes over, which a failed upgrade can delay for days.
      terminationGracePeriodSeconds: 604800
      serviceAccountName: dfs-mount
      containers:
        - name: mount
          image: "localhost/dfs:0.9.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: XDG_CONFIG_HOME, value: /var/lib/dfs-csi/csi.dfs/config}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: host, mountPath: /var/lib/dfs-csi/csi.dfs, mountPropagation: Bidirectional}
            - {name: run, mountPath: /run/dfs}
          args:
            - csi
            - mount
            - "--masters=MASTERS"
            - --node-id=$(NODE)
            - --node-secret=dfs-node-token
            - --linger=15s
            - --options=nosuid,nodev
            - /var/lib/dfs-csi/csi.dfs/mounts/dfs
          # Do not add other probes. In an outage of the masters, a liveness probe would stop the mount, and a readiness
          # probe would let an upgrade replace the pods of all nodes at once. This probe never gives up, for the first reason.
          startupProbe:
            exec:
              command:
                - dfs
                - csi
                - ready
                - /var/lib/dfs-csi/csi.dfs/mounts/dfs
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 1000000000
          resources:
            requests: {"cpu":"100m","memory":"256Mi"}
      volumes:
        - {name: host, hostPath: {path: /var/lib/dfs-csi/csi.dfs, type: DirectoryOrCreate}}
        - {name: run, emptyDir: {medium: Memory}}
---
# Source: dfs/templates/node.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: dfs-node
  namespace: dfs
  labels:
    app.kubernetes.io/name: dfs
    app.kubernetes.io/instance: dfs
    app.kubernetes.io/component: node
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dfs
      app.kubernetes.io/instance: dfs
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dfs
        app.kubernetes.io/instance: dfs
        app.kubernetes.io/component: node
      annotations:
        kubectl.kubernetes.io/default-container: plugin
    spec:
      priorityClassName: system-node-critical
      enableServiceLinks: false
      imagePullSecrets: []
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: [{"operator":"Exists"}]
      securityContext: {runAsUser: 0, runAsGroup: 0}
      hostPID: true
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      # A stopped pod serves the mount until the other one takes over, which a failed upgrade can delay for days.
      terminationGracePeriodSeconds: 604800
      automountServiceAccountToken: false
      containers:
        # This container serves the mount while the node has no mount pod that does.
        - name: spare
          image: "localhost/dfs:0.9.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: XDG_CONFIG_HOME, value: /var/lib/dfs-csi/csi.dfs/config}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: host, mountPath: /var/lib/dfs-csi/csi.dfs, mountPropagation: Bidirectional}
            - {name: run, mountPath: /run/dfs}
          args:
            - csi
            - spare
            - --linger=15s
            - /var/lib/dfs-csi/csi.dfs/mounts/dfs
          resources:
            requests: {cpu: 5m, memory: 20Mi}
        - name: plugin
          image: "localhost/dfs:0.9.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - csi
            - node
            - --node-id=$(NODE)
            - --driver-name=csi.dfs
            - --kubelet-dir=/var/lib/kubelet
            - --mount-dir=/var/lib/dfs-csi/csi.dfs/mounts/dfs
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources:
            requests: {cpu: 5m, memory: 40Mi}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: host, mountPath: /var/lib/dfs-csi/csi.dfs, mountPropagation: HostToContainer}
      volumes:
        - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
        - {name: host, hostPath: {path: /var/lib/dfs-csi/csi.dfs, type: DirectoryOrCreate}}
        - {name: run, emptyDir: {medium: Memory}}
---
# Source: dfs/templates/controller.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dfs-controller
  namespace: dfs
  labels:
    app.kubernetes.io/name: dfs
    app.kubernetes.io/instance: dfs
    app.kubernetes.io/component: controller
spec:
  replicas: 1
  # A second pod could evict another from a full node, even while the first is terminating.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: dfs
      app.kubernetes.io/instance: dfs
      app.kubernetes.io/component: controller
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dfs
        app.kubernetes.io/instance: dfs
        app.kubernetes.io/component: controller
      annotations:
        kubectl.kubernetes.io/default-container: controller
    spec:
      serviceAccountName: dfs-controller
      priorityClassName: system-cluster-critical
      enableServiceLinks: false
      imagePullSecrets: []
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: []
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: controller
          image: "localhost/dfs:0.9.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - csi
            - controller
            - "--masters=MASTERS"
            - --driver-name=csi.dfs
            - --socket=/csi/csi.sock
            - --http-listen=:7492
            - --login-dir=/login
            - --token-file=/token/token
            - --login-secret=dfs-login
            - --node-secret=dfs-node-token
          readinessProbe:
            httpGet: {path: /healthz, port: 7492}
            periodSeconds: 5
          resources: {"requests":{"cpu":"10m","memory":"64Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: login, mountPath: /login}
            - {name: token, mountPath: /token, readOnly: true}
        - name: provisioner
          image: "registry.k8s.io/sig-storage/csi-provisioner:v6.4.1"
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --retry-interval-max=30s
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: resizer
          image: "registry.k8s.io/sig-storage/csi-resizer:v2.3.1"
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --retry-interval-max=30s
            - --handle-volume-inuse-error=false
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: snapshotter
          image: "registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1"
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --retry-interval-max=30s
            - --feature-gates=CSIVolumeGroupSnapshot=false
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
      volumes:
        - {name: socket, emptyDir: {medium: Memory}}
        - {name: login, emptyDir: {medium: Memory}}
        - name: token
          secret: {secretName: dfs-provisioner-token, optional: true}
---
# Source: dfs/templates/classes.yaml
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.dfs
spec:
  attachRequired: false
  podInfoOnMount: false
  # The kubelet would otherwise change the group of every file whenever a pod starts.
  fsGroupPolicy: None
  volumeLifecycleModes: [Persistent]
---
# Source: dfs/templates/classes.yaml
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: dfs
driver: csi.dfs
deletionPolicy: Delete
