//go:build e2e

package kubernetes

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	// The manual's access rule ends its block, so these lines continue the section "policy".
	runningPolicy = `    - {name: app, repositories: [app], push: [users], pull: [anonymous]}
  retention: [{name: newest, repositories: [app], tags: ["*"], newest: 1}]
`
	createWorkloads = `
kubectl create deployment serving --image HOST/app:serving -- sleep 1000
kubectl create deployment scaled-down --image HOST/app:scaled-down --replicas 0 -- sleep 1000
kubectl create cronjob suspended --image HOST/app:suspended --schedule '0 0 1 1 *' -- sleep 0
kubectl patch cronjob suspended -p '{"spec": {"suspend": true}}'
kubectl rollout status deployment/serving`
	// An image is in the cache under its tag, its digest, and its ID.
	emptyImageCache = `
ctr -n k8s.io images list | awk -v app=HOST/app 'index($1, app) == 1 {print $3}' > digests
[ -s digests ]
ctr -n k8s.io images list | grep -Ff digests | cut -d ' ' -f 1 | xargs ctr -n k8s.io images remove --sync`
	restartWorkloads = `
kubectl delete pods -l app=serving --grace-period 1
kubectl scale deployment scaled-down --replicas 1
kubectl create job resumed --from cronjob/suspended
kubectl wait job/resumed --for condition=Complete --timeout 2m
kubectl rollout status deployment/scaled-down
kubectl wait pods -l app=serving --for condition=Ready --timeout 2m`
)

// TestRunningImages follows docs/recipes/running-images.md.
func TestRunningImages(t *testing.T) {
	s := newShell(t)
	names := strings.NewReplacer(
		"docker.io/acme/elliptics-registry:1.0", *image, "docker.io/alpine/kubectl:1.33.3", registryHost+"/app:kubectl",
		"https://registry.example.com", "http://"+registryHost, "HOST", registryHost,
	)
	manual, err := os.ReadFile("docs/recipes/running-images.md")
	require.NoError(t, err)
	for _, m := range regexp.MustCompile("(?s)<!-- ([^>]+) -->\n```\\w+\n(.*?)```").FindAllStringSubmatch(string(manual), -1) {
		s.blocks[m[1]] = names.Replace(m[2])
	}
	s.run("kubectl create namespace registry; kubectl config set-context --current --namespace registry")
	s.deleteNamespaceLater()
	s.set(fmt.Sprintf("{fullnameOverride: registry, url: 'http://%s', image: %s}", registryHost, imageValues(*image)))
	s.set(strings.ReplaceAll("config:\n"+s.blocks["rule"]+runningPolicy, "\n", "\n  "))
	s.run("helm upgrade --install registry deploy/helm -f values.yaml; kubectl rollout status statefulset/registry")
	l := newLoad(s, "registry-0")
	l.pushPrograms("kubectl", "sh kubectl")
	pushed := make(map[string]pushed)
	for _, tag := range []string{"serving", "scaled-down", "suspended", "unused", "newest"} {
		pushed[tag] = l.pushPrograms(tag, "sleep")
	}
	s.run(names.Replace(createWorkloads))

	s.env = append(s.env, "TOKEN="+s.run("kubectl exec registry-0 -- elliptics-registry token create --for robot:production --actions report 2>/dev/null"))
	s.follow("account")
	s.Cleanup(func() { s.run("kubectl delete clusterrole,clusterrolebinding report") })
	s.write("cronjob.yaml", s.blocks["cronjob"])
	report := s.run(`kubectl apply -f cronjob.yaml; kubectl create job first-report --from cronjob/report
		kubectl wait job/first-report --for condition=Complete --timeout 2m; kubectl logs job/first-report -c report`)
	t.Log(report)
	require.Contains(t, report, "references of this registry")
	require.NotContains(t, report, "missing")

	t.Log(s.run("kubectl exec registry-0 -- elliptics-registry garbage-collect --now --include-expired"))
	var refusal *statusError
	require.ErrorAs(t, l.client.do(http.MethodGet, "/v2/app/manifests/"+pushed["unused"].manifest), &refusal)
	require.Equal(t, http.StatusNotFound, refusal.status)

	s.run(names.Replace(emptyImageCache))
	s.run(restartWorkloads)
	for _, tag := range []string{"serving", "scaled-down", "suspended"} {
		// The event belongs to the current pod, so the image has not come from the cache.
		s.await(fmt.Sprintf(`pod=$(kubectl get pods -o custom-columns=:metadata.name,:spec.containers[0].image | awk '/app:%s$/ {print $1}')
			kubectl get events --field-selector "involvedObject.name=$pod" | grep 'Successfully pulled'`, tag))
	}
}

// pushPrograms pushes an image with programs of this machine and their libraries. Each image gets
// a different layer.
func (l *load) pushPrograms(tag, programs string) pushed {
	l.run(fmt.Sprintf(`rm -rf root; mkdir root; echo %s:%s > root/name
		for name in %s; do
			program=$(type -P "$name")
			install -D "$program" "root/usr/bin/$name"
			{ ldd "$program" || true; } | awk '$2 == "=>" {print $3, "root/lib/" $1} $1 ~ /^\// {print $1, "root" $1}' | xargs -rn 2 install -D
		done
		chmod -R a+rX root; tar -C root -cf layer.tar .`, l.client.repository, tag, programs))
	layer, err := os.ReadFile(filepath.Join(l.dir, "layer.tar"))
	require.NoError(l, err)
	image, err := l.client.push(tag, layer)
	require.NoError(l, err)
	return image
}
