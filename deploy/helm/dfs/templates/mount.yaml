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
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "dfs.nodePod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-mount
      containers:
        - name: mount
          {{- include "dfs.guard" . | nindent 10 }}
          args:
            - csi
            - mount
            - {{ printf "--masters=%s" (include "dfs.masters" .) | quote }}
            - --node-id=$(NODE)
            - --node-secret={{ .Release.Name }}-node-token
            - --linger=15s
            - --options=nosuid,nodev
            {{- if $options }}
            - {{ printf "--options=%s" $options | quote }}
            {{- end }}
            - {{ include "dfs.mountDir" . }}
          # Do not add other probes. In an outage of the masters, a liveness probe would stop the mount, and a readiness
          # probe would let an upgrade replace the pods of all nodes at once. This probe never gives up, for the first reason.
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
      volumes:
        - {name: host, hostPath: {path: {{ include "dfs.hostDir" . }}, type: DirectoryOrCreate}}
        - {name: run, emptyDir: {medium: Memory}}
