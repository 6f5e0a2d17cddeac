# Gives each pod a name. Members must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "confman.name" . }}-members
  labels: {{- include "confman.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "confman.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
---
# Leads clients to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "confman.name" . }}
  labels: {{- include "confman.labels" . | nindent 4 }}
  {{- with (.Values.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- /* Without a type here, an upgrade keeps one that was set with kubectl. */}}
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  {{- with (.Values.service).loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if ne ((.Values.service).type | default "") "LoadBalancer" }}
  # Members older than cluster version 14 do not forward an SDK's acknowledgements to each other,
  # so this keeps rollouts safe during an upgrade from them. Some load balancers refuse it.
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 86400}
  {{- end }}
  selector: {{- include "confman.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    {{- include "confman.ports" . | nindent 4 }}
