package deploy

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestChartHasLoginsUnlessTheyAreTurnedOff(t *testing.T) {
	const waysOut = "url=http://localhost:5000 for kubectl port-forward, or set auth.enabled=false"
	for _, c := range []struct{ values, refusal string }{
		{"", waysOut},
		{"{service: {type: LoadBalancer}, auth: {teams: true}}", waysOut},
		{"bucket: {url: 's3://a', existingSecret: keys}", waysOut},
		{"env: [{name: TZ, value: UTC}, {name: REGISTRY_AUTH_FILE, value: /a}]", waysOut},
		{"env: [{name: REGISTRY_AUTH, value: none}]", waysOut},
		{"config: {http: {tls: {clientcas: [a], clientauth: verify-client-cert-if-given}}}", waysOut},
		{"config: {http: {tls: {clientcas: [a], clientauth: require-any-client-cert}}}", waysOut},
		{"{url: 'https://a', config: {auth: {accounts: null}}}", "write accounts: {}"},
		{"config: {auth: none}", "set auth.enabled=false"},
		{"config: {auth: {oidc: [{name: a}]}}", "needs access rules"},

		{"url: http://localhost:5000", ""},
		{"auth: {enabled: false}", ""},
		{"tls: {existingSecret: cert}", ""},
		{"configSecret: settings", ""},
		{"envFrom: [{secretRef: {name: logins}}]", ""},
		{"env: [{name: REGISTRY_AUTH_HTPASSWD_PATH, value: /a}]", ""},
		{"env: [{name: REGISTRY_AUTH, valueFrom: {secretKeyRef: {name: a, key: b}}}]", ""},
		{"config: {auth: {token: {realm: 'https://a'}}}", ""},
		{"config: {policy: {access: []}}", ""},
		{"config: {http: {tls: {clientcas: [a]}}}", ""},
	} {
		_, err := templateExactly(t, c.values, nil)
		if (err == nil) != (c.refusal == "") || (err != nil && !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: got %v, want %q", c.values, err, c.refusal)
		}
	}
}

// authVariable returns the value that Kubernetes gives REGISTRY_AUTH in a container, if each Secret
// in envFrom sets it to the Secret's name, and only the given ConfigMaps exist.
func authVariable(c corev1.Container, configs []corev1.ConfigMap) (value string) {
	for _, source := range c.EnvFrom {
		if source.SecretRef != nil {
			value = source.SecretRef.Name
			continue
		}
		if i := slices.IndexFunc(configs, func(m corev1.ConfigMap) bool { return m.Name == source.ConfigMapRef.Name }); i >= 0 {
			value = configs[i].Data["REGISTRY_AUTH"]
		}
	}
	for _, variable := range c.Env {
		if variable.Name == "REGISTRY_AUTH" {
			value = variable.Value
		}
	}
	return value
}

func TestOpenRegistrySaysSoInItsPods(t *testing.T) {
	for _, c := range []struct{ values, pod, check string }{
		{"url: 'https://a'", "", ""},
		{"auth: {enabled: false}", "none", "none"},
		{"auth: {enabled: false}, envFrom: [{configMapRef: {name: other}}]", "none", "none"},
		{"auth: {enabled: false}, envFrom: [{secretRef: {name: logins}}]", "logins", "none"},
		{"auth: {enabled: false}, env: [{name: REGISTRY_AUTH, value: logins}]", "logins", "logins"},
	} {
		m := render(t, "{image: {tag: new}, "+c.values+"}", install(t, "")...)
		if got := authVariable(m.pod(t, "registry").Spec.Containers[0], m.configs); got != c.pod {
			t.Errorf("%s: the registry gets %q, want %q", c.values, got, c.pod)
		}
		if got := authVariable(m.pod(t, "check-config").Spec.Containers[0], nil); got != c.check {
			t.Errorf("%s: the hook gets %q, want %q", c.values, got, c.check)
		}
		for _, config := range m.configs {
			if strings.Contains(config.Data["config.yml"], "none") {
				t.Errorf("%s: an earlier version could not read %s", c.values, config.Data["config.yml"])
			}
		}
	}
}
