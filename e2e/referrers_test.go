//go:build e2e

package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// spec11 makes oras use the referrers API without falling back to tags.
var spec11 = []string{"--plain-http", "--distribution-spec", "v1.1-referrers-api"}

func oras(t *testing.T, words string, args ...string) string {
	t.Helper()
	return must(t, nil, "oras", append(append(strings.Fields(words), spec11...), args...)...)
}

// Eight clients attach referrers to an image concurrently, and none of the referrers is lost.
func TestReferrersByEightAtOnce(t *testing.T) {
	t.Parallel()
	const attached = 8
	p := serve(t, "--data", t.TempDir())
	name := p.addr + "/referrers/image:1"
	must(t, nil, "crane", "push", imageTar(t), name)
	dir := t.TempDir()
	program(t, "oras") // build oras before the concurrent calls
	var g errgroup.Group
	for i := range attached {
		file := filepath.Join(dir, fmt.Sprint("report-", i))
		require.NoError(t, os.WriteFile(file, fmt.Append(nil, "report ", i), 0o644))
		g.Go(func() error {
			_, err := command(t, nil, "oras", append(append([]string{"attach"}, spec11...), "--disable-path-validation",
				"--artifact-type", fmt.Sprintf("test/report.%d", i), name, file+":text/plain")...)
			return err
		})
	}
	require.NoError(t, g.Wait())
	found := oras(t, "discover --format json", name)
	for i := range attached {
		require.Contains(t, found, fmt.Sprintf("test/report.%d", i))
	}
	one := oras(t, "discover --format json --artifact-type test/report.3", name)
	require.Contains(t, one, "test/report.3")
	require.NotContains(t, one, "test/report.4")
	require.Equal(t, "1\n", must(t, nil, "crane", "ls", p.addr+"/referrers/image"), "no client needed a tag in place of the API")

	env := []string{"REGCTL_CONFIG=" + filepath.Join(t.TempDir(), "config.json")}
	must(t, env, "regctl", "registry", "set", "--tls", "disabled", p.addr)
	require.Equal(t, attached, strings.Count(must(t, env, "regctl", "artifact", "list", "--format", "raw-body", name), "test/report."))

	// A recursive copy includes the referrers.
	must(t, nil, "oras", "cp", "-r", "--from-plain-http", "--to-plain-http", "--from-distribution-spec", "v1.1-referrers-api",
		"--to-distribution-spec", "v1.1-referrers-api", name, p.addr+"/referrers/copy:1")
	require.Equal(t, attached, strings.Count(oras(t, "discover --format json", p.addr+"/referrers/copy:1"), `"artifactType"`))
}

// putManifest pushes a manifest by digest, and returns the digest and the response headers.
func putManifest(t *testing.T, p *process, repo, mediaType string, manifest []byte) (digest string, h http.Header) {
	t.Helper()
	digest = digestOf(manifest)
	return digest, p.api(t).Expect(http.StatusCreated, http.MethodPut, "/v2/"+repo+"/manifests/"+digest, manifest, "Content-Type", mediaType).Header
}

const (
	ociManifest = "application/vnd.oci.image.manifest.v1+json"
	ociEmpty    = "application/vnd.oci.empty.v1+json"
)

// A signature may be pushed before its subject, as happens during a copy.
func TestReferrersBeforeTheirSubject(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	const repo = "referrers/early"
	empty, err := pushBlob(p, repo, strings.NewReader("{}"))
	require.NoError(t, err)
	of := func(more map[string]any) []byte {
		m := map[string]any{
			"schemaVersion": 2, "mediaType": ociManifest,
			"config": map[string]any{"mediaType": ociEmpty, "digest": empty, "size": 2},
			"layers": []any{map[string]any{"mediaType": ociEmpty, "digest": empty, "size": 2}},
		}
		for k, v := range more {
			m[k] = v
		}
		b, err := json.Marshal(m)
		require.NoError(t, err)
		return b
	}
	subject := of(map[string]any{"artifactType": "test/subject"})
	later := fmt.Sprintf("sha256:%x", sha256.Sum256(subject))
	referrer, h := putManifest(t, p, repo, ociManifest, of(map[string]any{"artifactType": "test/early", "annotations": map[string]string{"who": "first"},
		"subject": map[string]any{"mediaType": ociManifest, "digest": later, "size": len(subject)}}))
	require.Equal(t, later, h.Get("OCI-Subject"))
	got, _ := putManifest(t, p, repo, ociManifest, subject)
	require.Equal(t, later, got)

	found := oras(t, "discover --format json", p.addr+"/"+repo+"@"+later)
	require.Contains(t, found, referrer)
	require.Contains(t, found, "test/early")
	status, body, head := get(t, p, "/v2/"+repo+"/referrers/"+later)
	require.Equal(t, http.StatusOK, status)
	require.Equal(t, "application/vnd.oci.image.index.v1+json", head.Get("Content-Type"))
	require.Contains(t, body, `"who":"first"`)
}
