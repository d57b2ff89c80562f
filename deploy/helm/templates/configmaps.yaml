{{- range list "controller" "leaf" "tailer" "aggregator" }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "alder.metadata" (list $ .) | nindent 2 }}
data:
  node.toml: | {{- include "alder.nodeFile" (list $ .) | nindent 4 }}
{{- end }}
