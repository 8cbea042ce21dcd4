//go:build e2e

package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

var zotProgram = flag.String("zot", "", "zot `program` that TestImportFromRunningRegistry also imports from")

// Images, signatures, SBOMs, and charts keep their digests, and cosign verifies the copies.
// Distribution has no referrers API, so its clients use fallback tags.
func TestImportFromRunningRegistry(t *testing.T) {
	t.Parallel()
	t.Run("distribution", func(t *testing.T) {
		t.Parallel()
		checkImport(t, serveOther(t, program(t, "distribution"), "config.yml", distributionConfig))
	})
	t.Run("zot", func(t *testing.T) {
		if *zotProgram == "" {
			t.Skip("needs -zot, because zot cannot be built with this version of Go")
		}
		t.Parallel()
		const config = `{"http":{"address":"127.0.0.1","port":%q},"storage":{"rootDirectory":%q}}`
		checkImport(t, serveOther(t, *zotProgram, "config.json", config))
	})
}

// serveOther starts another registry and returns its address. configFormat has verbs for the port
// and the data directory.
func serveOther(t *testing.T, path, name, configFormat string) string {
	port, file := freePort(t), filepath.Join(t.TempDir(), name)
	filetest.Write(t, file, fmt.Sprintf(configFormat, port, t.TempDir()))
	cmd := exec.Command(path, "serve", file)
	cmd.Env = append(os.Environ(), "OTEL_TRACES_EXPORTER=none")
	p := begin(t, regexp.MustCompile(`()`), cmd)
	p.addr = "127.0.0.1:" + port
	awaitHTTP(t, p.url("/v2/"), http.StatusOK)
	return p.addr
}

func checkImport(t *testing.T, source string) {
	dir := t.TempDir()
	file := func(name, content string) string {
		return filetest.Write(t, filepath.Join(dir, name), content)
	}
	push := func(reference, config, layer string, flags ...string) {
		must(t, nil, "oras", append([]string{"push", "--plain-http", "--disable-path-validation", "--config", config, source + "/" + reference, layer}, flags...)...)
	}
	digestOf := func(reference string) string { return strings.TrimSpace(must(t, nil, "crane", "digest", reference)) }
	key, sbom := filepath.Join(dir, "release"), file("sbom.json", `{"spdxVersion":"SPDX-2.3","packages":[]}`)
	require.NoError(t, runCosign(t, "generate-key-pair", "--output-key-prefix", key))
	root := signaturetest.Cases()[0].Sign(t, v1.Descriptor{}).TrustedRoot // otherwise cosign would download a trusted root

	formats := map[string]string{"shop/bundle": "--new-bundle-format=true", "shop/legacy": "--new-bundle-format=false"}
	for name, format := range formats {
		for _, arch := range []string{"amd64", "arm64"} {
			config := file("config", `{"os":"linux","architecture":"`+arch+`","rootfs":{"type":"layers","diff_ids":[]}}`)
			push(name+":"+arch, config+":"+v1.MediaTypeImageConfig, file("layer", strings.Repeat(arch, 2<<20))+":"+v1.MediaTypeImageLayer)
		}
		image := source + "/" + name
		must(t, nil, "oras", "manifest", "index", "create", "--plain-http", image+":1.0", "amd64", "arm64")
		sign := []string{"sign", "--key", key + ".key", "--yes", "--allow-http-registry", "--use-signing-config=false", "--tlog-upload=false", format}
		if name == "shop/bundle" {
			sign = append(sign, "--trusted-root", root)
		}
		require.NoError(t, runCosign(t, append(sign, image+"@"+digestOf(image+":1.0"))...))
		must(t, nil, "oras", "attach", "--plain-http", "--disable-path-validation", "--artifact-type", "application/spdx+json", image+":arm64", sbom)
	}
	file("Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n")
	chart := filepath.Join(dir, "shop-1.0.0.tgz")
	must(t, nil, "tar", "-C", dir, "--transform", "s,^,shop/,", "-czf", chart, "Chart.yaml")
	push("charts/shop:1.0.0", file("config", `{"apiVersion":"v2","name":"shop","version":"1.0.0"}`)+":application/vnd.cncf.helm.config.v1+json",
		chart+":application/vnd.cncf.helm.chart.content.v1.tar+gzip")

	data := t.TempDir()
	p := serve(t, "--data", data)
	t.Log(must(t, []string{"DOCKER_CONFIG=" + t.TempDir()}, "elliptics-registry", "import", "--data", data, "http://"+source))

	require.Equal(t, "charts/shop\nshop/bundle\nshop/legacy\n", must(t, nil, "crane", "catalog", p.addr))
	for _, name := range []string{"/charts/shop", "/shop/bundle", "/shop/legacy"} {
		tags := strings.Fields(must(t, nil, "crane", "ls", source+name))
		require.ElementsMatch(t, tags, strings.Fields(must(t, nil, "crane", "ls", p.addr+name)))
		for _, tag := range tags {
			reference := name + ":" + tag
			require.Equal(t, digestOf(source+reference), digestOf(p.addr+reference), reference)
			require.ElementsMatch(t, referrerDigests(t, source+reference), referrerDigests(t, p.addr+reference), reference)
			// oras reads every manifest, blob, and referrer, and verifies their digests.
			must(t, nil, "oras", "cp", "-r", "--from-plain-http", "--to-oci-layout", p.addr+reference, t.TempDir()+":copy")
		}
	}
	for name, format := range formats {
		require.Len(t, referrerDigests(t, p.addr+"/"+name+":arm64"), 1, "the SBOM")
		verify := []string{"verify", "--key", key + ".pub", "--allow-http-registry", "--trusted-root", root, "--insecure-ignore-tlog", format}
		require.NoError(t, runCosign(t, append(verify, p.addr+"/"+name+":1.0")...))
		require.Error(t, runCosign(t, append(verify, p.addr+"/"+name+":amd64")...), "it is not signed")
	}
}

func referrerDigests(t *testing.T, reference string) (digests []string) {
	var found struct{ Referrers []struct{ Digest string } }
	require.NoError(t, json.Unmarshal([]byte(must(t, nil, "oras", "discover", "--plain-http", "--format", "json", reference)), &found))
	for _, r := range found.Referrers {
		digests = append(digests, r.Digest)
	}
	return digests
}
