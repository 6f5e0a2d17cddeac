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
spec:
  # Members older than cluster version 14 do not forward an SDK's acknowledgements to each other,
  # so this keeps rollouts safe during an upgrade from them.
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 86400}
  selector: {{- include "confman.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
