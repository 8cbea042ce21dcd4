package deploy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/yaml"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	sigsyaml "sigs.k8s.io/yaml"
)

// manifest holds the objects of the manifests by kind.
type manifest struct {
	services     []corev1.Service
	configs      []corev1.ConfigMap
	secrets      []corev1.Secret
	ingresses    []networkingv1.Ingress
	routes       []gatewayv1.HTTPRoute
	monitors     []monitoringv1.ServiceMonitor
	alerts       []monitoringv1.PrometheusRule
	policies     []networkingv1.NetworkPolicy
	budgets      []policyv1.PodDisruptionBudget
	claims       []corev1.PersistentVolumeClaim
	jobs         []batchv1.Job
	sets         []appsv1.StatefulSet
	deployments  []appsv1.Deployment
	pods         []corev1.PodTemplateSpec // the pod templates of all objects that run pods
	volumeClaims map[string]bool          // the claims of pod templates, by app name and volume name
}

// read decodes a file. Unknown fields and values of the wrong type fail the test.
func read(t *testing.T, path string) manifest {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	m := manifest{volumeClaims: map[string]bool{}}
	for docs := yaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(b))); ; {
		doc, err := docs.Read()
		if errors.Is(err, io.EOF) {
			return m
		}
		if err != nil {
			t.Fatal(err)
		}
		var meta metav1.TypeMeta
		if err := sigsyaml.Unmarshal(doc, &meta); err != nil {
			t.Fatal(err)
		}
		into := func(v any) {
			t.Helper()
			if err := sigsyaml.UnmarshalStrict(doc, v); err != nil {
				t.Errorf("%s: %s: %v", path, meta.Kind, err)
			}
		}
		switch meta.APIVersion + " " + meta.Kind {
		case " ": // an empty document
		case "v1 Service":
			m.services = append(m.services, corev1.Service{})
			into(&m.services[len(m.services)-1])
		case "v1 ConfigMap":
			m.configs = append(m.configs, corev1.ConfigMap{})
			into(&m.configs[len(m.configs)-1])
		case "v1 Secret":
			m.secrets = append(m.secrets, corev1.Secret{})
			into(&m.secrets[len(m.secrets)-1])
		case "networking.k8s.io/v1 Ingress":
			m.ingresses = append(m.ingresses, networkingv1.Ingress{})
			into(&m.ingresses[len(m.ingresses)-1])
		case "gateway.networking.k8s.io/v1 HTTPRoute":
			m.routes = append(m.routes, gatewayv1.HTTPRoute{})
			into(&m.routes[len(m.routes)-1])
		case "monitoring.coreos.com/v1 ServiceMonitor":
			m.monitors = append(m.monitors, monitoringv1.ServiceMonitor{})
			into(&m.monitors[len(m.monitors)-1])
		case "monitoring.coreos.com/v1 PrometheusRule":
			m.alerts = append(m.alerts, monitoringv1.PrometheusRule{})
			into(&m.alerts[len(m.alerts)-1])
		case "networking.k8s.io/v1 NetworkPolicy":
			m.policies = append(m.policies, networkingv1.NetworkPolicy{})
			into(&m.policies[len(m.policies)-1])
		case "policy/v1 PodDisruptionBudget":
			m.budgets = append(m.budgets, policyv1.PodDisruptionBudget{})
			into(&m.budgets[len(m.budgets)-1])
		case "apps/v1 Deployment":
			var v appsv1.Deployment
			into(&v)
			m.deployments = append(m.deployments, v)
			m.addPod(t, v.Spec.Selector, v.Spec.Template)
		case "apps/v1 StatefulSet":
			var v appsv1.StatefulSet
			into(&v)
			m.sets = append(m.sets, v)
			m.addPod(t, v.Spec.Selector, v.Spec.Template)
			for _, c := range v.Spec.VolumeClaimTemplates {
				m.volumeClaims[c.Name] = true
			}
		case "v1 PersistentVolumeClaim":
			var v corev1.PersistentVolumeClaim
			into(&v)
			m.claims, m.volumeClaims[v.Name] = append(m.claims, v), true
		case "v1 ServiceAccount":
			into(new(corev1.ServiceAccount))
		case "batch/v1 Job":
			var v batchv1.Job
			into(&v)
			m.jobs = append(m.jobs, v)
			m.addPod(t, nil, v.Spec.Template)
		case "batch/v1 CronJob":
			var v batchv1.CronJob
			into(&v)
			m.addScheduledJob(t, v.Spec.JobTemplate.Spec)
		default:
			t.Errorf("%s: %s %s is a kind that this test does not know", path, meta.APIVersion, meta.Kind)
		}
	}
}

func (m *manifest) addScheduledJob(t *testing.T, job batchv1.JobSpec) {
	t.Helper()
	if job.TTLSecondsAfterFinished == nil && len(claims(job.Template)) > 0 {
		t.Errorf("finished pods of %s would keep their claims from being deleted", job.Template.Spec.Containers[0].Name)
	}
	if ttl := job.TTLSecondsAfterFinished; ttl != nil && *ttl < 12*60*60 {
		t.Errorf("if %s fails at night, its log is gone by the morning", job.Template.Spec.Containers[0].Name)
	}
	m.addPod(t, nil, job.Template)
}

func (m *manifest) addPod(t *testing.T, selector *metav1.LabelSelector, pod corev1.PodTemplateSpec) {
	t.Helper()
	if selector != nil && !selects(t, selector, pod) {
		t.Errorf("the selector %v does not select its own pods %v", selector.MatchLabels, pod.Labels)
	}
	m.pods = append(m.pods, pod)
}

func selects(t *testing.T, selector *metav1.LabelSelector, pod corev1.PodTemplateSpec) bool {
	t.Helper()
	s, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		t.Fatal(err)
	}
	return s.Matches(labels.Set(pod.Labels))
}

// Check errors that Kubernetes would detect only at run time: references to missing objects, and
// containers with more privileges than they need.
func TestKubernetes(t *testing.T) {
	files, err := filepath.Glob("../../deploy/kubernetes/*.yml")
	if err != nil || len(files) < 2 {
		t.Fatalf("manifests: %v %v", files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			checkManifest(t, read(t, file))
		})
	}
}

func checkManifest(t *testing.T, m manifest) {
	t.Helper()
	configs := map[string]bool{}
	for _, c := range m.configs {
		configs[c.Name] = true
	}
	for _, s := range m.services {
		selector := maps.Clone(s.Spec.Selector)
		delete(selector, appsv1.StatefulSetPodNameLabel) // Kubernetes adds this label.
		if !anyPod(m, func(p corev1.PodTemplateSpec) bool {
			return selects(t, &metav1.LabelSelector{MatchLabels: selector}, p) && hasPort(p, s.Spec.Ports[0].TargetPort.StrVal)
		}) {
			t.Errorf("service %s selects no pod with the port %s", s.Name, s.Spec.Ports[0].TargetPort.StrVal)
		}
	}
	for _, b := range m.budgets {
		// A budget limits evictions only. To keep a new image from restarting all pods at the same
		// time, a single object must run them.
		n := 0
		for _, p := range m.pods {
			if selects(t, b.Spec.Selector, p) {
				n++
			}
		}
		if n != 1 {
			t.Errorf("disruption budget %s selects the pods of %d workloads, not of one", b.Name, n)
		}
	}
	for _, p := range m.policies {
		if !anyPod(m, func(pod corev1.PodTemplateSpec) bool { return selects(t, &p.Spec.PodSelector, pod) }) {
			t.Errorf("network policy %s selects no pod", p.Name)
		}
		for _, from := range p.Spec.Ingress[0].From {
			if !anyPod(m, func(pod corev1.PodTemplateSpec) bool { return selects(t, from.PodSelector, pod) }) {
				t.Errorf("network policy %s admits %v, which matches no pod", p.Name, from.PodSelector.MatchLabels)
			}
		}
	}
	for _, pod := range m.pods {
		checkPod(t, m, configs, pod)
	}
}

// variable matches the references that Kubernetes expands in arguments.
var variable = regexp.MustCompile(`^\$\((.*)\)$`)

func checkPod(t *testing.T, m manifest, configs map[string]bool, pod corev1.PodTemplateSpec) {
	t.Helper()
	volumes, stays := map[string]bool{}, map[string]bool{} // stays marks the volumes that last as long as the pod
	for name := range m.volumeClaims {
		volumes[name] = true
	}
	for _, v := range pod.Spec.Volumes {
		volumes[v.Name], stays[v.Name] = true, v.EmptyDir != nil
		if v.ConfigMap != nil && !configs[v.ConfigMap.Name] {
			t.Errorf("there is no ConfigMap %s", v.ConfigMap.Name)
		}
		if v.Projected == nil {
			continue
		}
		for _, s := range v.Projected.Sources {
			if s.ConfigMap != nil && !configs[s.ConfigMap.Name] {
				t.Errorf("there is no ConfigMap %s", s.ConfigMap.Name)
			}
		}
	}
	if s := pod.Spec.SecurityContext; s == nil || s.RunAsNonRoot == nil || !*s.RunAsNonRoot || s.SeccompProfile == nil {
		t.Errorf("%v may run as root, or without seccomp", pod.Labels)
	}
	for _, c := range pod.Spec.Containers {
		for _, arg := range c.Args {
			if name := variable.FindStringSubmatch(arg); name != nil && !slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == name[1] }) {
				t.Errorf("container %s has no variable %s", c.Name, name[1])
			}
		}
		detectsEmptyDisk := !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == "data" && !stays[m.Name] })
		for _, mount := range c.VolumeMounts {
			if !volumes[mount.Name] {
				t.Errorf("container %s mounts %s, which is not a volume", c.Name, mount.Name)
			}
			i := slices.Index(c.Args, "--remember")
			detectsEmptyDisk = detectsEmptyDisk || i > 0 && stays[mount.Name] && filepath.Dir(c.Args[i+1]) == mount.MountPath
		}
		if !detectsEmptyDisk && (c.Args[0] == "serve" || c.Args[0] == "node") {
			t.Errorf("container %s would begin an empty store if its disk was not mounted", c.Name)
		}
		for path, probe := range map[string]*corev1.Probe{"/startupz": c.StartupProbe, "/livez": c.LivenessProbe, "/readyz": c.ReadinessProbe} {
			if probe != nil && probe.HTTPGet != nil && strings.TrimSuffix(probe.HTTPGet.Path, "?quorum") != path {
				t.Errorf("container %s asks %s where %s is meant", c.Name, probe.HTTPGet.Path, path)
			}
			if probe != nil && probe.HTTPGet != nil && !hasPort(pod, probe.HTTPGet.Port.StrVal) {
				t.Errorf("container %s has no port %s to probe", c.Name, probe.HTTPGet.Port.StrVal)
			}
			if probe != nil && probe.TCPSocket != nil && !hasPort(pod, probe.TCPSocket.Port.StrVal) {
				t.Errorf("container %s has no port %s to probe", c.Name, probe.TCPSocket.Port.StrVal)
			}
		}
		s := c.SecurityContext
		if s == nil || s.ReadOnlyRootFilesystem == nil || !*s.ReadOnlyRootFilesystem || s.AllowPrivilegeEscalation == nil || *s.AllowPrivilegeEscalation ||
			s.Capabilities == nil || len(s.Capabilities.Drop) == 0 {
			t.Errorf("container %s may do more than it needs", c.Name)
		}
		if c.Resources.Limits.Memory().IsZero() {
			t.Errorf("container %s has no limit of memory", c.Name)
		}
	}
}

func anyPod(m manifest, f func(corev1.PodTemplateSpec) bool) bool {
	for _, p := range m.pods {
		if f(p) {
			return true
		}
	}
	return false
}

func hasPort(p corev1.PodTemplateSpec, name string) bool {
	for _, c := range p.Spec.Containers {
		for _, port := range c.Ports {
			if port.Name == name {
				return true
			}
		}
	}
	return false
}

// Compose's own loader accepts the file, and no service has more privileges than it needs.
func TestCompose(t *testing.T) {
	options, err := cli.NewProjectOptions([]string{"../../deploy/compose/compose.yml"}, cli.WithName("registry"), cli.WithInterpolation(true), cli.WithEnv([]string{"MACHINES=one,two,three"}))
	if err != nil {
		t.Fatal(err)
	}
	project, err := options.LoadProject(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if len(project.Services) != 1 {
		t.Errorf("%d services", len(project.Services))
	}
	for _, s := range project.Services {
		if s.Image != "elliptics-registry:latest" || !s.ReadOnly || len(s.CapDrop) == 0 {
			t.Errorf("service %s: image %s, read only %v, dropped %v", s.Name, s.Image, s.ReadOnly, s.CapDrop)
		}
		for _, v := range s.Volumes {
			if v.Type == "bind" {
				if _, err := os.Stat(v.Source); err != nil {
					t.Errorf("service %s: %v", s.Name, err)
				}
			}
		}
		if listen := s.Environment["REGISTRY_HTTP_ADDR"]; listen == nil || *listen != "127.0.0.1:5000" {
			t.Errorf("service %s is open to other machines", s.Name)
		}
	}
}
