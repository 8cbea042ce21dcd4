//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestRecipeForCopyingReleases(t *testing.T) {
	t.Parallel()
	const page = "recipes/copy-releases.md"
	dir := t.TempDir()
	other := serve(t, "--data", t.TempDir())
	address, port := "127.0.0.1:"+freePort(t), freePort(t)
	oras := program(t, "oras")
	local := strings.NewReplacer("registry.example.com", address, "other.example.com", other.addr, "9000", port,
		`"oras", "copy", `, `"`+oras+`", "copy", "--from-plain-http", "--to-plain-http", `,
		"oras copy", oras+" copy --from-plain-http --to-plain-http", "oras repo tags", oras+" repo tags --plain-http").Replace
	config := fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\n%s", t.TempDir(), local(markedBlock(t, page, "webhook")))
	source := start(t, registryLine, "serve", "--config", filetest.Temp(t, "config.yml", config), "--listen", address).api(t)
	filetest.Write(t, filepath.Join(dir, "copy-releases.py"), local(markedBlock(t, page, "receiver")))

	// The first release arrives while the receiver is down.
	release := registrytest.Index(registrytest.Image("one"), registrytest.ImageFor("arm64", registrytest.Layer("two")))
	source.Push("prod/shop", release, "latest", "v1")
	receiver := exec.Command("sh", "-c", "exec env "+markedCommands(t, page, "run"))
	receiver.Dir = dir
	running := begin(t, regexp.MustCompile(`"POST / HTTP/1.1" (204)`), receiver)
	require.NoError(t, running.await())
	copies := other.api(t)
	copies.Pull("prod/shop", "v1", release)
	require.Equal(t, http.StatusUnauthorized, registrytest.New(t, "http://127.0.0.1:"+port).Status(http.MethodPost, "/"))

	running.kill()
	missed := source.Push("prod/shop", registrytest.Image("three"), "v2")
	sbom := source.Push("prod/shop", registrytest.Referrer(release, "application/spdx+json", registrytest.Layer("{}")))
	must(t, nil, "sh", "-ec", "cd "+dir+"\n"+local(markedCommands(t, page, "sync")))
	copies.Pull("prod/shop", "v2", missed)
	require.Contains(t, copies.Expect(http.StatusOK, http.MethodGet, "/v2/prod/shop/referrers/"+release.Digest.String(), nil).Text(), sbom.Digest.String())
	require.Equal(t, http.StatusNotFound, copies.Status(http.MethodGet, "/v2/prod/shop/manifests/latest"))
}

func TestRecipeForClassicHelmRepositories(t *testing.T) {
	t.Parallel()
	const page = "recipes/classic-helm.md"
	p := serve(t, "--data", t.TempDir())
	dir, published := t.TempDir(), t.TempDir()
	classic := httptest.NewServer(http.FileServer(http.Dir(published)))
	defer classic.Close()
	env := []string{"HELM_CACHE_HOME=" + dir + "/cache", "HELM_CONFIG_HOME=" + dir + "/config", "HELM_DATA_HOME=" + dir + "/data"}
	must(t, env, "helm", "create", dir+"/source")
	filetest.Write(t, dir+"/source/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.4.0}")
	must(t, env, "helm", "package", dir+"/source", "--destination", published)
	must(t, env, "helm", "repo", "index", published, "--url", classic.URL)

	local := strings.NewReplacer("https://charts.example.com", classic.URL, "oci://registry.example.com", "--plain-http oci://"+p.addr, "helm ", program(t, "helm")+" ")
	script := local.Replace(markedCommands(t, page, "copy") + "\n" + markedCommands(t, page, "use"))
	require.Contains(t, must(t, env, "sh", "-ec", "cd "+dir+"\n"+script), "kind: Deployment")
	archive := registrytest.Layer(filetest.Read(t, published+"/shop-1.4.0.tgz"))
	p.api(t).Expect(http.StatusOK, http.MethodGet, "/v2/vendor/charts/shop/blobs/"+archive.Digest.String(), nil)
}
