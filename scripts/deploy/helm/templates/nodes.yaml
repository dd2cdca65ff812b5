{{- $secret := printf "%s-nodes" .Release.Name }}
{{- /* The checksum of each pod's files. `helm template` asks no cluster, and so finds no Secret. */}}
{{- $sums := dict }}
{{- with lookup "v1" "Secret" .Release.Namespace $secret }}
  {{- range $key, $file := .data }}
    {{- $pod := splitList "." $key | first }}
    {{- $_ := print (get $sums $pod) $key $file | sha256sum | set $sums $pod }}
  {{- end }}
  {{- range until (int $.Values.replicas) }}
    {{- if not (hasKey $sums (printf "%s-%d" $.Release.Name .)) }}
      {{- fail (printf "the Secret %s has no files for %s-%d; run scripts/deploy/secrets.sh for %d nodes first" $secret $.Release.Name . (int $.Values.replicas)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* A new revision restarts the pods. Changed files cause one, but the files of a pod that comes or goes do not. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $revision := dig "spec" "template" "metadata" "annotations" "dynamo/files-revision" "first" $running }}
{{- $runningPods := dig "spec" "replicas" 0 $running | int }}
{{- $runningSums := dig "metadata" "annotations" "dynamo/files" "{}" $running | fromJson }}
{{- range until (min $runningPods (int .Values.replicas) | int) }}
  {{- $pod := printf "%s-%d" $.Release.Name . }}
  {{- if ne (get $runningSums $pod) (get $sums $pod) }}
    {{- $revision = toJson $sums | sha256sum }}
  {{- end }}
{{- end }}
{{- $labels := include "dynamo.labels" (list . "node") }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.https -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    dynamo/files: {{ toJson $sums | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ .Release.Name }}-nodes
  # A node needs the others to become ready. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{ merge (dict "dynamo/files-revision" $revision) .Values.podAnnotations | toJson }}
    spec:
      {{- include "dynamo.pod" . | nindent 6 }}
      # Requests get `timing.shutdown_grace` (5 s) to end, then the database closes.
      terminationGracePeriodSeconds: 60
      {{- if .Values.distinctMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $labels | nindent 18 }}
      {{- end }}
      {{- if .Values.spreadOverZones }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      {{- end }}
      # The node sees only its own files, as they were when its pod started.
      initContainers:
        - name: files
          {{- include "dynamo.container" . | nindent 10 }}
          args: [unpack, --from=/all-nodes, --name=$(POD_NAME), --into=/etc/dynamo]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: all-nodes, mountPath: /all-nodes, readOnly: true}
            - {name: files, mountPath: /etc/dynamo}
      containers:
        - name: node
          {{- include "dynamo.container" . | nindent 10 }}
          args: [run, --config, /etc/dynamo/dynamo.toml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: DYNAMO_DATA, value: /var/lib/dynamo/data}
            - {name: DYNAMO_RUN_MARKER, value: /var/lib/dynamo}
            {{- if .Values.https }}
            - {name: DYNAMO_HTTP_TLS_CERTIFICATE, value: /etc/dynamo/identity/https-certificate.pem}
            - {name: DYNAMO_HTTP_TLS_KEY, value: /etc/dynamo/identity/https-key.pem}
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            - name: DYNAMO_{{ $key | replace "." "_" | upper }}
              {{- /* Helm reads numbers as floats, and would print a million as 1e+06. */}}
              value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}
            {{- end }}
            {{- include "dynamo.entries" .Values.env | indent 12 }}
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          # The Service sends new connections to a stopping pod until every machine has heard of the stop.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          ports:
            - {name: quic, containerPort: 7100, protocol: UDP}
            - {name: http, containerPort: 8100}
            - {name: redis, containerPort: 6379}
          # A node that repairs a damaged database copies all of it before it listens. It gets a day.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200
          # A restart does not help a node that is only busy, so it must be silent for a minute.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A rollout stops the next pod only when this one has caught up. A leaving node serves
          # for 4 s after it begins to fail the probe, and two failures fit into that time.
          readinessProbe:
            httpGet: {path: "/readyz?settled", port: http, scheme: {{ $scheme }}}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/dynamo}
            - {name: files, mountPath: /etc/dynamo, readOnly: true}
            {{- include "dynamo.entries" .Values.volumeMounts | indent 12 }}
      volumes:
        {{- include "dynamo.entries" .Values.volumes | indent 8 }}
        - {name: files, emptyDir: {medium: Memory}}
        - name: all-nodes
          secret:
            secretName: {{ $secret }}
            defaultMode: 288 # 0440: the group of fsGroup reads the files.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
