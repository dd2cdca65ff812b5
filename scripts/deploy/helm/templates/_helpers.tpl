{{/* The labels of a component. Takes the top context and the component's name. */}}
{{- define "dynamo.labels" -}}
app.kubernetes.io/name: dynamo
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* What all pods have in common. */}}
{{- define "dynamo.pod" -}}
# A Service named dynamo would set DYNAMO_PORT and other variables that look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "dynamo.container" -}}
image: {{ required "the value `image` is missing; set it to the image in your registry" .Values.image | quote }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A container that runs `dynamo`, and its volumes. */}}
{{- define "dynamo.client" -}}
{{ include "dynamo.container" . }}
command: [dynamo]
volumeMounts:
  - {name: client, mountPath: /etc/dynamo, readOnly: true}
  - {name: temporary, mountPath: /tmp}
{{- end }}

{{- define "dynamo.clientVolumes" -}}
- name: client
  secret:
    secretName: {{ .Release.Name }}-client
    defaultMode: 288 # 0440: the group of fsGroup reads the files.
    items:
      - {key: client.toml, path: client.toml}
      - {key: ca.pem, path: identity/ca.pem}
      - {key: certificate.pem, path: identity/certificate.pem}
      - {key: key.pem, path: identity/key.pem}
- {name: temporary, emptyDir: {}}
{{- end }}
