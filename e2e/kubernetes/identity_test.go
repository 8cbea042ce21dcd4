//go:build e2e

package kubernetes

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// identityBlocks are the guide's code blocks that TestPullsWithoutSecret runs.
var identityBlocks = []string{"signing keys", "identity values", "audience role", "provider", "provider configuration", "kubelet flags", "feature gate"}

// One rule lets each namespace pull only its own images, without a pull secret.
func TestPullsWithoutSecret(t *testing.T) {
	s := newShell(t)
	if os.Getenv("RESTART_KUBELET") == "" {
		t.Skip("this test changes the kubelet's flags, so it needs the temporary node")
	}
	s.readGuide(strings.NewReplacer("registry.example.com", registryHost, "/etc/kubernetes", s.dir))
	s.run("kubectl create namespace registry; kubectl config set-context --current --namespace registry")
	s.deleteNamespaceLater()
	s.set(fmt.Sprintf("{fullnameOverride: registry, url: 'http://%s', image: %s}", registryHost, imageValues(*image)))
	s.follow("apply")

	s.Cleanup(func() {
		s.run("kubectl delete clusterrole,clusterrolebinding oidc registry-audience --ignore-not-found")
	})
	s.follow("signing keys", "identity values", "apply")
	l := &load{shell: s, client: client{"admin", s.run(adminPassword), "app"}}
	l.eventually(l.pushOne)
	for _, name := range []string{"shop/api:1", "shop/api:2", "billing/api:1"} {
		repository, tag, _ := strings.Cut(name, ":")
		l.client.repository = "apps/" + repository
		l.pushPrograms(tag, "sleep")
	}

	s.run("mkdir bin")
	s.write("bin/registry-token", s.blocks["provider"])
	s.write("registry-token.yaml", s.blocks["provider configuration"])
	s.run("chmod +x bin/registry-token")
	s.Cleanup(func() { s.restartKubelet("") })
	s.restartKubelet(s.blocks["kubelet flags"])
	shop, billing := newNamespace(s, "shop"), newNamespace(s, "billing")

	shop.start("without-role", "shop/api:1", "IfNotPresent").awaitEvent("pull access denied")
	s.await("grep -i 'audience.*not found in pod spec volume' /var/log/kubelet.log")
	s.run("kubectl -n shop delete pod without-role")
	s.follow("audience role")

	const forbidden, cached = "403 Forbidden", "already present on machine"
	billing.start("foreign", "shop/api:1", "IfNotPresent").awaitEvent(forbidden)
	shop.start("foreign", "billing/api:1", "IfNotPresent").awaitEvent(forbidden)
	s.run("kubectl -n shop delete pod foreign; kubectl -n billing delete pod foreign")
	shop.start("own", "shop/api:1", "IfNotPresent").awaitSuccess("Successfully pulled")
	billing.start("own", "billing/api:1", "IfNotPresent").awaitSuccess("Successfully pulled")

	// The guide's limit: the kubelet does not ask the registry about a cached image.
	billing.start("cached", "shop/api:1", "IfNotPresent").awaitSuccess(cached)
	billing.start("always", "shop/api:1", "Always").awaitEvent(forbidden)

	// The feature gate protects only the images that are pulled after it was enabled.
	s.restartKubelet(s.blocks["kubelet flags"] + s.blocks["feature gate"])
	shop.start("verified", "shop/api:2", "IfNotPresent").awaitSuccess("Successfully pulled")
	billing.start("verified", "shop/api:2", "IfNotPresent").awaitEvent(forbidden)
	shop.start("again", "shop/api:2", "IfNotPresent").awaitSuccess(cached)
	billing.start("earlier", "shop/api:1", "IfNotPresent").awaitSuccess(cached)

	account := client{"kubernetes", s.run("kubectl -n shop create token default --audience " + registryHost), "apps/shop/api"}
	require.NoError(t, account.do(http.MethodGet, "/v2/apps/shop/api/manifests/1"))
	_, err := account.push("1", []byte("another layer"))
	var refusal *statusError
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, http.StatusForbidden, refusal.status, "a pod cannot push")
	require.Empty(t, s.run("kubectl -n shop get secrets -o name; kubectl -n billing get secrets -o name"))
}

func (s *shell) restartKubelet(flags string) {
	s.Helper()
	s.run(os.Getenv("RESTART_KUBELET") + " " + strings.Join(strings.Fields(flags), " "))
}

type namespace struct {
	*shell
	name string
}

func newNamespace(s *shell, name string) namespace {
	s.run("kubectl create namespace " + name)
	s.Cleanup(func() { s.run("kubectl delete namespace " + name) })
	s.await("kubectl -n " + name + " get serviceaccount default")
	return namespace{s, name}
}

type pod struct {
	*shell
	namespace, name string
}

// start creates a pod that runs an image below apps/, and exits at once.
func (n namespace) start(name, image, pullPolicy string) pod {
	n.Helper()
	n.run(fmt.Sprintf("kubectl -n %s run %s --image %s/apps/%s --image-pull-policy %s --restart Never -- sleep 0", n.name, name, registryHost, image, pullPolicy))
	return pod{n.shell, n.name, name}
}

// awaitEvent waits for an event with the given text.
func (p pod) awaitEvent(text string) {
	p.Helper()
	p.await(fmt.Sprintf("kubectl -n %s get events --field-selector involvedObject.name=%s >events; cat events; grep -F '%s' events", p.namespace, p.name, text))
	p.Logf("%s/%s: %s", p.namespace, p.name, text)
}

// awaitSuccess waits until the pod has run. The event says where its image has come from.
func (p pod) awaitSuccess(event string) {
	p.Helper()
	p.awaitEvent(event)
	p.run(fmt.Sprintf("kubectl -n %s wait pod/%s --for jsonpath={.status.phase}=Succeeded --timeout 2m", p.namespace, p.name))
}
