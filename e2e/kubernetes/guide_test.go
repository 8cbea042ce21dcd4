//go:build e2e

package kubernetes

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The pods trust the test's issuer through a ConfigMap.
const trustValues = `
env: [{name: SSL_CERT_FILE, value: /etc/ca/ca.crt}]
extraVolumes: [{name: ca, configMap: {name: ca}}]
extraVolumeMounts: [{name: ca, mountPath: /etc/ca}]
`

const (
	createCA = "kubectl create configmap ca --from-file ca.crt"
	upgrade  = "helm upgrade registry deploy/helm -f values.yaml "
	podIDs   = "kubectl get pods -l app.kubernetes.io/component=registry -o jsonpath='{..metadata.uid} {..restartCount}'"

	adminPassword = "kubectl get secret registry-users -o jsonpath='{.data.password}' | base64 -d"
)

// install follows the guide's installation, with additional values.
func install(s *shell, values string) *load {
	s.readGuide(strings.NewReplacer(
		`{repository: docker.io/acme/elliptics-registry, tag: "1.0"}`, imageValues(*image),
		"https://registry.example.com", "http://"+registryHost, "registry.example.com", registryHost,
		"https://login.example.com", s.issuer.URL, "https://s3.example.com", startMinIO(s),
	))
	s.write("site.yaml", siteValues+trustValues)
	s.follow("namespace")
	s.deleteNamespaceLater()
	s.run(createCA)
	s.follow("first values")
	s.set(values)
	s.follow("apply")
	return newLoad(s, "registry-0")
}

// TestGuide takes one registry through its whole life.
func TestGuide(t *testing.T) {
	s := newShell(t)
	l := install(s, "backup: {enabled: true}")

	l.pullWithKubelet()
	l.requireRefused(upgrade+"--set config.auth.htpasswd.realm=a,config.auth.htpasswd.path=/etc/elliptics-registry/htpasswd", "auth.htpasswd.path")
	l.follow("account values", "apply")
	colleague := l.invite("registry")
	l.during("restart of a single server", func() {
		l.follow("sign-on secret", "sign-on values", "apply")
	})
	l.changeRules(s.issuer)
	l.follow("scanner secret")
	l.runJobs()
	l.changeBucketKey()
	l.rollBackBadImage()
	l.requireRefused(upgrade+"--set cluster.replicas=3", "cluster.replicas=1 first")
	l.during("growth from one pod to three", func() {
		l.follow("grow")
		l.set("cluster: {replicas: 3}")
		l.follow("apply")
		l.awaitInSync("registry", 3)
	})
	l.requireRollbackRefused()
	l.requireRefused(upgrade+"--set cluster.replicas=0", "this registry is a cluster")
	l.requireRefused(upgrade+"--set cluster.replicas=1", "cluster remove")
	l.requireRefused(upgrade+"--set persistence.size=200Gi", "--cascade=orphan")
	l.requireRefused(upgrade+"--set config.policy.acess=none", "acess")
	l.requireRefused("helm template registry deploy/helm -f values.yaml --dry-run=server --set cluster.replicas=1", "cluster remove")
	l.unnoticed("drain of each pod", func() { l.drain("registry") })
	l.unnoticed("rollout", func() {
		l.set("podLabels: {team: platform}")
		l.follow("apply")
	})
	l.changeVolumes()
	l.loseQuorum()
	l.requireRollbackRefused() // That revision has a command.
	l.set("userID: 1234")      // New volumes are an opportunity to test another user.
	l.loseNamespace("recovery of a cluster", func() {
		l.follow("sign-on secret", "apply")
		l.awaitInSync("registry", 3)
	})
	require.NoError(l, colleague.pull(l.images[0]), "the account is recovered too")
	l.unnoticed("shrinking to one pod", func() {
		l.follow("shrink")
		l.awaitInSync("registry", 1)
		l.set("cluster: {replicas: 1}")
		l.follow("apply")
		l.run("kubectl delete pvc data-registry-1 data-registry-2")
	})
	l.restoreBackup()
	delete(s.blocks, "render") // TestRenderedManifests runs it.
	for _, name := range identityBlocks {
		delete(s.blocks, name)
	}
	require.Empty(t, s.blocks, "these parts of the guide have not run")
}

// "kubectl apply" replaces a release that was lost, and later changes the registry.
func TestRenderedManifests(t *testing.T) {
	l := install(newShell(t), "{cluster: {replicas: 1}, backup: {enabled: true}}")
	l.loseNamespace("recovery without a release", func() { l.follow("render") })
	l.unnoticed("change of a rule", func() {
		l.set("auth: {admins: [admin, ann]}")
		l.follow("render")
		l.await("kubectl get jobs | grep 'check-config.*Complete'")
	})
	l.requireRefused("helm template registry deploy/helm -f values.yaml --dry-run=server --take-ownership --set cluster.replicas=0", "is a cluster")
}

// A plain rendering, as by Argo CD, takes over a single server without a restart.
func TestMoveToGitOps(t *testing.T) {
	l := install(newShell(t), "service: {externalTrafficPolicy: Local}")
	const revision = "kubectl get statefulset registry -o jsonpath='{.metadata.generation}'"
	before := l.run(revision)
	l.set("auth: {existingSecret: registry-users}")
	l.run("helm template registry deploy/helm -f values.yaml | kubectl apply -f -")
	require.Equal(l, before, l.run(revision), "the StatefulSet has changed")
	l.requireAllImages("the move to GitOps")
}

func TestWithoutVolume(t *testing.T) {
	l := install(newShell(t), "persistence: {enabled: false}")
	require.Empty(t, l.run("kubectl get pvc -o name"))
	for range 3 {
		l.interrupted("replacement of the pod", func() {
			l.run("kubectl delete pod registry-0")
			l.await("kubectl wait pod/registry-0 --for condition=Ready")
		})
	}
	l.loseNamespace("recovery of a pod without a volume", func() { l.follow("apply") })
}

// An upgrade from the previous chart keeps the values, and replaces the program.
func TestUpgrade(t *testing.T) {
	s := newShell(t)
	if *oldImage == "" {
		t.Skip("OLD_IMAGE is not set")
	}
	const name = "registry-elliptics-registry"
	s.run("kubectl create namespace registry; kubectl config set-context --current --namespace registry")
	s.deleteNamespaceLater()
	s.set(fmt.Sprintf("{url: 'http://%s', cluster: {replicas: 3}, image: %s}", registryHost, imageValues(*oldImage)))
	s.run("helm upgrade --install registry " + *oldChart + " -f values.yaml; kubectl rollout status statefulset/" + name)
	l := newLoad(s, name+"-0")
	l.awaitInSync(name, 3)
	l.unnoticed("upgrade from the previous chart", func() {
		l.set("image: " + imageValues(*image))
		l.run("helm upgrade registry deploy/helm --reuse-values -f values.yaml; kubectl rollout status statefulset/" + name)
		l.awaitInSync(name, 3)
	})
	l.unnoticed("drain of each pod after the upgrade", func() { l.drain(name) })
	l.unnoticed("turning on accounts", func() {
		l.set("config: {auth: {accounts: {}}}")
		l.run(upgrade + "--wait")
	})
	l.invite(name)
	l.requireAllImages("the upgrade")
}

// invite creates an account as the chart's administrator, and checks that the chart's rules apply.
func (l *load) invite(name string) client {
	anonymous := registrytest.New(l, "http://"+registryHost).Via(httpClient)
	admin := anonymous.As("admin", l.run(strings.Replace(adminPassword, "registry", name, 1)))
	l.eventually(l.pullNewest)
	invited := admin.PostJSON(http.StatusCreated, "/ui/accounts/invite", `{"name": "bob"}`)
	link := registrytest.Decode[struct{ URL string }](l, invited.Content).URL
	bob := client{"bob", "a long s3cr3t of his own", "app"}
	anonymous.PostJSON(http.StatusOK, "/ui/invitation", fmt.Sprintf(`{"code": %q, "password": %q}`, link, bob.password))

	_, err := bob.push("invited", []byte("invited"))
	require.NoError(l, err)
	var refusal *statusError
	require.ErrorAs(l, bob.do(http.MethodDelete, "/v2/app/manifests/invited"), &refusal)
	require.Equal(l, http.StatusForbidden, refusal.status)
	return bob
}

// awaitInSync waits until the cluster has exactly this many members, and each is an up-to-date
// voter.
func (s *shell) awaitInSync(name string, pods int) {
	s.Helper()
	s.await(fmt.Sprintf(`kubectl exec %s-0 -- elliptics-registry cluster status | tee status
		[ "$(grep -c '^%[1]s-' status)" = %[2]d ] && [ "$(grep -cE ' (leader|voter) .* in sync$' status)" = %[2]d ]`, name, pods))
}

// drain evicts each pod as soon as the disruption budget allows, as "kubectl drain" does on one
// node after another.
func (s *shell) drain(name string) {
	for i := range 3 {
		s.await(fmt.Sprintf(`echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s-%d"}}' |
			kubectl create --raw /api/v1/namespaces/registry/pods/%[1]s-%[2]d/eviction -f -`, name, i))
	}
	s.await("kubectl get pod " + name + "-2 -o jsonpath='{.metadata.deletionTimestamp}{.status.containerStatuses[0].ready}' | grep -x true")
	s.awaitInSync(name, 3)
}

// requireRefused checks that a command fails with a message, and changes no object.
func (s *shell) requireRefused(command, message string) {
	s.Helper()
	const objects = "kubectl get configmap/registry statefulset/registry service/registry -o jsonpath='{.items[*].data} {.items[*].spec}'"
	before := s.run(objects)
	out, err := s.try(command)
	require.Error(s, err, command)
	require.Contains(s, out, message)
	require.Equal(s, before, s.run(objects), command)
}

func (s *shell) requireRollbackRefused() {
	s.Helper()
	s.requireRefused("helm rollback registry", "registry-keep-topology")
	s.run("helm rollback registry") // This returns to the deployed revision, and ends the pending state.
}

func (l *load) pullWithKubelet() {
	_, err := l.client.push("empty", make([]byte, 1024)) // an empty tar file
	require.NoError(l, err)
	l.follow("pull secret")
	start := "kubectl run %s --image " + registryHost + `/app:empty --image-pull-policy Always --restart Never --overrides '{"spec": {%s}}' --command -- /none`
	const event = "kubectl get events --field-selector involvedObject.name=%s | grep -E '%s'"
	l.run(fmt.Sprintf(start, "anonymous", ""))
	l.await(fmt.Sprintf(event, "anonymous", "Failed to pull.*(authoriz|denied)"))
	l.run(fmt.Sprintf(start, "robot", `"imagePullSecrets": [{"name": "pull"}]`))
	l.await(fmt.Sprintf(event, "robot", "Successfully pulled"))
	l.run("kubectl delete pod anonymous robot")
}

// changeRules checks who may delete with single sign-on, and that a new rule restarts no pod.
func (l *load) changeRules(issuer *issuer) {
	intern, operator := issuer.employee(l.shell, "intern", "staff"), issuer.employee(l.shell, "ann", "ops")
	for _, tag := range []string{"first", "second"} {
		_, err := intern.push(tag, []byte(tag))
		require.NoError(l, err)
	}
	var refusal *statusError
	require.ErrorAs(l, intern.do(http.MethodDelete, "/v2/app/manifests/first"), &refusal)
	require.Equal(l, http.StatusForbidden, refusal.status)

	before := l.run(podIDs)
	l.unnoticed("change of an access rule", func() {
		l.set(`config: {policy: {access: [{name: app, repositories: [app], push: [users], delete: ["company:intern"]}]}}`)
		l.follow("apply")
		l.eventually(func() error { return intern.do(http.MethodDelete, "/v2/app/manifests/first") })
	})
	require.NoError(l, operator.do(http.MethodDelete, "/v2/app/manifests/second"))
	require.Equal(l, before, l.run(podIDs), "a pod has restarted")
}

// runJob runs a CronJob once, and leaves the finished job behind.
func (s *shell) runJob(name string) {
	s.Helper()
	s.run(fmt.Sprintf(`job=$(kubectl create job %s-$RANDOM --from cronjob/registry-%[1]s -o name)
		kubectl wait "$job" --for condition=Complete --timeout 2m`, name))
}

func (l *load) runJobs() {
	l.unnoticed("fsck, scrub, backup, and drill", func() {
		for _, name := range []string{"fsck", "scrub", "backup"} {
			l.runJob(name)
		}
		l.run("kubectl exec registry-0 -- elliptics-registry bucket sync")
		require.Contains(l, l.follow("drill"), "the copy is read-only")
	})
}

// changeBucketKey sets a wrong key for the bucket, and then the right one, without a restart.
func (l *load) changeBucketKey() {
	const setKey = `kubectl patch secret bucket -p '{"stringData": {"AWS_SECRET_ACCESS_KEY": "'%s'"}}'`
	const status = "kubectl exec registry-0 -- elliptics-registry status"
	before := l.run(podIDs)
	l.unnoticed("change of the bucket's key", func() {
		l.run(fmt.Sprintf(setKey, "wrong"))
		l.await("{ " + status + " || true; } | grep -i 'secret'")
		require.Contains(l, l.follow("drill"), "secret", "the wait ends, and the log has the reason")
		l.run(fmt.Sprintf(setKey, `"$KEY"`))
		l.await(status)
	})
	require.Equal(l, before, l.run(podIDs), "a pod has restarted")
}

func (l *load) rollBackBadImage() {
	l.interrupted("rollback from an image that does not exist", func() {
		l.run(upgrade + "--set image.tag=mistyped --set image.pullPolicy=Never --no-hooks") // The check would stop the upgrade.
		l.await("kubectl get pod registry-0 | grep ErrImageNeverPull")
		l.run("helm rollback registry --wait")
	})
}

func (l *load) changeVolumes() {
	before := l.run(podIDs)
	l.unnoticed("larger volumes", func() {
		l.follow("enlarge")
		l.set("persistence: {size: 200Gi}")
		l.follow("apply")
	})
	require.Equal(l, before, l.run(podIDs), "a pod has restarted")
	l.runJob("fsck")
	l.unnoticed("replacement of a volume", func() {
		l.follow("replace")
		l.awaitInSync("registry", 3)
	})
	require.Equal(l, "200Gi", l.run("kubectl get pvc data-registry-0 -o jsonpath='{.spec.resources.requests.storage}'"))
	l.requireAllImages("the replacement of a volume")
}

func (l *load) loseQuorum() {
	admin := client{"admin", l.run(adminPassword), "app"}
	l.run("kubectl delete pvc/data-registry-{1,2} pod/registry-{1,2}; kubectl wait pod/registry-0 --for condition=Ready=false --timeout 1m")
	require.Contains(l, l.follow("survivor"), "registry-0 was not ready")
	byDigest := l.images[0]
	byDigest.tag = byDigest.manifest
	l.eventually(func() error { return admin.pull(byDigest) })
	l.during("recovery from a lost quorum", func() {
		l.follow("recover", "apply")
		l.awaitInSync("registry", 3)
	})
	l.requireAllImages("the recovery")
}

// loseNamespace deletes the namespace with its volumes under load, and installs the registry again.
func (l *load) loseNamespace(name string, install func()) {
	l.interrupted(name, func() {
		l.run("kubectl delete namespace registry")
		l.follow("namespace")
		l.run(createCA)
		install()
	})
}

func (l *load) restoreBackup() {
	const password = "kubectl get secret registry-users -o jsonpath='{.data.password}'"
	before := l.run(password)
	l.runJob("backup")
	l.follow("import")
	l.set("bucket: {url: 's3://images/imported'}")
	l.follow("apply")
	l.requireAllImages("the restore from the backup")
	require.Equal(l, before, l.run(password), "the users were deleted")
}
