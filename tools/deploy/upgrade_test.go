package deploy

import (
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// newNamespace holds the object that Kubernetes creates in every namespace.
var newNamespace = installed{&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "registry", Name: "kube-root-ca.crt"}}}

// install returns the objects that the guards read after "helm install" with these values.
func install(t *testing.T, values string) installed {
	t.Helper()
	return running(render(t, values, newNamespace...))
}

// running returns the objects of a manifest after it was applied. All pods are ready.
func running(m manifest) (objects installed) {
	for _, set := range m.sets {
		objects = append(objects, &set)
		for i := range *set.Spec.Replicas {
			if set.Spec.Ordinals != nil {
				i += set.Spec.Ordinals.Start
			}
			objects = append(objects, &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: set.Name + "-" + string('0'+i)}, Spec: set.Spec.Template.Spec,
				Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
			})
		}
	}
	for _, deployment := range m.deployments {
		objects = append(objects, &deployment)
	}
	for _, service := range m.services {
		objects = append(objects, &service)
	}
	for _, claim := range m.claims {
		objects = append(objects, &claim)
	}
	for _, config := range m.configs {
		objects = append(objects, &config)
	}
	for _, o := range objects {
		o.(metav1.Object).SetNamespace("registry")
	}
	return append(objects, newNamespace...)
}

func TestChartRefusesUpgradesThatWouldFail(t *testing.T) {
	const orphan = "kubectl -n registry delete statefulset images-elliptics-registry --cascade=orphan"
	for _, c := range []struct{ from, to, want string }{
		{"", "cluster: {replicas: 3}", "cluster.replicas=1 first"},
		{"", "config: {auth: {accounts: {}}}", "set url"},
		{"", "service: {externalTrafficPolicy: Local}", "needs service.type"},
		{"", "service: {type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}", "needs service.type LoadBalancer"},
		{"", "persistence: {enabled: false}", orphan},
		{"persistence: {enabled: false}", "", orphan},
		{"", "persistence: {size: 1Ti}", orphan},
		{"", "persistence: {storageClassName: fast}", orphan},
		{"", "persistence: {existingClaim: old}", orphan},
		{"persistence: {existingClaim: old}", "", orphan},
		{"nodes: 3", "{nodes: 3, persistence: {size: 1Ti}}", "statefulset images-elliptics-registry-node --cascade=orphan"},
		{"cluster: {replicas: 3}", "", "this registry is a cluster"},
		{"cluster: {replicas: 3}", "cluster: {replicas: 2}", "cluster remove images-elliptics-registry-2"},
		{"backup: {enabled: true}", "backup: {enabled: true, size: 1Gi}", "cannot shrink"},
		{"backup: {enabled: true}", "backup: {enabled: true, storageClassName: slow}", "cannot change its class"},

		{"", "cluster: {replicas: 1}", ""},
		{"persistence: {enabled: false}", "persistence: {enabled: false}", ""},
		{"persistence: {size: 0.5Ti}", "persistence: {size: 0.5Ti}", ""},
		{"persistence: {size: 1G}", "persistence: {size: 1000000000}", ""},
		{"persistence: {existingClaim: old}", "persistence: {existingClaim: new}", ""},
		{"backup: {enabled: true}", "backup: {enabled: true, size: 1Ti}", ""},
		{"cluster: {replicas: 3}", "{cluster: {replicas: 3}, maintenance: {command: fsck}}", ""},
	} {
		_, err := template(t, c.to, install(t, c.from))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("from %q to %q: got %v, want %q", c.from, c.to, err, c.want)
		}
	}

	rendered := running(render(t, ""))
	if _, err := template(t, "cluster: {replicas: 1}", rendered); err == nil || !strings.Contains(err.Error(), orphan) {
		t.Errorf("an upgrade changes immutable fields: %v", err)
	}
	orphaned := rendered[1:]
	if _, err := template(t, "cluster: {replicas: 3}", orphaned); err == nil || !strings.Contains(err.Error(), "cluster.replicas=1 first") {
		t.Errorf("new pods wait for a single server: %v", err)
	}
	render(t, "cluster: {replicas: 1}", orphaned...)
}

// Only the policy Parallel replaces a pod that cannot start, but an installed policy cannot change.
func TestSingleServerIsParallelIfNew(t *testing.T) {
	for name, c := range map[string]struct {
		cluster installed
		want    appsv1.PodManagementPolicyType
	}{
		"installation":                  {newNamespace, appsv1.ParallelPodManagement},
		"upgrade":                       {install(t, ""), appsv1.ParallelPodManagement},
		"rendering":                     {nil, ""},
		"upgrade from an earlier chart": {running(render(t, "")), ""},
	} {
		if got := render(t, "", c.cluster...).sets[0].Spec.PodManagementPolicy; got != c.want {
			t.Errorf("%s: the policy is %q, not %q", name, got, c.want)
		}
	}
}

func TestParallelPodsRendersWhatHelmInstalls(t *testing.T) {
	const values = "parallelPods: true"
	if got, want := render(t, values).sets, render(t, "", newNamespace...).sets; !reflect.DeepEqual(got, want) {
		t.Errorf("rendered %+v, but installed %+v", got, want)
	}
	render(t, values, install(t, "")...)
	if _, err := template(t, values, running(render(t, ""))); err == nil || !strings.Contains(err.Error(), "--cascade=orphan") {
		t.Errorf("an upgrade changes immutable fields: %v", err)
	}
}

// The hook of the old revision succeeds if the file that it reads is installed.
func TestChartRefusesRollbacksThatWouldFail(t *testing.T) {
	for _, c := range []struct {
		from, to string
		allowed  bool
	}{
		{"image: {tag: mistyped}", "", true},
		{"maintenance: {command: fsck}", "", true},
		{"persistence: {size: 0.5Ti}", "persistence: {size: 512Gi}", true},
		{"{nodes: 3, replicas: 5}", "nodes: 3", true},
		{"cluster: {replicas: 3}", "cluster: {replicas: 1}", false},
		{"cluster: {replicas: 1}", "", false},
		{"persistence: {size: 1Ti}", "", false},
		{"", "maintenance: {command: fsck}", false},
	} {
		file := path.Base(render(t, c.to, newNamespace...).pod(t, "keep-topology").Spec.Containers[0].Args[1])
		allowed := slices.ContainsFunc(render(t, c.from, newNamespace...).configs, func(m corev1.ConfigMap) bool { return m.Data[file] != "" })
		if allowed != c.allowed {
			t.Errorf("the rollback from %q to %q is allowed: %v", c.from, c.to, allowed)
		}
	}
}

// "helm --wait" waits for every claim, and a claim may wait for a pod.
func TestEveryClaimHasAConsumer(t *testing.T) {
	for _, values := range []string{
		"backup: {enabled: true}", "maintenance: {command: fsck}", "{nodes: 3, backup: {enabled: true}}",
		"{cluster: {replicas: 3}, backup: {enabled: true}, maintenance: {command: fsck, pod: 2}}",
	} {
		m := render(t, values, newNamespace...)
		var used []string
		for _, job := range m.jobs {
			if job.Annotations["helm.sh/hook"] == "" {
				used = slices.AppendSeq(used, maps.Values(claims(job.Spec.Template)))
			}
		}
		for _, claim := range m.claims {
			if !slices.Contains(used, claim.Name) {
				t.Errorf("%s: no pod uses the claim %s before the hooks run", values, claim.Name)
			}
		}
	}
}

// Without a release, each change of a setting that restarts no pod gets a job with a new name.
func TestRenderedConfigurationIsChecked(t *testing.T) {
	first, second := render(t, "config: {policy: {typo: 1}}").jobs, render(t, "config: {policy: {typo: 2}}").jobs
	if len(first) != 1 || len(second) != 1 || first[0].Name == second[0].Name || first[0].Spec.Template.Spec.Containers[0].Args[0] != "check-config" {
		t.Errorf("the jobs are %+v and %+v", first, second)
	}
}

func TestChartChecksChangedConfiguration(t *testing.T) {
	running := install(t, "cluster: {replicas: 1}")
	for values, want := range map[string]bool{"cluster: {replicas: 3}": false, "{cluster: {replicas: 1}, config: {policy: {typo: 1}}}": true} {
		checks := anyPod(render(t, values, running...), func(p corev1.PodTemplateSpec) bool { return p.Spec.Containers[0].Name == "check-config" })
		if checks != want {
			t.Errorf("%s: the configuration is checked: %v", values, checks)
		}
	}
}

// A new version may refuse a configuration that the installed one accepts.
func TestChartChecksConfigurationWithNewImage(t *testing.T) {
	settings := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "registry", Name: "settings"}, Data: map[string][]byte{"config.yml": {1}},
	}
	for _, values := range []string{"", "nodes: 3", "configSecret: settings", "configSecret: settings, cluster: {replicas: 1}"} {
		m := render(t, "{"+values+"}", newNamespace...)
		cluster := append(running(m), settings)
		for tag, want := range map[string]bool{"latest": false, "new": true} {
			upgraded := render(t, "{image: {tag: "+tag+"}, "+values+"}", cluster...)
			if got := anyPod(upgraded, func(p corev1.PodTemplateSpec) bool { return p.Spec.Containers[0].Name == "check-config" }); got != want {
				t.Fatalf("%s: the configuration is checked with the tag %s: %v", values, tag, got)
			}
			if want && files(t, upgraded.pod(t, "check-config"))["*"] != files(t, m.pod(t, "registry"))["*"] {
				t.Errorf("%s: the check does not read the configuration of the pods", values)
			}
		}
	}
}

func TestChartRestartsPodsOnlyIfNecessary(t *testing.T) {
	pod := func(values string) corev1.PodTemplateSpec {
		return render(t, "{url: 'https://registry.example.com', "+values+"}").pod(t, "registry")
	}
	before := pod("")
	for values, want := range map[string]bool{
		"auth: {admins: [admin, ann], anonymousPull: true}":                       false,
		"config: {policy: {access: [{name: a, repositories: [a], pull: [bob]}]}}": false,
		"config: {log: {level: warn}}":                                            false,
		"config: {policy: {quotas: [{prefix: 'home/{user}', except: [home/a]}]}}": false,
		"config: {mirror: {registries: [{name: docker.io, connections: 1}]}}":     true,
		"config: {http: {deltas: true}}":                                          true,
		"config: {log: {formatter: text}}":                                        true,
		"bucket: {url: 's3://images/a'}":                                          true,
	} {
		if restarts := !reflect.DeepEqual(before, pod(values)); restarts != want {
			t.Errorf("%s: the pods restart: %v", values, restarts)
		}
	}
}

// A rollback applies the ordinary objects of an old revision, so no Secret may be among them. Helm
// deletes an object before it runs it as a hook, so an installed Secret must not run either.
func TestRollbackKeepsSecrets(t *testing.T) {
	const values, hook = "{url: 'https://registry.example.com', cluster: {replicas: 3}, secretHooks: true}", "helm.sh/hook"
	cluster := slices.Clone(newNamespace)
	for _, secret := range render(t, values, newNamespace...).secrets {
		if secret.Annotations[hook] != "pre-install,pre-upgrade" {
			t.Errorf("the new Secret %s has the annotations %v", secret.Name, secret.Annotations)
		}
		secret.Namespace = "registry"
		cluster = append(cluster, &secret)
	}
	upgraded := render(t, values, cluster...).secrets
	if len(upgraded) != 2 {
		t.Fatalf("%d Secrets", len(upgraded))
	}
	for _, secret := range upgraded {
		if secret.Annotations[hook] != "pre-install" {
			t.Errorf("the installed Secret %s has the annotations %v", secret.Name, secret.Annotations)
		}
	}

	// An earlier chart has made the Secrets part of the release, so they leave it in two upgrades.
	for _, secret := range cluster[len(newNamespace):] {
		secret.(metav1.Object).SetAnnotations(map[string]string{"meta.helm.sh/release-name": "images"})
	}
	rendered, err := template(t, values, cluster)
	if err != nil || strings.Count(rendered[notesFile], "WARNING: A rollback to this revision") != 2 {
		t.Errorf("%v\n%s", err, rendered[notesFile])
	}
	for _, secret := range slices.Concat(decode(t, rendered).secrets, render(t, values).secrets) {
		if secret.Annotations[hook] != "" {
			t.Errorf("%s is a hook in an earlier release, or without a connection", secret.Name)
		}
	}
	for _, secret := range cluster[len(newNamespace):] {
		secret.(metav1.Object).GetAnnotations()["helm.sh/resource-policy"] = "keep"
	}
	for _, secret := range render(t, values, cluster...).secrets {
		if secret.Annotations[hook] != "pre-install" {
			t.Errorf("%s stays in the release", secret.Name)
		}
	}
}

// By default, "helm install --no-hooks" creates the Secrets, and a note names the risk.
func TestInstallNeedsNoHooks(t *testing.T) {
	rendered, err := template(t, "{url: 'https://registry.example.com', cluster: {replicas: 3}}", newNamespace)
	if err != nil || strings.Count(rendered[notesFile], "secretHooks=true") != 2 {
		t.Fatalf("%v\n%s", err, rendered[notesFile])
	}
	for _, secret := range decode(t, rendered).secrets {
		if secret.Annotations["helm.sh/hook"] != "" {
			t.Errorf("%s is a hook", secret.Name)
		}
	}
}

func TestChartWarnsAboutUpgrades(t *testing.T) {
	const volumeless = "{persistence: {enabled: false}, bucket: {restore: true, url: s3://images/"
	const url = "{url: 'https://registry.example.com', "
	for _, c := range []struct{ from, to, want string }{
		{volumeless + "a}}", volumeless + "b}}", "no longer serves the images in s3://images/a."},
		{volumeless + "a}}", volumeless + "a/}}", ""},
		{"bucket: {url: s3://images/a}", "bucket: {url: s3://images/b}", ""},
		{url + "}", url + "auth: {admins: ['a:ann']}, config: {auth: {oidc: [{name: a, signin: true}]}}}", "Passwords no longer work"},
		{url + "}", url + "auth: {admins: [admin, 'a:ann']}, config: {auth: {oidc: [{name: a, signin: true}]}}}", ""},
	} {
		rendered, err := template(t, c.to, install(t, c.from))
		_, warnings, _ := strings.Cut(rendered[notesFile], "WARNING")
		if err != nil || !strings.Contains(warnings, c.want) || c.want == "" && warnings != "" {
			t.Errorf("from %q to %q: got %v and the warnings %q, want %q", c.from, c.to, err, warnings, c.want)
		}
	}
}

// A placeholder for a file that the pods lack would let a configuration pass that cannot start.
func TestCheckGetsTheFilesOfThePods(t *testing.T) {
	for _, values := range []string{
		"config: {auth: {htpasswd: {realm: a, path: /etc/elliptics-registry/htpasswd}}}",
		"{url: 'https://a', config: {auth: {accounts: {}}}}",
		"{tls: {existingSecret: cert}, auth: {existingSecret: cert}, cluster: {replicas: 1}}",
	} {
		m := render(t, values, install(t, "")...)
		checked := files(t, m.pod(t, "check-config"))
		delete(checked, "config.yml")
		got, want := slices.Sorted(maps.Keys(checked)), slices.Sorted(maps.Keys(files(t, m.pod(t, "registry"))))
		if !slices.Equal(got, want) {
			t.Errorf("%s: the check has %v, but the pods have %v", values, got, want)
		}
	}
}

func TestChartWarnsAboutUnreadyPods(t *testing.T) {
	const three = "cluster: {replicas: 3}"
	for _, c := range []struct {
		from, to, unready string
		warnings          int
	}{
		{three, three, "registry-0", 1},
		{"nodes: 3", "nodes: 3", "node-3", 1},
		{three, three, "none", 0},
		{three, "cluster: {replicas: 5}", "none", 0},
		{three, "cluster: {replicas: 2}", "registry-2", 0},
		{"", "", "registry-0", 0},
	} {
		cluster := install(t, c.from)
		for _, object := range cluster {
			if pod, ok := object.(*corev1.Pod); ok && strings.HasSuffix(pod.Name, c.unready) {
				pod.Status.Conditions[0].Status = corev1.ConditionFalse
			}
		}
		rendered, err := template(t, c.to, cluster)
		notes := rendered[notesFile]
		if err != nil || strings.Count(notes, "WARNING") != c.warnings || strings.Count(notes, c.unready+" was not ready") != c.warnings {
			t.Errorf("%+v: %v\n%s", c, err, notes)
		}
	}
}
