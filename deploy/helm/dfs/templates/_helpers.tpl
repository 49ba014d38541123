{{/* The labels of one component, given a list of the chart's context and the component's name. */}}
{{- define "dfs.labels" -}}
app.kubernetes.io/name: dfs
app.kubernetes.io/instance: {{ (first .).Release.Name }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The masters' addresses, separated by commas. */}}
{{- define "dfs.masters" -}}
{{- $list := join "," .Values.masters }}
{{- required "set masters to the addresses of the masters, as in --set 'masters={10.0.0.1,10.0.0.2,10.0.0.3}'. In an upgrade, add --reuse-values" $list }}
{{- end }}

{{/* Not empty if the chart supports snapshots. */}}
{{- define "dfs.snapshots" -}}
{{- $enabled := toString .Values.snapshots.enabled }}
{{- if not (has $enabled (list "auto" "true" "false")) }}
{{- fail "snapshots.enabled must be auto, true or false" }}
{{- end }}
{{- if or (eq $enabled "true") (and (eq $enabled "auto") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1")) }}yes{{ end }}
{{- end }}

{{/* This installation's directory on each node, and the mount point in it. */}}
{{- define "dfs.hostDir" -}}
{{ clean (printf "%s/%s" .Values.hostDir .Values.driverName) }}
{{- end }}
{{- define "dfs.mountDir" -}}
{{ include "dfs.hostDir" . }}/mounts/dfs
{{- end }}

{{/* What every container of dfs has. kubectl describe shows the end of a failed container's log. */}}
{{- define "dfs.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* What both pods on a node have. */}}
{{- define "dfs.nodePod" -}}
priorityClassName: system-node-critical
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson (merge (dict "kubernetes.io/os" "linux") .Values.node.nodeSelector) }}
tolerations: {{ toJson .Values.node.tolerations }}
securityContext: {runAsUser: 0, runAsGroup: 0}
hostPID: true
hostNetwork: true
dnsPolicy: ClusterFirstWithHostNet
# A stopped pod serves the mount until the other one takes over, which a failed upgrade can delay for days.
terminationGracePeriodSeconds: 604800
{{- end }}

{{/* What both containers have that can serve the mount. */}}
{{- define "dfs.guard" -}}
{{ include "dfs.container" . }}
env:
  - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: XDG_CONFIG_HOME, value: {{ include "dfs.hostDir" . }}/config}
securityContext: {privileged: true, readOnlyRootFilesystem: true}
volumeMounts:
  - {name: host, mountPath: {{ include "dfs.hostDir" . }}, mountPropagation: Bidirectional}
  - {name: run, mountPath: /run/dfs}
{{- end }}

{{- define "dfs.unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}
