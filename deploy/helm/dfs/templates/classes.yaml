{{- if and (not (include "dfs.snapshots" .)) (eq (toString .Values.snapshots.enabled) "auto") -}}
# Snapshots are off, because Helm has not seen their CRDs. With 'helm template', add --set snapshots.enabled=true.
{{ end -}}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driverName }}
spec:
  attachRequired: false
  podInfoOnMount: false
  # The kubelet would otherwise change the group of every file whenever a pod starts.
  fsGroupPolicy: None
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .create }}
{{- if not (or (kindIs "invalid" .mode) (and (kindIs "string" .mode) (regexMatch "^[0-7]{3,4}$" (toString .mode)))) }}
{{- fail "storageClass.mode must be octal digits in quotes, as in mode: \"2770\" or --set-string storageClass.mode=2770" }}
{{- end }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name }}
  {{- if .default }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: {{ $.Values.driverName }}
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy }}
{{- $parameters := dict }}
{{- range $key, $value := pick . "uid" "gid" "mode" }}
{{- if not (kindIs "invalid" $value) }}
{{- /* A number from a file of values is a float, which toString would print with an exponent. */}}
{{- $_ := set $parameters $key ($value | toJson | trimAll "\"") }}
{{- end }}
{{- end }}
{{- with $parameters }}
parameters:
  {{- range $key, $value := . }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "dfs.snapshots" . }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshots.className }}
driver: {{ .Values.driverName }}
deletionPolicy: {{ .Values.snapshots.deletionPolicy }}
{{- end }}
