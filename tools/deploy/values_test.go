package deploy

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v3/pkg/chartutil"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const notesFile = "elliptics-registry/templates/NOTES.txt"

// allSections turns on every optional part of the chart.
const allSections = `{url: "https://registry.example.com", service: {type: LoadBalancer}, ingress: {enabled: true},
  httpRoute: {enabled: true, parentRefs: [{name: public}]}, backup: {enabled: true}, scanner: {enabled: true, image: a, existingSecret: b},
  probe: {enabled: true, existingSecret: c}}`

// change is a new setting for a value, and the text that must then appear in the rendered objects.
// With the prefix "-", the text must disappear. Some values need another one.
type change struct{ value, effect, needs string }

var changes = map[string]change{
	"affinity":                     {value: "{nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 77}]}}", effect: `"weight":77`},
	"auth.admins":                  {value: "[ann]", effect: "admin:\n        - ann"},
	"auth.anonymousPull":           {value: "true", effect: "pull:\n        - anonymous"},
	"auth.enabled":                 {value: "false", effect: "REGISTRY_AUTH"},
	"auth.existingSecret":          {value: "people", effect: "{name: people, items: [{key: htpasswd"},
	"auth.teams":                   {value: "true", effect: "prefix: teams"},
	"backup.enabled":               {value: "false", effect: "---snapshot"},
	"backup.existingClaim":         {value: "mine", effect: "claimName: mine"},
	"backup.keep":                  {value: "3", effect: `"--keep","3"`},
	"backup.schedule":              {value: "1 2 * * *", effect: `schedule: "1 2 * * *"`},
	"backup.size":                  {value: "7Gi", effect: "storage: 7Gi"},
	"backup.storageClassName":      {value: "slow", effect: "storageClassName: slow"},
	"bucket.askowner":              {value: "false", effect: "askowner: false", needs: "bucket.url"},
	"bucket.credentials":           {value: "aws", effect: "credentials: aws", needs: "bucket.url"},
	"bucket.endpoint":              {value: "https://s3.example.com", effect: "endpoint: https://s3.example.com", needs: "bucket.url"},
	"bucket.existingSecret":        {value: "keys", effect: `{"secretRef":{"name":"keys"}}`, needs: "bucket.url"},
	"bucket.history":               {value: "30d", effect: "history: 30d", needs: "bucket.url"},
	"bucket.local":                 {value: "200GiB", effect: "local: 200GiB", needs: "bucket.url"},
	"bucket.region":                {value: "garage", effect: "region: garage", needs: "bucket.url"},
	"bucket.restore":               {value: "true", effect: "restore: true", needs: "bucket.url"},
	"bucket.url":                   {value: "s3://images/a", effect: "url: s3://images/a"},
	"cluster.existingSecret":       {value: "peers", effect: "{name: peers, items: [{key: cluster.secret"},
	"cluster.replicas":             {value: "5", effect: "replicas: 5"},
	"config":                       {value: "{log: {level: warn}}", effect: "level: warn"},
	"configSecret":                 {value: "other", effect: "secret: {name: other}"},
	"env":                          {value: "[{name: TZ, value: UTC}]", effect: `env: [{"name":"TZ"`},
	"envFrom":                      {value: "[{secretRef: {name: more}}]", effect: `envFrom: [{"secretRef":{"name":"more"}}`},
	"extraVolumeMounts":            {value: "[{name: ca, mountPath: /etc/ca}]", effect: "mountPath: /etc/ca", needs: "extraVolumes"},
	"extraVolumes":                 {value: "[{name: ca, secret: {secretName: ca}}]", effect: "secretName: ca"},
	"fullnameOverride":             {value: "short", effect: "name: short\n"},
	"httpRoute.annotations":        {value: "{route: a}", effect: `"route":"a"`},
	"httpRoute.enabled":            {value: "false", effect: "-kind: HTTPRoute"},
	"httpRoute.parentRefs":         {value: "[{name: inner}]", effect: `parentRefs: [{"name":"inner"}]`},
	"httpRoute.timeout":            {value: "9m", effect: "request: 9m"},
	"image.pullPolicy":             {value: "Always", effect: "-IfNotPresent"},
	"image.repository":             {value: "a.example/b", effect: "-ghcr.io"},
	"image.tag":                    {value: "v7", effect: `registry:v7"`},
	"imagePullSecrets":             {value: "[{name: pull}]", effect: `imagePullSecrets: [{"name":"pull"}]`},
	"ingress.annotations":          {value: "{ingress: a}", effect: `"ingress":"a"`},
	"ingress.className":            {value: "nginx", effect: "ingressClassName: nginx"},
	"ingress.enabled":              {value: "false", effect: "-kind: Ingress"},
	"ingress.tlsSecret":            {value: "cert", effect: "secretName: cert"},
	"maintenance.command":          {value: "cluster  recover", effect: `args: ["cluster","recover"]`},
	"maintenance.drill":            {value: "2 3 * * *", effect: `schedule: "2 3 * * *"`, needs: "bucket.url"},
	"maintenance.fsck":             {value: `""`, effect: "suspend: true"},
	"maintenance.pod":              {value: "2", effect: "claimName: data-images-elliptics-registry-2", needs: "maintenance.command"},
	"maintenance.rate":             {value: "1MiB", effect: "-50MiB"},
	"maintenance.scrub":            {value: "3 4 * * *", effect: `schedule: "3 4 * * *"`},
	"metrics.alerts":               {value: "true", effect: "kind: PrometheusRule"},
	"metrics.dashboard":            {value: "true", effect: "grafana_dashboard"},
	"metrics.enabled":              {value: "true", effect: "addr: :5001"},
	"metrics.labels":               {value: "{release: a}", effect: `"release":"a"`, needs: "metrics.serviceMonitor"},
	"metrics.recommendedAlerts":    {value: "true", effect: `cronjob="images-elliptics-registry-probe"`},
	"metrics.serviceMonitor":       {value: "true", effect: "kind: ServiceMonitor"},
	"nodeSelector":                 {value: "{disk: ssd}", effect: `nodeSelector: {"disk":"ssd"}`},
	"nodes":                        {value: "5", effect: "replicas: 5"},
	"persistence.enabled":          {value: "false", effect: "-volumeClaimTemplates", needs: "backup.enabled"},
	"persistence.existingClaim":    {value: "old", effect: "claimName: old"},
	"persistence.size":             {value: "7Gi", effect: "storage: 7Gi"},
	"persistence.storageClassName": {value: "fast", effect: "storageClassName: fast"},
	"podAnnotations":               {value: "{pod: a}", effect: `"pod":"a"`},
	"podLabels":                    {value: "{team: a, app.kubernetes.io/name: other}", effect: `"team":"a"`},
	"priorityClassName":            {value: "high", effect: "priorityClassName: high"},
	"replicas":                     {value: "4", effect: "replicas: 4"},
	"probe.enabled":                {value: "false", effect: "-name: probe"},
	"probe.existingSecret":         {value: "mine", effect: "secretName: mine"},
	"probe.flags":                  {value: "[--read-only]", effect: `"/etc/probe/token","--read-only"]`},
	"probe.repository":             {value: "'ops/check:eu'", effect: `"ops/check:eu"`},
	"probe.schedule":               {value: "7 * * * *", effect: `schedule: "7 * * * *"`},
	"resources":                    {value: "{limits: {memory: 3Gi}}", effect: `"memory":"3Gi"`},
	"scanner.enabled":              {value: "false", effect: "-name: scanner"},
	"scanner.env":                  {value: "[{name: DB, value: a}]", effect: `"name":"DB"`},
	"scanner.existingSecret":       {value: "token", effect: "secretName: token"},
	"scanner.image":                {value: "mine", effect: `image: "mine"`},
	"scanner.jobs":                 {value: "3", effect: `jobs, "3"`},
	"scanner.resources":            {value: "{limits: {memory: 9Gi}}", effect: `"memory":"9Gi"`},
	"scanner.with":                 {value: "trivy", effect: "with, trivy"},
	"seLinuxLevel":                 {value: "'s0:c1,c2'", effect: "-c655"},
	"service.annotations":          {value: "{service: a}", effect: `"service":"a"`},
	"service.nodePort":             {value: "30500", effect: "nodePort: 30500"},
	"service.onlyPod":              {value: "images-elliptics-registry-1", effect: "publishNotReadyAddresses: true\n  selector: {\"app"},
	"service.port":                 {value: "443", effect: "-port: 5000"},
	"service.type":                 {value: "NodePort", effect: "type: NodePort"},
	"serviceAccount.annotations":   {value: "{role: a}", effect: `"role":"a"`},
	"serviceAccount.create":        {value: "true", effect: "kind: ServiceAccount"},
	"serviceAccount.name":          {value: "mine", effect: "serviceAccountName: mine"},
	"tls.existingSecret":           {value: "cert", effect: `backend-protocol":"HTTPS"`},
	"tolerations":                  {value: "[{key: storage, operator: Exists}]", effect: `tolerations: [{"key":"storage"`},
	"topologySpreadConstraints":    {value: "[{topologyKey: rack}]", effect: `"topologyKey":"rack"`},
	"url":                          {value: "https://other.example.com", effect: "host: https://other.example.com"},
	"userID":                       {value: "1000620000", effect: "-65532"},

	"service.externalTrafficPolicy":    {value: "Local", effect: "externalTrafficPolicy: Local"},
	"service.loadBalancerSourceRanges": {value: "[10.0.0.0/8]", effect: `loadBalancerSourceRanges: ["10.0.0.0/8"]`},
}

// schemaPaths returns the path of every value in the schema.
func schemaPaths(t *testing.T) (paths []string) {
	t.Helper()
	type node struct{ Properties map[string]node }
	chart, err := chart()
	if err != nil {
		t.Fatal(err)
	}
	var root node
	if err := json.Unmarshal(chart.Schema, &root); err != nil {
		t.Fatal(err)
	}
	delete(root.Properties, "global") // These two belong to a parent chart.
	delete(root.Properties, "enabled")
	delete(root.Properties["auth"].Properties, "passwordFile") // It must be empty.
	for key, section := range root.Properties {
		if len(section.Properties) == 0 {
			paths = append(paths, key)
		}
		for child := range section.Properties {
			paths = append(paths, key+"."+child)
		}
	}
	slices.Sort(paths)
	return paths
}

// with returns the values after the change of one path, in YAML.
func with(t *testing.T, values, path string) string {
	t.Helper()
	base, err := chartutil.ReadValues([]byte(values))
	if err != nil {
		t.Fatal(err)
	}
	changed, err := chartutil.ReadValues([]byte(strings.Replace(path, ".", ":\n  ", 1) + ": " + changes[path].value))
	if err != nil {
		t.Fatal(err)
	}
	text, err := chartutil.Values(chartutil.CoalesceTables(changed, base)).YAML()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// In every mode, a value has its effect, or Helm's output names the value.
func TestEveryValueHasItsEffect(t *testing.T) {
	// secretHooks acts only on a new installation, which TestRollbackKeepsSecrets imitates.
	// parallelPods is implied in most modes, and has its own test.
	testedElsewhere := []string{"generateSecrets", "secretHooks", "parallelPods"}
	paths := slices.DeleteFunc(schemaPaths(t), func(path string) bool { return slices.Contains(testedElsewhere, path) })
	if tested := slices.Sorted(maps.Keys(changes)); !slices.Equal(paths, tested) {
		t.Fatalf("the schema has the values\n%v\nbut the test changes\n%v", paths, tested)
	}
	// An existing password saves the time for bcrypt.
	users := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "registry", Name: "images-elliptics-registry-users"}, Data: map[string][]byte{"htpasswd": {1}},
	}
	effective := map[string]bool{}
	for _, mode := range []string{"", "cluster: {replicas: 3}, ", "nodes: 3, ", "configSecret: settings, "} {
		base := "{" + mode + allSections[1:]
		unchanged := map[string]string{} // the rendered objects, by the value that a change needs
		for _, path := range paths {
			c, values := changes[path], base
			if c.needs != "" {
				values = with(t, base, c.needs)
			}
			if _, ok := unchanged[c.needs]; !ok {
				before, _ := template(t, values, installed{users}) // The change below reports the error.
				unchanged[c.needs] = objects(before)
			}
			after, err := template(t, with(t, values, path), installed{users})
			if err != nil {
				if !strings.Contains(err.Error(), path) && (c.needs == "" || !strings.Contains(err.Error(), c.needs)) {
					t.Errorf("%s%s is refused without being named: %v", mode, path, err)
				}
				continue
			}
			decode(t, after)
			text, disappears := strings.CutPrefix(c.effect, "-")
			was, is := strings.Count(unchanged[c.needs], text), strings.Count(objects(after), text)
			works := disappears && was > 0 && is == 0 || !disappears && is > was
			if reported := strings.Contains(after[notesFile], "WARNING: "+path+" has no effect"); works == reported {
				t.Errorf("%s%s: has its effect: %v; is reported as having none: %v", mode, path, works, reported)
			}
			effective[path] = effective[path] || works
		}
	}
	for _, path := range paths {
		if !effective[path] {
			t.Errorf("%s has no effect in any mode", path)
		}
	}
}

func TestChartWarns(t *testing.T) {
	for values, want := range map[string]string{
		allSections: "",
		"{x-small: &s {cpu: 123m}, resources: {requests: *s}, image: {tag: '1.10'}}":   "",
		"config: {version: 0.1, policy: {retention: [{newest: 5, except: ['1.10']}]}}": "",

		"{url: 'https://a', config: {policy: {access: [{pull: [bob]}]}}}":                                    "Nobody can manage",
		"{url: 'https://a', config: {auth: {oidc: [{signin: true}]}, policy: {access: [{admin: [admin]}]}}}": "Nobody can manage",
		"{url: 'https://a', config: {policy: {access: [{admin: [ann]}]}}}":                                   "admin is not an administrator",
		"{url: 'https://a', config: {policy: {groups: {ops: [admin]}, access: [{admin: 'group:ops'}]}}}":     "",

		"{url: 'https://a', auth: {admins: ['robot:ops']}, config: {auth: {oidc: [{name: k8s}]}}}": "",

		"{config: {auth: {accounts: null, token: {realm: a}}}}":                                   "accounts are off",
		"{env: [{name: REGISTRY_AUTH_HTPASSWD_PATH, value: /a}], config: {auth: {accounts: {}}}}": "Every user can delete images",

		"{nodes: 3, config: {http: {tls: {clientcas: [a]}}}}": "cannot pass their probes",
		"{config: {http: {tls: {clientcas: [a]}}}}":           "",

		"{url: 'https://a', nodes: 3}":                           "its own audit trail",
		"{url: 'https://a', nodes: 3, bucket: {url: 's3://a'}}":  "",
		"{url: 'https://a', nodes: 3, config: {log: {keep: 0}}}": "",

		"{small: &s {cpu: 123m}, resources: {requests: *s}}":         "small has no effect",
		"config: {auth: {htpasswd: {path: /a}}}":                     "Every user can delete images",
		"{url: 'https://a', config: {auth: {oidc: [{}]}}}":           "Nobody can delete images",
		"persistence: null":                                          "",
		"persistence: {enabled: false}":                              "All images are lost",
		"{persistence: {enabled: false}, maintenance: {rate: 1MiB}}": "maintenance.rate has no effect",
		"maintenance: null":                                          "",
		"image: {tag: 1.10}":                                         "image.tag as 1.1.",
		"image: {tag: 0123}":                                         "image.tag as 83.",
		"config: {policy: {retention: [{except: [a, 1.0]}]}}":        "config.policy.retention[0].except[1] as 1.",
		"config: {follow: [{tags: [no]}]}":                           "config.follow[0].tags[0] as false.",
		"auth: {enabled: false, admins: [ann]}":                      "auth.admins has no effect without url",
		"bucket: {region: garage}":                                   "bucket.region has no effect without bucket.url",
		"persistence: {existingClaim: old, size: 1Ti}":               "persistence.size has no effect",
		"{url: 'https://a', auth: {anonymousPull: true}, config: {policy: {access: [{}]}}}": "auth.anonymousPull has no effect",
	} {
		rendered, err := template(t, values, nil)
		if err != nil {
			t.Fatalf("%s: %v", values, err)
		}
		if _, warnings, _ := strings.Cut(rendered[notesFile], "WARNING"); !strings.Contains(warnings, want) || want == "" && warnings != "" {
			t.Errorf("%s: got the warnings %q, want %q", values, warnings, want)
		}
	}
}

// The templates have their own list of the top-level keys, and must know each default.
func TestDefaultsCauseNoWarning(t *testing.T) {
	rendered, err := template(t, "{global: {}, enabled: true}", nil)
	if err != nil || strings.Contains(rendered[notesFile], "WARNING") {
		t.Errorf("%v\n%s", err, rendered[notesFile])
	}
}
