{{- range list "controller" "leaf" "tailer" "aggregator" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "alder.metadata" (list $ .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "alder.labels" (list $ .) | nindent 6 }}
{{- end }}
