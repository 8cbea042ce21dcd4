package deploy

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/crypto/bcrypt"
	chartv2 "helm.sh/helm/v3/pkg/chart"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/fake"
	sigsyaml "sigs.k8s.io/yaml"
)

// installed simulates a Kubernetes cluster with these objects, for the templates' lookup function.
type installed []runtime.Object

func (objects installed) GetClientFor(apiVersion, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	resource := schema.FromAPIVersionAndKind(apiVersion, kind).GroupVersion().WithResource(strings.ToLower(kind) + "s")
	return fake.NewSimpleDynamicClient(lookupScheme(), objects...).Resource(resource), true, nil
}

// lookupScheme has only the API groups that the chart reads, because each fake client copies it.
var lookupScheme = sync.OnceValue(func() *runtime.Scheme {
	scheme := runtime.NewScheme()
	utilruntime.Must(corev1.AddToScheme(scheme))
	utilruntime.Must(appsv1.AddToScheme(scheme))
	return scheme
})

var chart = sync.OnceValues(func() (*chartv2.Chart, error) { return loader.Load("../../deploy/helm") })

// aboutLogins matches the values that decide how clients log in.
var aboutLogins = regexp.MustCompile(`(?m)(^|^\{|, )(url: .?http|(auth|tls):)|\{auth:`)

// template is like templateExactly, but turns logins off for the tests of other subjects.
func template(t *testing.T, values string, cluster installed) (map[string]string, error) {
	t.Helper()
	if !aboutLogins.MatchString(values) {
		values = with(t, values, "auth.enabled")
	}
	return templateExactly(t, values, cluster)
}

// templateExactly returns what the templates render, by path. Values are in YAML.
func templateExactly(t *testing.T, values string, cluster installed) (map[string]string, error) {
	t.Helper()
	chart, err := chart()
	if err != nil {
		t.Fatal(err)
	}
	given, err := chartutil.ReadValues([]byte(values))
	if err != nil {
		t.Fatal(err)
	}
	if _, isSet := given["generateSecrets"]; !isSet && cluster == nil {
		given["generateSecrets"] = true
	}
	all, err := chartutil.ToRenderValues(chart, given, chartutil.ReleaseOptions{Name: "images", Namespace: "registry", IsUpgrade: len(cluster) > 0}, nil)
	if err != nil {
		return nil, err // from values.schema.json
	}
	if cluster == nil {
		return engine.Render(chart, all) // as "helm template" does
	}
	return engine.RenderWithClientProvider(chart, all, cluster)
}

// render returns the objects that Helm would install, after checkManifest.
func render(t *testing.T, values string, cluster ...runtime.Object) manifest {
	t.Helper()
	rendered, err := template(t, values, cluster)
	if err != nil {
		t.Fatal(err)
	}
	return decode(t, rendered)
}

func TestRenderingWithoutAClusterReplacesNoSecret(t *testing.T) {
	const base = "{generateSecrets: false, url: 'https://a', "
	for values, want := range map[string]string{
		"}": "set auth.existingSecret",
		"auth: {existingSecret: users}, cluster: {replicas: 3}}":                         "set cluster.existingSecret",
		"auth: {existingSecret: users}, cluster: {replicas: 3, existingSecret: secret}}": "",
		"auth: {enabled: false}}": "",
	} {
		_, err := templateExactly(t, base+values, nil)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", values, err, want)
		}
		if _, err := templateExactly(t, base+values, installed{}); err != nil {
			t.Errorf("%s, in an empty cluster: %v", values, err)
		}
	}
}

// objects returns the rendered objects as one YAML stream.
func objects(rendered map[string]string) string {
	var docs []string
	for _, name := range slices.Sorted(maps.Keys(rendered)) {
		if strings.HasSuffix(name, ".yaml") && strings.TrimSpace(rendered[name]) != "" {
			docs = append(docs, rendered[name])
		}
	}
	return strings.Join(docs, "\n---\n")
}

func decode(t *testing.T, rendered map[string]string) manifest {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rendered.yml")
	if err := os.WriteFile(file, []byte(objects(rendered)), 0o600); err != nil {
		t.Fatal(err)
	}
	m := read(t, file)
	checkManifest(t, m)
	return m
}

// config is the part of a registry's configuration that the tests read.
type config struct {
	HTTP struct {
		Host string
		TLS  struct{ Certificate, Key string }
	}
	Auth struct {
		HTPasswd *struct{ Realm, Path string }
	}
	Policy struct {
		Access []struct{ Pull, Push, Delete, Admin []string }
	}
}

func (m manifest) config(t *testing.T) (c config) {
	t.Helper()
	if err := sigsyaml.Unmarshal([]byte(m.configs[0].Data["config.yml"]), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

// pod returns the pod template whose first container has the given name.
func (m manifest) pod(t *testing.T, container string) corev1.PodTemplateSpec {
	t.Helper()
	for _, p := range m.pods {
		if p.Spec.Containers[0].Name == container {
			return p
		}
	}
	t.Fatalf("no pod has a container %s", container)
	return corev1.PodTemplateSpec{}
}

// files maps each file under /etc/elliptics-registry to the Secret that provides it. A Secret that
// is mounted entirely has the key "*".
func files(t *testing.T, p corev1.PodTemplateSpec) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, v := range p.Spec.Volumes {
		if v.Name != "config" {
			continue
		}
		for _, s := range v.Projected.Sources {
			if s.Secret != nil && len(s.Secret.Items) == 0 {
				found["*"] = s.Secret.Name
			}
			if s.Secret != nil {
				for _, item := range s.Secret.Items {
					found[item.Path] = s.Secret.Name + "/" + item.Key
				}
			}
		}
	}
	return found
}

func claims(p corev1.PodTemplateSpec) map[string]string {
	found := map[string]string{}
	for _, v := range p.Spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			found[v.Name] = v.PersistentVolumeClaim.ClaimName
		}
	}
	return found
}

func equal[K comparable, V comparable](t *testing.T, what string, got, want map[K]V) {
	t.Helper()
	if !maps.Equal(got, want) {
		t.Errorf("%s: %v, not %v", what, got, want)
	}
}

// The chart renders the same objects as the manifests: by default a registry with a volume, and
// with the value nodes also nodes and registries.
func TestChart(t *testing.T) {
	for name, c := range map[string]struct {
		values string
		pods   int
		config []string
	}{
		"default": {"", 3, []string{"embedded: /var/lib/elliptics-registry", "addr: :5000"}},
		"cluster": {
			"nodes: 3", 4, // registries, nodes and two jobs
			[]string{"- images-elliptics-registry-node-3.images-elliptics-registry-node:1025:2", "groups:\n    - 1\n    - 2\n    - 3\n"},
		},
		"configured": {
			`{config: {log: {level: warn}, auth: {htpasswd: {realm: images}}}, envFrom: [{secretRef: {name: registry}}], imagePullSecrets: [{name: pull}],
			  persistence: {storageClassName: fast}, nodeSelector: {disk: ssd}}`,
			4, []string{"level: warn", "formatter: json", "realm: images"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := render(t, c.values)
			if len(m.pods) != c.pods {
				t.Errorf("%d kinds of pods, %d expected", len(m.pods), c.pods)
			}
			for _, want := range c.config {
				if !strings.Contains(m.configs[0].Data["config.yml"], want) {
					t.Errorf("no %q in the configuration:\n%s", want, m.configs[0].Data["config.yml"])
				}
			}
		})
	}
}

// The members of a cluster find each other through addresses that work before the pods are ready.
// They keep their volumes and their secret when the cluster grows.
func TestChartCluster(t *testing.T) {
	first := render(t, "cluster: {replicas: 1}")
	secret := first.secrets[0]
	if len(secret.Data["cluster.secret"]) != 64 {
		t.Errorf("the secret has %d characters", len(secret.Data["cluster.secret"]))
	}
	secret.Namespace = "registry"
	running := first.sets[0]
	running.Namespace = "registry"
	grown := render(t, "cluster: {replicas: 3}", &secret, &running)
	if string(grown.secrets[0].Data["cluster.secret"]) != string(secret.Data["cluster.secret"]) {
		t.Error("an upgrade replaces the secret")
	}
	set := grown.sets[0]
	if before := first.sets[0].Spec; *set.Spec.Replicas != 3 || set.Name != first.sets[0].Name || set.Spec.ServiceName != before.ServiceName ||
		set.Spec.PodManagementPolicy != before.PodManagementPolicy || set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement {
		t.Errorf("%+v cannot become %+v", before, set.Spec)
	}
	if !reflect.DeepEqual(set.Spec.Template, first.sets[0].Spec.Template) {
		t.Error("the pods restart when the cluster grows")
	}
	equal(t, "files", files(t, grown.pod(t, "registry")), map[string]string{"cluster.secret": secret.Name + "/cluster.secret"})
	for i := range 3 {
		name := fmt.Sprintf("%s-%d", set.Name, i)
		if !strings.Contains(grown.configs[0].Data["config.yml"], "- "+name+"\n") {
			t.Errorf("no %s in the configuration:\n%s", name, grown.configs[0].Data["config.yml"])
		}
		if !slices.ContainsFunc(grown.services, func(s corev1.Service) bool {
			return s.Name == name && s.Spec.Selector[appsv1.StatefulSetPodNameLabel] == name && s.Spec.ClusterIP == "" && s.Spec.PublishNotReadyAddresses
		}) {
			t.Errorf("%s has no stable address: %+v", name, grown.services)
		}
	}
	if len(grown.budgets) != 1 || grown.budgets[0].Spec.MaxUnavailable.IntValue() != 1 {
		t.Errorf("disruption budgets: %+v", grown.budgets)
	}
}

// A registry with a url gets an administrator, whose password survives upgrades. No one else has
// any access.
func TestChartAdministrator(t *testing.T) {
	values := "url: https://registry.example.com"
	m := render(t, values)
	if len(m.secrets) != 1 {
		t.Fatalf("%d Secrets", len(m.secrets))
	}
	users := m.secrets[0]
	name, hash, _ := strings.Cut(string(users.Data["htpasswd"]), ":")
	if err := bcrypt.CompareHashAndPassword([]byte(hash), users.Data["password"]); err != nil || name != "admin" || len(users.Data["password"]) < 20 {
		t.Errorf("%s with a password of %d characters cannot log in: %v", name, len(users.Data["password"]), err)
	}
	equal(t, "files", files(t, m.pod(t, "registry")), map[string]string{"htpasswd": users.Name + "/htpasswd"})
	c := m.config(t)
	if c.HTTP.Host != "https://registry.example.com" || c.Auth.HTPasswd == nil || c.Auth.HTPasswd.Path != "/etc/elliptics-registry/htpasswd" {
		t.Errorf("logins: %+v %+v", c.HTTP, c.Auth.HTPasswd)
	}
	var deleters []string
	for _, r := range c.Policy.Access {
		deleters = append(deleters, r.Delete...)
		if slices.Contains(slices.Concat(r.Pull, r.Push, r.Delete, r.Admin), "anonymous") {
			t.Errorf("anonymous clients have rights: %+v", r)
		}
	}
	if !slices.Equal(deleters, []string{"admin"}) {
		t.Errorf("%q may delete", deleters)
	}

	if users.Annotations["helm.sh/resource-policy"] != "keep" {
		t.Error("uninstalling keeps the images, but deletes the users")
	}
	if again := render(t, values).secrets[0]; string(again.Data["password"]) == string(users.Data["password"]) {
		t.Error("two installations have the same password")
	}
	users.Namespace = "registry"
	users.Data["htpasswd"] = append(users.Data["htpasswd"], "\nbob:…"...) // simulate kubectl edit
	upgraded := render(t, values, &users).secrets[0]
	for key, want := range users.Data {
		if string(upgraded.Data[key]) != string(want) {
			t.Errorf("an upgrade replaces %s", key)
		}
	}
}

// The installation notes explain how to log in.
func TestChartNotes(t *testing.T) {
	const password = "get secret images-elliptics-registry-users"
	for values, want := range map[string]bool{
		"url: https://registry.example.com":                                     true,
		"{url: 'https://registry.example.com', auth: {enabled: false}}":         false,
		"{url: 'https://registry.example.com', auth: {existingSecret: people}}": false,
		"{config: {auth: {htpasswd: {realm: images, path: /etc/people}}}}":      false,
	} {
		rendered, err := template(t, values, nil)
		if err != nil {
			t.Fatal(err)
		}
		notes := rendered["elliptics-registry/templates/NOTES.txt"]
		if strings.Contains(notes, password) != want {
			t.Errorf("%s: notes:\n%s", values, notes)
		}
	}
}

func TestChartAnonymousPulls(t *testing.T) {
	for _, r := range render(t, "{url: 'https://registry.example.com', auth: {anonymousPull: true}}").config(t).Policy.Access {
		if len(r.Admin) == 0 && !slices.Equal(r.Pull, []string{"anonymous"}) || slices.Contains(slices.Concat(r.Push, r.Delete, r.Admin), "anonymous") {
			t.Errorf("the rule %+v does not let anonymous clients pull and nothing else", r)
		}
	}
}

func TestAccountsKeepPasswordsAndRules(t *testing.T) {
	want := render(t, "url: https://a").config(t)
	for _, auth := range []string{"accounts: {}", "accounts: {groups: [a]}", "accounts: {}, oidc: [{name: a}]"} {
		m := render(t, "{url: 'https://a', config: {auth: {"+auth+"}}}")
		if text := m.configs[0].Data["config.yml"]; !reflect.DeepEqual(m.config(t), want) || !strings.Contains(text, "accounts:") {
			t.Errorf("%s:\n%s", auth, text)
		}
	}
}

// Settings of teams under config add to the prefix that auth.teams supplies.
func TestTeamSettingsKeepThePrefix(t *testing.T) {
	for settings, want := range map[string]string{
		"retention: true":          "prefix: teams\n    retention: true",
		"namespaces: [legacy/etl]": "- legacy/etl\n    prefix: teams",
		"prefix: groups":           "prefix: groups",
	} {
		m := render(t, "{url: 'https://a', auth: {teams: true}, config: {policy: {teams: {"+settings+"}}}}")
		if text := m.configs[0].Data["config.yml"]; !strings.Contains(text, want) {
			t.Errorf("%s:\n%s", settings, text)
		}
	}
}

// The chart cannot see a password file in the environment, whose users would get the chart's rules.
func TestChartDoesNotGuessWhoMayLogIn(t *testing.T) {
	const (
		accounts = "config: {auth: {accounts: {}}}"
		refusal  = "name your file in config.auth.htpasswd"
	)
	for _, environment := range []string{
		"envFrom: [{secretRef: {name: logins}}]",
		"env: [{name: REGISTRY_AUTH, valueFrom: {secretKeyRef: {name: logins, key: auth}}}]",
	} {
		for others, want := range map[string]string{
			accounts: refusal,
			accounts + ", auth: {anonymousPull: true}":                       refusal,
			accounts + ", auth: {passwordFile: environment}":                 "passwordFile",
			accounts + ", auth: {teams: true}":                               "",
			accounts + ", auth: {existingSecret: people}":                    "",
			"auth: {passwordFile: '', anonymousPull: true}":                  "",
			"config: {auth: {accounts: {}, oidc: [{name: a}]}}":              "",
			"config: {auth: {accounts: {}, htpasswd: {realm: a, path: /a}}}": "",
		} {
			_, err := template(t, fmt.Sprintf("{url: 'https://a', %s, %s}", environment, others), nil)
			if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s, %s: got the error %v, want %q", environment, others, err, want)
			}
		}
	}
}

// The chart does not override an auth section in the user's configuration.
func TestChartKeepsOwnLogins(t *testing.T) {
	for _, values := range []string{
		"", "{url: 'https://registry.example.com', auth: {enabled: false}}",
		"{url: 'https://registry.example.com', config: {auth: {token: {realm: 'https://auth.example.com'}}}}",
	} {
		m := render(t, values)
		if c := m.config(t); len(m.secrets) > 0 || c.Auth.HTPasswd != nil || c.Policy.Access != nil {
			t.Errorf("%s: unexpected users: %+v", values, c)
		}
	}
}

// No way of logging in, and no additional rule, changes who the administrators are.
func TestChartKeepsAdministrators(t *testing.T) {
	const (
		oidc     = "auth: {oidc: [{name: company, issuer: 'https://login.example.com', audience: registry}]}"
		htpasswd = "auth: {htpasswd: {realm: images, path: /etc/people}}"
		rules    = "policy: {access: [{name: shop, repositories: [shop/**], push: [bob]}]}"
	)
	for _, config := range []string{"", oidc, htpasswd, rules, oidc + ", " + rules, htpasswd + ", " + rules} {
		c := render(t, "{url: 'https://registry.example.com', auth: {admins: [ann]}, config: {"+config+"}}").config(t)
		var admins, deleters, pushers []string
		for _, r := range c.Policy.Access {
			admins, deleters, pushers = append(admins, r.Admin...), append(deleters, r.Delete...), append(pushers, r.Push...)
		}
		wantPushers := []string{"users"}
		if strings.Contains(config, rules) {
			wantPushers = []string{"bob", "ann"}
		}
		if !slices.Equal(admins, []string{"ann"}) || !slices.Equal(deleters, admins) || !slices.Equal(pushers, wantPushers) {
			t.Errorf("%s: administrators %q, %q may delete, and %q may push", config, admins, deleters, pushers)
		}
	}
	for admins, want := range map[string]bool{"[admin, 'company:ann']": true, "['company:ann']": false} {
		c := render(t, "{url: 'https://registry.example.com', auth: {admins: "+admins+"}, config: {"+oidc+"}}").config(t)
		if got := c.Auth.HTPasswd != nil; got != want {
			t.Errorf("with single sign-on and the administrators %s, a password file exists: %v", admins, got)
		}
	}
}

// The default of auth.admins adds no rule to the user's rules, and no login to the user's logins.
func TestChartDefaultsGrantNothing(t *testing.T) {
	const rules = "policy: {access: [{name: shop, repositories: [shop/**], push: [bob]}]}"
	for _, auth := range []string{
		"", "auth: {oidc: [{name: company, issuer: 'https://login.example.com', audience: registry}]},",
		"auth: {htpasswd: {realm: images, path: /etc/people}},",
	} {
		c := render(t, "{url: 'https://registry.example.com', config: {"+auth+rules+"}}").config(t)
		if len(c.Policy.Access) != 1 {
			t.Errorf("%s the chart has added to the rules: %+v", auth, c.Policy.Access)
		}
		if m := render(t, "{url: 'https://registry.example.com', config: {"+auth+"}}"); auth != "" && len(m.secrets) > 0 {
			t.Errorf("%s the chart has added the user admin", auth)
		}
	}
}

func TestChartExistingSecrets(t *testing.T) {
	m := render(t, "{nodes: 3, auth: {existingSecret: people, admins: [alice]}, tls: {existingSecret: cert}}")
	want := map[string]string{"htpasswd": "people/htpasswd", "tls.crt": "cert/tls.crt", "tls.key": "cert/tls.key"}
	for _, name := range []string{"registry", "fsck", "scrub"} { // all read the configuration, which names these files
		equal(t, name, files(t, m.pod(t, name)), want)
	}
	c := m.config(t)
	if c.HTTP.TLS.Certificate != "/etc/elliptics-registry/tls.crt" || c.HTTP.TLS.Key != "/etc/elliptics-registry/tls.key" || !slices.Equal(c.Policy.Access[0].Delete, []string{"alice"}) {
		t.Errorf("%+v", c)
	}
	if p := m.pod(t, "registry").Spec.Containers[0].ReadinessProbe; p.HTTPGet.Scheme != corev1.URISchemeHTTPS {
		t.Errorf("a registry with a certificate is probed with %s", p.HTTPGet.Scheme)
	}

	m = render(t, "{configSecret: settings, url: 'https://registry.example.com'}")
	equal(t, "configuration", files(t, m.pod(t, "registry")), map[string]string{"*": "settings"})
	if len(m.configs)+len(m.secrets) > 0 {
		t.Error("there is a second configuration")
	}
}

// The ingress limits neither the size nor the duration of a layer transfer.
func TestChartPublic(t *testing.T) {
	m := render(t, `{url: "https://registry.example.com", ingress: {enabled: true, className: nginx, tlsSecret: cert, annotations: {cert-manager.io/cluster-issuer: acme}},
	  httpRoute: {enabled: true, parentRefs: [{name: public, namespace: gateways}]}}`)
	service := m.services[0]
	in := m.ingresses[0]
	backend := in.Spec.Rules[0].HTTP.Paths[0].Backend.Service
	if in.Spec.Rules[0].Host != "registry.example.com" || in.Spec.TLS[0].SecretName != "cert" || *in.Spec.IngressClassName != "nginx" ||
		backend.Name != service.Name || backend.Port.Name != service.Spec.Ports[0].Name {
		t.Errorf("ingress: %+v", in.Spec)
	}
	for key, want := range map[string]string{
		"nginx.ingress.kubernetes.io/proxy-body-size": "0", "nginx.ingress.kubernetes.io/proxy-request-buffering": "off",
		"nginx.org/client-max-body-size": "0", "cert-manager.io/cluster-issuer": "acme",
	} {
		if in.Annotations[key] != want {
			t.Errorf("%s is %q, not %q", key, in.Annotations[key], want)
		}
	}
	route := m.routes[0].Spec
	rule := route.Rules[0]
	if route.Hostnames[0] != "registry.example.com" || route.ParentRefs[0].Name != "public" || string(rule.BackendRefs[0].Name) != service.Name ||
		*rule.BackendRefs[0].Port != service.Spec.Ports[0].Port || *rule.Timeouts.Request != "0s" {
		t.Errorf("route: %+v", route)
	}
}

// Prometheus finds the metrics, under the name that the alerts expect.
func TestChartMonitoring(t *testing.T) {
	m := render(t, "{service: {type: LoadBalancer}, metrics: {serviceMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}}}")
	monitor := m.monitors[0]
	found := 0
	for _, s := range m.services {
		selected, err := metav1.LabelSelectorAsSelector(&monitor.Spec.Selector)
		if err != nil {
			t.Fatal(err)
		}
		if !selected.Matches(labels.Set(s.Labels)) {
			continue
		}
		found++
		if s.Spec.Ports[0].Name != monitor.Spec.Endpoints[0].Port || s.Labels[monitor.Spec.JobLabel] != "elliptics-registry" || s.Spec.Type != "" {
			t.Errorf("service of the metrics: %v %+v", s.Labels, s.Spec)
		}
	}
	if found != 1 || monitor.Labels["release"] != "prometheus" || m.alerts[0].Labels["release"] != "prometheus" {
		t.Errorf("%d services have metrics; labels %v, %v", found, monitor.Labels, m.alerts[0].Labels)
	}
	if len(m.alerts[0].Spec.Groups[0].Rules) < 10 {
		t.Errorf("alerts: %+v", m.alerts[0].Spec)
	}
	dashboard, err := os.ReadFile("../../deploy/monitoring/dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(m.configs, func(c corev1.ConfigMap) bool {
		return c.Labels["grafana_dashboard"] == "1" && strings.TrimSpace(c.Data["elliptics-registry.json"]) == strings.TrimSpace(string(dashboard))
	}) {
		t.Error("no dashboard")
	}
}

// Another installation's targets must not hide that this one has none.
func TestChartScopesOutageAlert(t *testing.T) {
	m := render(t, "{metrics: {serviceMonitor: true, recommendedAlerts: true}}")
	outage := m.alerts[0].Spec.Groups[0].Rules[0].Expr.String()
	if !strings.Contains(outage, `service="images-elliptics-registry-metrics"})`) {
		t.Errorf("RegistryOutage: %s", outage)
	}
}

// A backup job reads a single registry's volume directly, and connects to standalone nodes over the
// network.
func TestChartBackup(t *testing.T) {
	for values, want := range map[string]map[string]string{
		"{backup: {enabled: true}}":                                         {"backup": "images-elliptics-registry-backup", "data": "data-images-elliptics-registry-0"},
		"{backup: {enabled: true}, persistence: {existingClaim: old}}":      {"backup": "images-elliptics-registry-backup", "data": "old"},
		"{backup: {enabled: true}, cluster: {replicas: 3}}":                 {"backup": "images-elliptics-registry-backup", "data": "data-images-elliptics-registry-0"},
		"{backup: {enabled: true, existingClaim: mine, keep: 3}, nodes: 3}": {"backup": "mine"},
	} {
		m := render(t, values)
		equal(t, values, claims(m.pod(t, "backup")), want)
		if own := want["backup"] != "mine"; m.volumeClaims[want["backup"]] != own {
			t.Errorf("%s: claims %v", values, m.volumeClaims)
		}
	}
}

func TestChartScanner(t *testing.T) {
	m := render(t, "{url: 'https://a.example', scanner: {enabled: true, image: mine, with: trivy, existingSecret: token}}")
	const want = "scan https://a.example --with trivy --every 10s --token-file /etc/scanner/token"
	if got := strings.Join(m.pod(t, "scanner").Spec.Containers[0].Args, " "); got != want {
		t.Errorf("the scanner runs %q, not %q", got, want)
	}
	if config := m.configs[0].Data["config.yml"]; !strings.Contains(config, "scan:\n    - robot:scanner") {
		t.Errorf("no rule permits scans:\n%s", config)
	}
}

func TestChartScannerJobs(t *testing.T) {
	for values, want := range map[string]struct{ requests, lastArgs string }{
		"jobs: 1":  {"100m 512Mi", "/etc/scanner/token"},
		"jobs: 4":  {"4 2Gi", "--jobs 4"},
		"jobs: 16": {"16 4Gi", "--jobs 16"},
		"jobs: 4, resources: {requests: {cpu: 2}, limits: {memory: 1Gi}}": {"2 512Mi", "--jobs 4"},
	} {
		m := render(t, "{url: 'https://a.example', image: {tag: '1.0'}, scanner: {enabled: true, existingSecret: token, "+values+"}}")
		c := m.pod(t, "scanner").Spec.Containers[0]
		if got := c.Resources.Requests.Cpu().String() + " " + c.Resources.Requests.Memory().String(); got != want.requests {
			t.Errorf("%s: the requests are %s", values, got)
		}
		if !strings.HasSuffix(strings.Join(c.Args, " "), want.lastArgs) || !strings.HasSuffix(c.Image, ":1.0-grype") {
			t.Errorf("%s: the scanner runs %v in %s", values, c.Args, c.Image)
		}
	}
}

func TestChartExistingClaim(t *testing.T) {
	m := render(t, "{persistence: {existingClaim: old}}")
	equal(t, "claims", claims(m.pod(t, "registry")), map[string]string{"data": "old"})
	if len(m.volumeClaims) > 0 {
		t.Errorf("new claims: %v", m.volumeClaims)
	}
}

func TestChartScheduling(t *testing.T) {
	m := render(t, `{nodes: 3, priorityClassName: high, podAnnotations: {team: infra}, service: {type: NodePort, nodePort: 30500, annotations: {lb: internal}},
	  affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]}}},
	  extraVolumes: [{name: ca, secret: {secretName: ca}}], extraVolumeMounts: [{name: ca, mountPath: /etc/ca}]}`)
	for _, name := range []string{"registry", "node"} {
		p := m.pod(t, name)
		if a := p.Spec.Affinity; a.NodeAffinity == nil || a.PodAntiAffinity == nil || p.Spec.PriorityClassName != "high" || p.Annotations["team"] != "infra" {
			t.Errorf("%s: %+v %q %v", name, a, p.Spec.PriorityClassName, p.Annotations)
		}
	}
	for _, name := range []string{"registry", "fsck"} {
		if mounts := m.pod(t, name).Spec.Containers[0].VolumeMounts; !slices.ContainsFunc(mounts, func(v corev1.VolumeMount) bool { return v.MountPath == "/etc/ca" }) {
			t.Errorf("%s lacks the volume ca", name)
		}
	}
	if s := m.services[len(m.services)-1]; s.Spec.Ports[0].NodePort != 30500 || s.Annotations["lb"] != "internal" {
		t.Errorf("service: %+v", s)
	}
}

// Inconsistent values are rejected with a message that names what is missing.
func TestChartRefuses(t *testing.T) {
	for values, want := range map[string]string{
		"{auth: {existingSecret: people}}":                                 "set url to the address where clients log in, such as http://images-elliptics-registry.registry:5000",
		"{scanner: {enabled: true, image: a, existingSecret: b}}":          "scanner needs url",
		"{auth: {admins: ['a:ann']}, config: {auth: {oidc: [{name: a}]}}}": "every user could delete",
		"{persistence: {enabled: false}, bucket: {url: 's3://images/a'}}":  "set bucket.restore",
		"{persistence: {enabled: false}, cluster: {replicas: 3}}":          "needs a persistent volume",
		"{ingress: {enabled: true}}":                                       "need url",
		"{url: 'https://a.example', httpRoute: {enabled: true}}":           "name a gateway",
		"{nodes: 3, cluster: {replicas: 3}}":                               "set one to 0",
		"{cluster: {replicas: 3}, persistence: {existingClaim: old}}":      "data-images-elliptics-registry-0",
		"{nodes: 3, persistence: {existingClaim: old}}":                    "data-images-elliptics-registry-node-1",
	} {
		if _, err := template(t, values, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; %q expected", values, err, want)
		}
	}
}
