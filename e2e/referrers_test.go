//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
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

// A signature may be pushed before its subject, as happens during a copy.
func TestReferrersBeforeTheirSubject(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	const repo = "referrers/early"
	empty := registrytest.NewBlob(v1.MediaTypeEmptyJSON, "{}")
	p.api(t).PushBlob(repo, empty)
	document := registrytest.ManifestOf(empty.Descriptor, empty.Descriptor)
	document.ArtifactType = "test/subject"
	subject := registrytest.JSON(manifestType, document)
	later := subject.Digest.String()

	document.ArtifactType = "test/early"
	document.Annotations = map[string]string{"who": "first"}
	document.Subject = &subject.Descriptor
	early := registrytest.JSON(manifestType, document)
	referrer := early.Digest.String()
	created := p.api(t).Expect(http.StatusCreated, http.MethodPut, "/v2/"+repo+"/manifests/"+referrer, early.Content, "Content-Type", manifestType)
	require.Equal(t, later, created.Header.Get("OCI-Subject"))
	require.NoError(t, p.api(t).TryPutManifest(repo, later, subject))

	found := oras(t, "discover --format json", p.addr+"/"+repo+"@"+later)
	require.Contains(t, found, referrer)
	require.Contains(t, found, "test/early")
	response := p.api(t).Expect(http.StatusOK, http.MethodGet, "/v2/"+repo+"/referrers/"+later, nil)
	require.Equal(t, "application/vnd.oci.image.index.v1+json", response.Header.Get("Content-Type"))
	require.Contains(t, response.Text(), `"who":"first"`)
}
