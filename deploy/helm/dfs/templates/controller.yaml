{{- $name := .Release.Name }}
{{- $labels := include "dfs.labels" (list . "controller") }}
{{- $sidecars := dict "provisioner" (list) "resizer" (list "--handle-volume-inuse-error=false") }}
{{- if include "dfs.snapshots" . }}
{{- $_ := set $sidecars "snapshotter" (list "--feature-gates=CSIVolumeGroupSnapshot=false") }}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-controller
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  # A second pod could evict another from a full node, even while the first is terminating.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: controller
        {{- if .Values.token }}
        checksum/token: {{ .Values.token | sha256sum | quote }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}-controller
      priorityClassName: system-cluster-critical
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson (merge (dict "kubernetes.io/os" "linux") .Values.controller.nodeSelector) }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: controller
          {{- include "dfs.container" . | nindent 10 }}
          args:
            - csi
            - controller
            - {{ printf "--masters=%s" (include "dfs.masters" .) | quote }}
            - --driver-name={{ .Values.driverName }}
            - --socket=/csi/csi.sock
            - --http-listen=:7492
            - --login-dir=/login
            - --token-file=/token/token
            - --login-secret={{ $name }}-login
            - --node-secret={{ $name }}-node-token
          readinessProbe:
            httpGet: {path: /healthz, port: 7492}
            periodSeconds: 5
          resources: {{ toJson .Values.controller.resources }}
          {{- include "dfs.unprivileged" . | nindent 10 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: login, mountPath: /login}
            - {name: token, mountPath: /token, readOnly: true}
        {{- range $sidecar, $args := $sidecars }}
        - name: {{ $sidecar }}
          image: {{ get $.Values.sidecars $sidecar | quote }}
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            - --retry-interval-max=30s
            {{- range $args }}
            - {{ . }}
            {{- end }}
          resources: {{ toJson $.Values.sidecars.resources }}
          {{- include "dfs.unprivileged" $ | nindent 10 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {medium: Memory}}
        - {name: login, emptyDir: {medium: Memory}}
        - name: token
          secret: {secretName: {{ .Values.tokenSecret | default (printf "%s-provisioner-token" $name) }}, optional: true}
