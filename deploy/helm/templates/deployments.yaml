{{- range $role := list "controller" "tailer" "aggregator" }}
{{- $it := list $ $role }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "alder.metadata" $it | nindent 2 }}
spec:
  replicas: {{ int (get $.Values $role).pods }}
  {{- if include "alder.isSoleController" $it }}
  strategy: {type: Recreate}
  {{- else }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- /* Gives DNS caches time to see a new controller before the next old one is stopped. */}}
  minReadySeconds: {{ eq $role "controller" | ternary 30 0 }}
  {{- end }}
  selector:
    matchLabels: {{- include "alder.labels" $it | nindent 6 }}
  template: {{- include "alder.pod" $it | nindent 4 }}
{{- end }}
