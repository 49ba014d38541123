{{- if and .Values.token .Values.tokenSecret }}
{{- fail "set only one of token and tokenSecret" }}
{{- end }}
{{- if and .Release.IsInstall (not .Values.token) (not .Values.tokenSecret) }}
{{- fail "set token to a token from 'dfs admin token client NAME --root --path DIR --provisioner'" }}
{{- end }}
{{- if and .Values.token (not (regexMatch "^\\s*dfs[0-9]+-client-" (toString .Values.token))) }}
{{- fail "token must be the word that begins with dfs1-client- in the output of 'dfs admin token client NAME --root --path DIR --provisioner'" }}
{{- end -}}
# The controller fills this Secret and the next. They have no data here, so an upgrade leaves theirs alone.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-login
  namespace: {{ .Release.Namespace }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-node-token
  namespace: {{ .Release.Namespace }}
{{- if .Values.token }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-provisioner-token
  namespace: {{ .Release.Namespace }}
data:
  token: {{ .Values.token | b64enc }}
{{- end }}
