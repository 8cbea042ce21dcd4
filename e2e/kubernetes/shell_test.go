//go:build e2e

package kubernetes

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

var (
	kubeconfig = flag.String("kubeconfig", "", "the cluster to test on")
	image      = flag.String("image", "", "the registry's image, as REPOSITORY:TAG")
	oldImage   = flag.String("old-image", "", "the image to upgrade from")
	oldChart   = flag.String("old-chart", "", "the directory of the chart to upgrade from")

	// nodeAddress is the address of this machine, which is a node of the cluster.
	nodeAddress  = os.Getenv("NODE_ADDRESS")
	registryHost = nodeAddress + ":30500"
)

// timeout limits each command, and each wait for a state.
const timeout = 4 * time.Minute

// siteValues adapt every installation to a cluster with one node and no ingress controller.
const siteValues = `
service: {type: NodePort, nodePort: 30500}
ingress: {enabled: false}
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: []}}
`

// shell runs an operator's commands in a directory that has the chart in deploy/helm.
type shell struct {
	*testing.T
	dir    string
	env    []string
	issuer *issuer
	values map[string]any    // the content of values.yaml
	blocks map[string]string // the guide's code blocks that have not run yet, by the comment above them
	done   map[string]string // the blocks that have run
}

// newShell needs the working directory to be the root of the repository.
func newShell(t *testing.T) *shell {
	if *kubeconfig == "" {
		t.Skip(`run this test with "make test-kubernetes"`)
	}
	s := &shell{T: t, dir: t.TempDir(), values: map[string]any{}, blocks: map[string]string{}, done: map[string]string{}}
	deploy, err := filepath.Abs("deploy")
	require.NoError(t, err)
	require.NoError(t, os.Symlink(deploy, filepath.Join(s.dir, "deploy")))
	config, err := exec.Command("kubectl", "--kubeconfig", *kubeconfig, "config", "view", "--flatten", "--minify").Output()
	require.NoError(t, err)
	s.write("kubeconfig", string(config)) // The guide changes its copy.
	s.write("site.yaml", siteValues)
	s.env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir, "KUBECONFIG=" + filepath.Join(s.dir, "kubeconfig")}
	s.issuer = startIssuer(s)
	return s
}

func (s *shell) write(name, content string) {
	require.NoError(s, os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o600))
}

// try runs a script, in which every "helm upgrade" and "helm template" also reads site.yaml.
func (s *shell) try(script string) (string, error) {
	const helm = `helm() { if [[ $1 =~ upgrade|template ]]; then command helm "$@" -f site.yaml; else command helm "$@"; fi; }`
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", helm+"\n"+script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *shell) run(script string) string {
	s.Helper()
	out, err := s.try(script)
	require.NoError(s, err, "%s\n%s", script, out)
	return out
}

// await repeats a script until it succeeds.
func (s *shell) await(script string) {
	s.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(time.Second) {
		out, err := s.try(script)
		if err == nil {
			return
		}
		require.True(s, time.Now().Before(deadline), "%s\n%s", script, out)
	}
}

// deleteNamespaceLater must be called only after the test has created the namespace itself.
func (s *shell) deleteNamespaceLater() {
	s.Cleanup(func() {
		if s.Failed() {
			out, _ := s.try(`kubectl get pods,pvc,jobs -o wide; kubectl get events | tail -n 20
				for pod in $(kubectl get pods -o name); do echo "$pod"; kubectl logs "$pod" | grep -v '"status":[23]' | tail -n 25 || true; done`)
			s.Log(out)
		}
		s.run("kubectl delete namespace registry --ignore-not-found")
	})
}

// guidePages are the pages whose code blocks the tests run.
var guidePages = []string{
	"docs/guide/10-kubernetes.md", "docs/runbooks/kubernetes.md", "docs/recipes/pulls-without-a-secret.md",
}

// readGuide loads the guide's code blocks, with the example names replaced by the test's own.
func (s *shell) readGuide(names *strings.Replacer) {
	var guide string
	for _, page := range guidePages {
		text, err := os.ReadFile(page)
		require.NoError(s, err)
		guide += string(text)
	}
	for _, m := range regexp.MustCompile("(?s)<!-- ([^>]+) -->\n```\\w+\n(.*?)```").FindAllStringSubmatch(guide, -1) {
		s.blocks[m[1]] = names.Replace(m[2])
	}
	require.Len(s, s.blocks, strings.Count(guide, "```")/2, "every code block needs a comment with its own name")
}

// follow runs code blocks of the guide. It merges a block of values into values.yaml.
// It returns the output of the last command block.
func (s *shell) follow(names ...string) (output string) {
	s.Helper()
	for _, name := range names {
		if block, ok := s.blocks[name]; ok {
			s.done[name] = block
			delete(s.blocks, name)
		}
		block := s.done[name]
		require.NotEmpty(s, block, "the guide has no block %q", name)
		if strings.HasPrefix(block, "$ ") {
			output = s.run(strings.ReplaceAll("\n"+block, "\n$ ", "\n"))
		} else {
			s.set(block)
		}
	}
	return output
}

// set merges YAML into values.yaml.
func (s *shell) set(values string) {
	var added map[string]any
	require.NoError(s, yaml.Unmarshal([]byte(values), &added))
	merge(s.values, added)
	text, err := yaml.Marshal(s.values)
	require.NoError(s, err)
	s.write("values.yaml", string(text))
}

func merge(into, from map[string]any) {
	for key, value := range from {
		old, wasMap := into[key].(map[string]any)
		if added, isMap := value.(map[string]any); wasMap && isMap {
			merge(old, added)
		} else {
			into[key] = value
		}
	}
}

// imageValues returns the values for an image that is given as REPOSITORY:TAG.
func imageValues(image string) string {
	i := strings.LastIndex(image, ":")
	return `{repository: "` + image[:i] + `", tag: "` + image[i+1:] + `"}`
}
