//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const firstPullConfig = `version: 0.1
storage: {elliptics: {embedded: %s}}
mirror: {registries: [{name: hub.test, url: %q}]}
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], push: ["robot:ci"], scan: ["robot:scanner"]}]
  pull: [{name: gate, repositories: ["shop/**", "hub.test/**"], severity: critical, grace: 0, mode: enforce}]
`

// Runtimes do not retry, so the first pull of an image must get the verdict of the real Grype.
func TestFirstPull(t *testing.T) {
	t.Parallel()
	upstream := serve(t, "--data", t.TempDir())
	config := filetest.Temp(t, "config.yml", fmt.Sprintf(firstPullConfig, t.TempDir(), upstream.url("")))
	s := newScanSite(t, serve(t, "--config", config), config)
	store, containerd := containersStore(t), startContainerd(t)
	env := map[string][]string{"docker": startDocker(t)}
	clients := map[string][]string{
		"docker": {"pull"},
		"podman": append(store, "pull", "--tls-verify=false"),
		"ctr":    append(containerd, "images", "pull", "--plain-http", "--snapshotter", "native"),
	}

	database := scannerDatabases["grype"](t, t.TempDir())
	scan := []string{"scan", s.url(""), "--with", offlineScanner(t, "grype"), "--token-file", s.tokenFiles["scanner"]}
	s.push("shop/first", "1", npmLayer(t, "lodash", "4.17.21"))
	began := time.Now()
	must(t, database, "elliptics-registry", scan...)
	t.Logf("a scan alone takes %s", time.Since(began))
	// Beside the other tests, a scan at normal priority can take longer than a pull waits.
	scanner := exec.CommandContext(t.Context(), "nice", slices.Concat([]string{"-n", "-15", program(t, "elliptics-registry")}, scan, []string{"--every", "1h"})...)
	scanner.Env = append(os.Environ(), database...)
	require.NoError(t, scanner.Start())
	t.Cleanup(func() { _ = scanner.Wait() })

	publish := func(repository, lodash string) (name string) {
		image := registrytest.Index(registrytest.ImageFor(runtime.GOARCH, registrytest.Layer(npmLayer(t, "lodash", lodash, "name", repository))))
		if rest, isCached := strings.CutPrefix(repository, "hub.test/"); isCached {
			upstream.api(t).Push(rest, image, "1")
		} else {
			s.ci().Push(repository, image, "1")
		}
		return repository + ":1"
	}
	for client, args := range clients {
		pull := func(image string) error {
			began := time.Now()
			_, err := command(t, env[client], client, append(args, s.addr+"/"+image)...)
			t.Logf("%s pulls %s in %s", client, image, time.Since(began))
			return err
		}
		for _, repository := range []string{"hub.test/" + client, "shop/" + client} {
			require.NoError(t, pull(publish(repository, "4.17.21")))
			require.Regexp(t, "403 Forbidden|CVE-2019-10744", fmt.Sprint(pull(publish(repository+"-vulnerable", "4.17.4"))))
		}
	}
	out := must(t, nil, "elliptics-registry", "check-access", s.url(""), "anonymous", "shop/ctr-vulnerable:1")
	require.Contains(t, out, "CVE-2019-10744")

	cached := publish("hub.test/warm", "4.17.21")
	require.Contains(t, must(t, nil, "elliptics-registry", "mirror", "pull", s.url(""), cached, "--wait", "1m"), "2 manifests")
	upstream.kill()
	status, body := getAnonymously(t, s.process, "/v2/hub.test/warm/manifests/1")
	require.Equal(t, http.StatusOK, status, body)
}
