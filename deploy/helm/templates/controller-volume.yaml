{{- $it := list $ "controller" }}
{{- if include "alder.isSoleController" $it }}
{{- if or .Values.catalog (gt (int .Values.controller.pods) 1) }}
{{- fail "several controllers, or a shared catalog, need both catalog and log to be set" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "alder.metadata" $it | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "alder.claim" .Values.controller.storage | nindent 2 }}
{{- end }}
