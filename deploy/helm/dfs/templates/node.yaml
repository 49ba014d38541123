{{- $labels := include "dfs.labels" (list . "node") }}
{{- $kubelet := clean .Values.kubeletDir -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: plugin
    spec:
      {{- include "dfs.nodePod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        # This container serves the mount while the node has no mount pod that does.
        - name: spare
          {{- include "dfs.guard" . | nindent 10 }}
          args:
            - csi
            - spare
            - --linger=15s
            - {{ include "dfs.mountDir" . }}
          resources:
            requests: {cpu: 5m, memory: 20Mi}
        - name: plugin
          {{- include "dfs.container" . | nindent 10 }}
          args:
            - csi
            - node
            - --node-id=$(NODE)
            - --driver-name={{ .Values.driverName }}
            - --kubelet-dir={{ $kubelet }}
            - --mount-dir={{ include "dfs.mountDir" . }}
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources:
            requests: {cpu: 5m, memory: 40Mi}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: kubelet, mountPath: {{ $kubelet }}, mountPropagation: Bidirectional}
            - {name: host, mountPath: {{ include "dfs.hostDir" . }}, mountPropagation: HostToContainer}
      volumes:
        - {name: kubelet, hostPath: {path: {{ $kubelet }}, type: Directory}}
        - {name: host, hostPath: {path: {{ include "dfs.hostDir" . }}, type: DirectoryOrCreate}}
        - {name: run, emptyDir: {medium: Memory}}
