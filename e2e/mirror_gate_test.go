//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const gateConfig = `version: 0.1
storage: {elliptics: {embedded: %s}%s}
signatures: [{name: release, file: %s}]
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], push: ["robot:ci"], scan: ["robot:scanner"]}]
  pull: [{name: gate, repositories: [%q], signers: [release], severity: critical, grace: 0, requirescan: false, mode: enforce}]
`

type clientFiles []struct{ Name, File, Content string }

// nodeWith returns pulls by a new containerd and Podman that have the files of the page Cache.
func nodeWith(t *testing.T, env []string, files clientFiles) map[string]func(image string) error {
	root := t.TempDir()
	for _, f := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(root+f.File), 0o755))
		filetest.Write(t, root+f.File, f.Content)
	}
	env = append([]string{"CONTAINERS_REGISTRIES_CONF=" + root + "/etc/containers/registries.conf.d/cache.conf"}, env...)
	containerd, store := startContainerd(t), containersStore(t)
	return map[string]func(string) error{
		"containerd": func(image string) error {
			_, err := command(t, env, "ctr", append(containerd, "images", "pull", "--hosts-dir", root+"/etc/containerd/certs.d", "--snapshotter", "native", image)...)
			return err
		},
		"podman": func(image string) error {
			_, err := command(t, env, "podman", append(store, "pull", image)...)
			return err
		},
	}
}

// With the settings of the page Cache, real runtimes get only signed, clean, and unblocked images,
// although they can reach upstream.
func TestGate(t *testing.T) {
	if !isolated(t) {
		return
	}
	upstream := &guarded{process: serve(t, "--data", t.TempDir()), dir: t.TempDir()}
	require.NoError(t, runCosign(t, "generate-key-pair", "--output-key-prefix", upstream.file("release")))
	publish := func(name, lodash string) {
		image := registrytest.ImageFor(runtime.GOARCH, registrytest.Layer(npmLayer(t, "lodash", lodash, "name", name)))
		upstream.api(t).Push("library/"+name, registrytest.Index(image), "1")
	}
	for name, lodash := range map[string]string{"clean": "4.17.21", "blocked": "4.17.21", "later": "4.17.21", "vulnerable": "4.17.4"} {
		publish(name, lodash)
		require.NoError(t, upstream.cosign(t, "signer", name == "clean", upstream.addr+"/library/"+name+":1", "sign"))
	}
	publish("unsigned", "4.17.21")
	trust := []string{"SSL_CERT_FILE=" + serveAsPublicRegistries(t, upstream.process)}
	address := "127.0.0.1:" + freePort(t)
	start := func(data, storage, pattern, section string) (*process, string) {
		config := filetest.Temp(t, "config.yml", fmt.Sprintf(gateConfig, data, storage, upstream.file("release.pub"), pattern)+section)
		return startWith(t, trust, registryLine, "serve", "--config", config, "--listen", address), config
	}
	const mirrorSection = "mirror: {only: true, registries: [{name: docker.io, check: 0s}]%s}"
	data := t.TempDir()
	cache, config := start(data, "", "docker.io/**", fmt.Sprintf(mirrorSection, ""))
	database := scannerDatabases["grype"](t, t.TempDir())
	scan := func() string {
		token := newScanSite(t, cache, config).tokenFiles["scanner"]
		return must(t, database, "elliptics-registry", "scan", cache.url(""), "--with", offlineScanner(t, "grype"), "--token-file", token)
	}
	var page struct {
		Clients clientFiles
		Strict  clientFiles `json:"strict_clients"`
		Held    []struct{ Repository, Reason string }
	}
	cache.api(t).GetJSON("/ui/cache", &page)
	node := nodeWith(t, trust, page.Strict)
	requirePull := func(name, failure string) {
		t.Helper()
		for client, pull := range node {
			if err := pull("docker.io/library/" + name + ":1"); failure == "" {
				assert.NoError(t, err, client)
			} else {
				assert.Regexp(t, failure, fmt.Sprint(err), client)
			}
		}
	}

	requirePull("unsigned", "403|"+refusal)
	for _, name := range []string{"clean", "blocked", "vulnerable"} {
		requirePull(name, "503")
	}
	require.Contains(t, scan(), "1 critical")
	requirePull("clean", "")
	requirePull("vulnerable", "403|CVE-2019-10744")
	requirePull("blocked", "")
	must(t, nil, "elliptics-registry", "mirror", "block", "--config", config, "docker.io/library/blocked:1")
	requirePull("blocked", "403|is blocked")
	for client, pull := range nodeWith(t, trust, page.Clients) {
		require.NoError(t, pull("docker.io/library/unsigned:1"), "with a fallback, %s reaches upstream", client)
	}

	publish("clean", "4.17.20")
	requirePull("clean", "")
	cache.api(t).GetJSON("/ui/cache", &page)
	require.Len(t, page.Held, 1)
	require.Contains(t, page.Held[0].Reason, refusal)

	cache.kill()
	cache, _ = start(data, ", maintenance: {readonly: {enabled: true}}", "docker.io/**", fmt.Sprintf(mirrorSection, ""))
	requirePull("later", "503")
	requirePull("clean", "")
	cache.kill()
	cache, _ = start(t.TempDir(), "", "docker.io/**", fmt.Sprintf(mirrorSection, ", space: 100B"))
	requirePull("later", "503")

	cache.kill()
	cache, config = start(t.TempDir(), "", "library/**", "proxy: {remoteurl: 'https://registry-1.docker.io'}")
	delete(node, "podman") // Its settings have the prefix docker.io.
	requirePull("unsigned", "403")
	for name, want := range map[string]int{"unsigned": http.StatusForbidden, "later": http.StatusOK} {
		status, body := getAnonymously(t, cache, "/v2/"+name+"/manifests/1") // It is stored below library/.
		require.Equal(t, want, status, body)
	}
	requirePull("later", "503")
	require.Contains(t, scan(), "no findings")
	requirePull("later", "")
}
