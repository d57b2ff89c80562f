{{- range $role := list "controller" "leaf" "aggregator" }}
{{- $it := list $ $role }}
---
apiVersion: v1
kind: Service
metadata: {{- include "alder.metadata" $it | nindent 2 }}
spec:
  {{- if not (or (eq $role "aggregator") (include "alder.isSoleController" $it)) }}
  {{- /* Nodes need the addresses of all controllers to find the leader. */}}
  clusterIP: None
  {{- end }}
  publishNotReadyAddresses: {{ ne $role "aggregator" }}
  selector: {{- include "alder.labels" $it | nindent 4 }}
  ports:
    - {name: grpc, port: 7700, targetPort: grpc}
    {{- range $name, $port := (get $.Values $role).ports }}
    - {name: {{ $name }}, port: {{ int $port }}, targetPort: {{ $name }}}
    {{- end }}
{{- end }}
