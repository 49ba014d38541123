{{- $labels := include "dfs.labels" (list . "mount") }}
{{- $options := join "," .Values.mount.options }}
{{- if has "close=async" (splitList "," $options) }}
{{- fail "mount.options must not have close=async, because the mount could not recover from a crash without losing closed files" }}
{{- end -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-mount
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  # The new pod starts beside the old one, and takes its mount over.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "dfs.nodePod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-mount
      hostPID: true
      hostNetwork: true
      dnsPolicy: Default
      terminationGracePeriodSeconds: 60
      containers:
        - name: mount
          {{- include "dfs.container" . | nindent 10 }}
          args:
            - csi
            - mount
            - {{ printf "--masters=%s" (include "dfs.masters" .) | quote }}
            - --node-id=$(NODE)
            - --node-secret={{ .Release.Name }}-node-token
            - --options=nosuid,nodev
            {{- if $options }}
            - {{ printf "--options=%s" $options | quote }}
            {{- end }}
            - {{ include "dfs.mountDir" . }}
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: XDG_CONFIG_HOME, value: {{ include "dfs.hostDir" . }}/config}
          # Do not add other probes. A liveness probe would kill the mount, and Kubernetes stops an old pod that is
          # not ready without waiting for the takeover. This probe never gives up, for the first reason.
          startupProbe:
            exec:
              command:
                - dfs
                - csi
                - ready
                - {{ include "dfs.mountDir" . }}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 1000000000
          resources:
            requests: {{ toJson .Values.mount.requests }}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: host, mountPath: {{ include "dfs.hostDir" . }}, mountPropagation: Bidirectional}
            - {name: run, mountPath: /run/dfs}
      volumes:
        - {name: host, hostPath: {path: {{ include "dfs.hostDir" . }}, type: DirectoryOrCreate}}
        - {name: run, emptyDir: {medium: Memory}}
