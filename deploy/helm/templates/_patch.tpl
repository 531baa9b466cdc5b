{{/* Applies podTemplate values to a pod template. Takes (list YAML PATCH...). */}}
{{- define "janus.patched" -}}
{{- $pod := first . | fromYaml -}}
{{- with $pod.Error }}{{ fail . }}{{ end -}}
{{- range $patch := rest . | compact -}}
  {{- range $label, $_ := dig "metadata" "labels" dict $patch -}}
    {{- if regexMatch "^app.kubernetes.io/(name|instance|component)$" $label -}}
      {{- fail (printf "podTemplate: the chart sets the label %s; remove it" $label) -}}
    {{- end -}}
  {{- end -}}
  {{- include "janus.merge" (list $pod (deepCopy $patch)) -}}
{{- end -}}
{{- toYaml $pod -}}
{{- end -}}

{{/* Changes a map in place. Merges maps and lists of named items, and replaces other values. Takes (list MAP PATCH). */}}
{{- define "janus.merge" -}}
{{- $target := index . 0 -}}
{{- range $key, $new := index . 1 -}}
  {{- $old := get $target $key -}}
  {{- if and (kindIs "map" $old) (kindIs "map" $new) -}}
    {{- include "janus.merge" (list $old $new) -}}
  {{- else if and (kindIs "slice" $old) (kindIs "slice" $new) $old (kindIs "map" (first $old)) (hasKey (first $old) "name") -}}
    {{- $id := eq $key "volumeMounts" | ternary "mountPath" "name" -}}
    {{- range $item := $new -}}
      {{- if not (and (kindIs "map" $item) (get $item $id)) -}}
        {{- fail (printf "podTemplate: every item of %s needs a %s" $key $id) -}}
      {{- end -}}
      {{- $match := dict -}}
      {{- range $old }}{{ if eq (get . $id) (get $item $id) }}{{ $match = . }}{{ end }}{{ end -}}
      {{- if $match }}{{ include "janus.merge" (list $match $item) }}{{ else }}{{ $old = append $old $item }}{{ end -}}
    {{- end -}}
    {{- $_ := set $target $key $old -}}
  {{- else if not (kindIs "invalid" $new) -}}
    {{- $_ := set $target $key $new -}}
  {{- end -}}
{{- end -}}
{{- end -}}
