{{- $it := list $ "leaf" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "alder.metadata" $it | nindent 2 }}
spec:
  serviceName: {{ include "alder.name" $it }}
  replicas: {{ int .Values.leaf.pods }}
  {{- /* To become ready, a leaf may need a replica from a higher-numbered leaf. Updates are still sequential. */}}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "alder.labels" $it | nindent 6 }}
  template: {{- include "alder.pod" $it | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "alder.claim" .Values.leaf.storage | nindent 8 }}
