{{- if not .Values.auth.secretName }}
{{- $it := list $ "auth" }}
{{- /* An upgrade keeps the values. Otherwise new and old pods would reject each other. */}}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "alder.name" $it)).data | default dict }}
apiVersion: v1
kind: Secret
metadata: {{- include "alder.metadata" $it | nindent 2 }}
data:
  {{- range list "node-secret" "metrics-token" }}
  {{ . }}: {{ get $kept . | default (randAlphaNum 48 | b64enc) | quote }}
  {{- end }}
{{- end }}
