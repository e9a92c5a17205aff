{{- $accounts := dict "" .Values.serviceAccount.annotations }}
{{- if or .Values.backup.enabled .Values.restore.from }}
{{- $_ := set $accounts "-backup" .Values.backup.serviceAccountAnnotations }}
{{- end }}
{{- if include "raftlock.hasGateways" . }}
{{- $_ := set $accounts "-gateway" dict }}
{{- end }}
{{- range $suffix, $annotations := $accounts }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "raftlock.metadata" (list $ $suffix) | nindent 2 }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
