{{/* Whether the chart's `extraObjects` mention this "name", so that the release itself may create or change it: "true" or empty. */}}
{{- define "rookery.isExtraObject" -}}
{{- if contains (quote .name) (toJson .root.Values.extraObjects) -}}
true
{{- end -}}
{{- end -}}

{{/* Whether a parent chart includes this one, and so may create the objects that it refers to: "true" or empty. */}}
{{- define "rookery.isSubchart" -}}
{{- if contains "/charts/" .Template.BasePath -}}
true
{{- end -}}
{{- end -}}

{{/* `configCheck.skipPaths` as JSON, with its default for `helm upgrade --reuse-values`. */}}
{{- define "rookery.skipPaths" -}}
{{- dig "skipPaths" (list "/vault/secrets") (.Values.configCheck | default dict) | toJson -}}
{{- end -}}

{{/*
Whether a hook can read the Secret or ConfigMap of this "kind" and "name": "true" or empty.
Fails an upgrade if the object is missing, not "optional", and nothing in the release can create it.
*/}}
{{- define "rookery.hookCanRead" -}}
{{- $root := .root -}}
{{- if not (or (has "/" (include "rookery.skipPaths" $root | fromJsonArray)) (include "rookery.isExtraObject" .)) -}}
{{- if include "rookery.exists" . -}}
true
{{- else if not (or .optional $root.Values.extraObjects (include "rookery.isSubchart" $root)) -}}
{{- /* The release's ConfigMap shows that this is an upgrade, and that Helm can query the cluster. */ -}}
{{- if include "rookery.exists" (dict "root" $root "kind" "ConfigMap" "name" (include "rookery.name" $root)) -}}
{{- fail (printf "the %s %q does not exist, so the pods could not start; create it first, or correct its name" .kind .name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Whether "path" is one of the "directories", or inside one: "true" or empty. */}}
{{- define "rookery.isInside" -}}
{{- $inside := false -}}
{{- range .directories -}}
{{- $inside = or $inside (hasPrefix (printf "%s/" (trimSuffix "/" .)) (printf "%s/" $.path)) -}}
{{- end -}}
{{- if and $inside .path -}}
true
{{- end -}}
{{- end -}}

{{/* A file that stands in for secrets that the check cannot read. */}}
{{- define "rookery.placeholderFile" -}}
/etc/rookery/config/placeholder
{{- end -}}

{{- define "rookery.placeholder" -}}
placeholder-for-a-secret-that-is-not-checked
{{- end -}}

{{/* Removes from "settings" the names of files inside "directories", in such a way that valid settings stay valid. */}}
{{- define "rookery.withoutFiles" -}}
{{- $settings := .settings -}}
{{- $companions := dict "certificate" "key" "key" "certificate" "client_ca" "client_crl" "certificate_file" "key_file" -}}
{{- range $key, $value := omit $settings "data_dir" "socket" -}}
{{- if kindIs "map" $value -}}
{{- include "rookery.withoutFiles" (dict "settings" $value "directories" $.directories) -}}
{{- if and (eq $key "jwt") (eq (get $value "key_file") (include "rookery.placeholderFile" .)) -}}
{{- /* The placeholder is valid as a secret, but not as a public key. */ -}}
{{- $_ := set (unset $value "key_file") "secret_file" ($value.secret_file | default (include "rookery.placeholderFile" .)) -}}
{{- end -}}
{{- if and (eq $key "ldap") (eq (get $value "key_file") (include "rookery.placeholderFile" .)) -}}
{{- /* Nor is it valid as the key of a client certificate. */ -}}
{{- $_ := unset (unset $value "key_file") "certificate_file" -}}
{{- end -}}
{{- else if kindIs "slice" $value -}}
{{- range $value -}}
{{- if kindIs "map" . -}}
{{- include "rookery.withoutFiles" (dict "settings" . "directories" $.directories) -}}
{{- end -}}
{{- end -}}
{{- else if and (kindIs "string" $value) (ne $key "directory") (include "rookery.isInside" (dict "path" $value "directories" $.directories)) -}}
{{- if regexMatch `(secret|password|key)_file$` $key -}}
{{- $_ := set $settings $key (include "rookery.placeholderFile" .) -}}
{{- else if eq $key "file" -}}
{{- /* A block list needs a source, and an empty one is valid. */ -}}
{{- $_ := set $settings $key "/dev/null" -}}
{{- else -}}
{{- $_ := unset (unset $settings $key) (get $companions $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The inputs of `rookery check-config` in a pod of its own, as JSON: `toml`, `env`, `envFrom`, `mounts` and `volumes`, without the
volumes `config` and `data`. Files that such a pod cannot read are left out of the settings; `complete` is true if there are none.
With "hook", the pod runs before the release's objects are created or changed.
*/}}
{{- define "rookery.checkInputs" -}}
{{- $root := .root -}}
{{- $hook := .hook -}}
{{- $issued := list -}}
{{- if not $root.Values.tls.existingSecret -}}
{{- $issued = append $issued "tls" -}}
{{- end -}}
{{- if not $root.Values.clusterTls.existingSecret -}}
{{- $issued = append $issued "cluster-tls" -}}
{{- end -}}

{{- $readable := dict -}}
{{- range $volume := include "rookery.volumes" $root | fromYamlArray | rest -}}
{{- with .secret | default .configMap -}}
{{- $kind := ternary "Secret" "ConfigMap" (hasKey $volume "secret") -}}
{{- $object := dict "root" $root "kind" $kind "name" (.secretName | default .name) "optional" (or .optional (has $volume.name $issued)) -}}
{{- if or (not $hook) (include "rookery.hookCanRead" $object) -}}
{{- /* If the object is deleted before a rollback, the check names the missing file instead of staying pending. */ -}}
{{- $_ := set . "optional" true -}}
{{- $_ := set $readable $volume.name $volume -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $skipped := include "rookery.skipPaths" $root | fromJsonArray -}}
{{- $mounts := list -}}
{{- $volumes := list -}}
{{- range include "rookery.volumeMounts" $root | fromYamlArray -}}
{{- if hasKey $readable .name -}}
{{- $mounts = append $mounts . -}}
{{- $volumes = append $volumes (get $readable .name) | uniq -}}
{{- else if ne .name "config" -}}
{{- $skipped = append $skipped .mountPath -}}
{{- end -}}
{{- end -}}

{{- $original := include "rookery.env" $root | fromYamlArray -}}
{{- $env := list -}}
{{- $dropped := list -}}
{{- range $variable := $original -}}
{{- $value := .value | default "" | toString -}}
{{- $reference := (.valueFrom).secretKeyRef | default (.valueFrom).configMapKeyRef -}}
{{- $usable := true -}}
{{- if and $hook $reference -}}
{{- $kind := ternary "Secret" "ConfigMap" (hasKey .valueFrom "secretKeyRef") -}}
{{- $usable = include "rookery.hookCanRead" (dict "root" $root "kind" $kind "name" $reference.name "optional" $reference.optional) -}}
{{- else if and (hasPrefix "ROOKERY_" .name) (not (regexMatch `_(CONFIG|DATA_DIR|DIRECTORY|SOCKET)$` .name)) -}}
{{- $usable = not (include "rookery.isInside" (dict "path" $value "directories" $skipped)) -}}
{{- end -}}
{{- range $dropped -}}
{{- $usable = and $usable (not (contains (printf "$(%s)" .) $value)) -}}
{{- end -}}
{{- if $usable -}}
{{- $env = append $env $variable -}}
{{- else if regexMatch `^ROOKERY_.*_(SECRET|PASSWORD|KEY)_FILE$` .name -}}
{{- $env = append $env (dict "name" .name "value" (include "rookery.placeholderFile" .)) -}}
{{- else if regexMatch `^ROOKERY_.*_(SECRET|BUCKET_KEY)$` .name -}}
{{- $env = append $env (dict "name" .name "value" (include "rookery.placeholder" .)) -}}
{{- else -}}
{{- $dropped = append $dropped .name -}}
{{- end -}}
{{- end -}}

{{- $envFrom := list -}}
{{- range $root.Values.extraEnvFrom -}}
{{- $reference := .secretRef | default .configMapRef | default dict -}}
{{- $object := dict "root" $root "kind" (ternary "Secret" "ConfigMap" (hasKey . "secretRef")) "name" $reference.name "optional" $reference.optional -}}
{{- if or (not $hook) (include "rookery.hookCanRead" $object) -}}
{{- $envFrom = append $envFrom . -}}
{{- end -}}
{{- end -}}

{{- $settings := mergeOverwrite (include "rookery.settings" $root | fromYaml) (deepCopy $root.Values.config) -}}
{{- $before := deepCopy $settings -}}
{{- include "rookery.withoutFiles" (dict "settings" $settings "directories" $skipped) -}}
{{- $complete := and (deepEqual $before $settings) (deepEqual $original $env) -}}
{{- if or (has "ROOKERY_CLUSTER_TLS_CERTIFICATE" $dropped) (not (deepEqual ($before.cluster).tls ($settings.cluster).tls)) -}}
{{- $_ := set $settings "cluster" (set (omit ($settings.cluster | default dict) "tls") "plaintext" true) -}}
{{- end -}}
{{- include "rookery.wholeNumbers" $settings -}}
{{- dict "toml" (toToml $settings) "env" $env "envFrom" $envFrom "mounts" $mounts "volumes" $volumes "complete" $complete | toJson -}}
{{- end -}}

{{/* The containers and volumes of a pod that checks the configuration in "configMap", with these "inputs". */}}
{{- define "rookery.checkPod" -}}
containers:
  - name: rookery
    args: [check-config]
    {{- include "rookery.container" .root | nindent 4 }}
    env: {{- toYaml .inputs.env | nindent 6 }}
    {{- with .inputs.envFrom }}
    envFrom: {{- toYaml . | nindent 6 }}
    {{- end }}
    resources:
      requests: {cpu: 100m, memory: 128Mi}
      limits: {memory: 256Mi}
    volumeMounts:
      - {name: data, mountPath: /var/lib/rookery}
      - {name: config, mountPath: /etc/rookery/config, readOnly: true}
      {{- range .inputs.mounts }}
      - {{ toJson . }}
      {{- end }}
volumes:
  - {name: data, emptyDir: {}}
  - {name: config, configMap: {name: {{ .configMap | quote }}}}
  {{- range .inputs.volumes }}
  - {{ toJson . }}
  {{- end }}
{{- end -}}
