package deploy

import (
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	corev1 "k8s.io/api/core/v1"
)

const defaultSELinuxLevel = "s0:c655,c932"

// checkSELinuxLevels requires the level of each pod that mounts a data or backup volume. Other
// pods, such as the scanner, must keep a level of their own.
func checkSELinuxLevels(t *testing.T, what string, m manifest, level string) {
	t.Helper()
	for _, pod := range m.pods {
		container := pod.Spec.Containers[0]
		want, got := "", ""
		if slices.ContainsFunc(container.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == "data" || m.Name == "backup" }) {
			want = level
		}
		if options := pod.Spec.SecurityContext.SELinuxOptions; options != nil {
			got = options.Level
		}
		if got != want {
			t.Errorf("%s: the pod of %s has the level %q, want %q", what, container.Name, got, want)
		}
	}
}

func TestPodsWithVolumesShareAnSELinuxLevel(t *testing.T) {
	checkSELinuxLevels(t, "cluster.yml", read(t, "../../deploy/kubernetes/cluster.yml"), defaultSELinuxLevel)
	for values, level := range map[string]string{
		"":                                 defaultSELinuxLevel,
		"cluster: {replicas: 3}, ":         defaultSELinuxLevel,
		"nodes: 3, ":                       defaultSELinuxLevel,
		"maintenance: {command: repair}, ": defaultSELinuxLevel,
		"seLinuxLevel: null, ":             defaultSELinuxLevel, // as after --reuse-values
		"seLinuxLevel: 's0:c1,c2', ":       "s0:c1,c2",
		"seLinuxLevel: '', ":               "",
		"userID: '', ":                     "",
	} {
		checkSELinuxLevels(t, values, render(t, "{"+values+allSections[1:]), level)
	}
}

func TestOpenShiftChoosesTheSELinuxLevel(t *testing.T) {
	chart, err := chart()
	if err != nil {
		t.Fatal(err)
	}
	openShift := chartutil.DefaultCapabilities.Copy()
	openShift.APIVersions = slices.Concat(openShift.APIVersions, []string{"security.openshift.io/v1"})
	values, err := chartutil.ToRenderValues(chart, map[string]any{"url": "https://a", "generateSecrets": true}, chartutil.ReleaseOptions{Name: "images", Namespace: "registry"}, openShift)
	if err != nil {
		t.Fatal(err)
	}
	rendered, err := engine.Render(chart, values)
	if err != nil {
		t.Fatal(err)
	}
	checkSELinuxLevels(t, "OpenShift", decode(t, rendered), "")
}

func TestProbesNeedNoClientCertificate(t *testing.T) {
	for tls, isRequired := range map[string]bool{
		"{}":                                    false,
		"{clientauth: require-any-client-cert}": false,
		"{clientcas: [ca.crt]}":                 true,
		"{clientcas: [ca.crt], clientauth: require-and-verify-client-cert}": true,
		"{clientcas: [ca.crt], clientauth: require-any-client-cert}":        true,
		"{clientcas: [ca.crt], clientauth: verify-client-cert-if-given}":    false,
		"{clientcas: [ca.crt], clientauth: request-client-cert}":            false,
	} {
		c := render(t, "{tls: {existingSecret: cert}, config: {http: {tls: "+tls+"}}}").pod(t, "registry").Spec.Containers[0]
		usesHTTP := c.StartupProbe.HTTPGet != nil && c.LivenessProbe.HTTPGet != nil && c.ReadinessProbe.HTTPGet != nil
		usesTCP := c.StartupProbe.TCPSocket != nil && c.LivenessProbe.TCPSocket != nil
		asksLocally := c.ReadinessProbe.Exec != nil && strings.Contains(strings.Join(c.ReadinessProbe.Exec.Command, " "), "health --quorum")
		if usesHTTP == isRequired || usesTCP != isRequired || asksLocally != isRequired {
			t.Errorf("%s: HTTP probes: %v, TCP probes: %v, health command: %v", tls, usesHTTP, usesTCP, asksLocally)
		}
	}
}
