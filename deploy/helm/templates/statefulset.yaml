{{- $it := list $ "leaf" }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "alder.name" (list $ "leaf")) }}
{{- $fixed := include "alder.immutableLeafFields" (list $ $running) | fromYaml }}
{{- $checksum := include "alder.pod" $it | sha256sum }}
{{- if and $running (not .Values.leaf.restartWhileUnready) }}
{{- /* With the policy Parallel, Kubernetes may restart one replica while the other one is down. */}}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}
{{- $restarts := ne $checksum (dig "metadata" "annotations" "checksum/pod" "" $running) }}
{{- if and $restarts (lt $ready (int $running.spec.replicas)) }}
{{- fail (printf "this upgrade restarts the leaves, but only %d of %d leaves are ready, so a shard could lose all its replicas; wait for the others, or add --set leaf.restartWhileUnready=true" $ready (int $running.spec.replicas)) }}
{{- end }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "alder.metadata" $it | nindent 2 }}
  annotations:
    checksum/pod: {{ quote $checksum }}
spec:
  serviceName: {{ include "alder.name" $it }}
  replicas: {{ int .Values.leaf.pods }}
  podManagementPolicy: {{ $fixed.policy }}
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "alder.labels" $it | nindent 6 }}
  template: {{- include "alder.pod" $it | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "alder.claim" $fixed | nindent 8 }}
