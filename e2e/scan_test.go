//go:build e2e

package e2e

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const scanConfig = `version: 0.1
storage: {elliptics: {embedded: %q}}
policy:
  access:
    - {name: ci, repositories: ["**"], push: ["robot:ci"]}
    - {name: scanner, repositories: ["shop/**"], scan: ["robot:scanner"]}
`

// scannerDatabases install the databases in testdata/scanners in a directory. They return the
// environment that selects the database and turns off all downloads.
var scannerDatabases = map[string]func(t *testing.T, dir string) []string{
	"grype": func(t *testing.T, dir string) []string {
		env := []string{"GRYPE_DB_CACHE_DIR=" + dir, "GRYPE_DB_AUTO_UPDATE=false", "GRYPE_CHECK_FOR_APP_UPDATE=false"}
		env = append(env, "GOGC=400") // Grype allocates much memory at each start.
		file := filepath.Join(t.TempDir(), "tiny.db")
		must(t, nil, "sqlite3", file, ".read testdata/scanners/grype.sql")
		must(t, env, offlineScanner(t, "grype"), "db", "import", file)
		return env
	},
	"trivy": func(t *testing.T, dir string) []string {
		compressed, err := os.ReadFile("testdata/scanners/trivy.db.gz")
		require.NoError(t, err)
		r, err := gzip.NewReader(bytes.NewReader(compressed))
		require.NoError(t, err)
		content, err := io.ReadAll(r)
		require.NoError(t, err)
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "db"), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "db", "trivy.db"), content, 0o600))
		filetest.Write(t, filepath.Join(dir, "db", "metadata.json"), `{"Version":2,"UpdatedAt":"2026-12-01T00:00:00Z"}`)
		return []string{
			"TRIVY_CACHE_DIR=" + dir, "TRIVY_SKIP_DB_UPDATE=true", "TRIVY_SKIP_JAVA_DB_UPDATE=true", "TRIVY_OFFLINE_SCAN=true",
			"TRIVY_SKIP_VERSION_CHECK=true", "TRIVY_DISABLE_TELEMETRY=true",
		}
	},
}

// offlineScanner returns a script that runs a scanner in a network namespace without any network.
func offlineScanner(t *testing.T, name string) string {
	path := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, "#!/bin/sh\nexec unshare --net %q \"$@\"\n", program(t, name)), 0o700))
	return path
}

// scanSite is a registry with access rules, and the files with the tokens of its robots.
type scanSite struct {
	*process
	tokenFiles map[string]string
}

// newScanSite creates the tokens of the robots ci and scanner.
func newScanSite(t *testing.T, p *process, config string) *scanSite {
	s := &scanSite{process: p, tokenFiles: make(map[string]string)}
	for _, robot := range []string{"ci", "scanner"} {
		var token struct{ Secret string }
		out := must(t, nil, "elliptics-registry", "token", "create", "--config", config, "--for", "robot:"+robot, "--json")
		require.NoError(t, json.NewDecoder(strings.NewReader(out[strings.Index(out, "{"):])).Decode(&token))
		s.tokenFiles[robot] = filepath.Join(t.TempDir(), robot+".token")
		filetest.Write(t, s.tokenFiles[robot], token.Secret)
	}
	return s
}

// ci returns a client with the token of the robot ci.
func (s *scanSite) ci() registrytest.Client {
	return s.api(s.t).As("robot", filetest.Read(s.t, s.tokenFiles["ci"]))
}

// push pushes an image with one uncompressed layer, and returns the image's digest.
func (s *scanSite) push(repository, tag string, layer []byte) registrytest.Manifest {
	return s.ci().Push(repository, registrytest.ImageFor("arm64", registrytest.Layer(layer)), tag)
}

// npmLayer returns a layer with one installed npm package. The further arguments are the names and
// contents of other files.
func npmLayer(t *testing.T, name, version string, files ...string) []byte {
	files = append(files, "app/node_modules/"+name+"/package.json", fmt.Sprintf(`{"name":%q,"version":%q}`, name, version))
	return registrytest.Tar(files...)
}

// The real scanners find a planted package without a network, and search finds it by package and by
// CVE.
func TestScanAndSearch(t *testing.T) {
	t.Parallel()
	for name, installDatabase := range scannerDatabases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			config, database := filepath.Join(dir, "config.yml"), filepath.Join(dir, "database")
			filetest.Write(t, config, fmt.Sprintf(scanConfig, filepath.Join(dir, "data")))
			s := newScanSite(t, serve(t, "--config", config), config)
			vulnerable := s.push("shop/app", "1", npmLayer(t, "lodash", "4.17.4")).Digest
			fixed := s.push("shop/app", "2", npmLayer(t, "lodash", "4.17.21")).Digest
			s.push("shop/app", "broken", bytes.Repeat([]byte("not a tar archive"), 100))
			s.push("other/app", "1", npmLayer(t, "lodash", "4.17.4"))

			env := installDatabase(t, database)
			scan := func(robot string) (string, error) {
				return command(t, env, "elliptics-registry", "scan", s.url(""), "--with", offlineScanner(t, name), "--token-file", s.tokenFiles[robot])
			}
			out, err := scan("ci")
			require.Equal(t, 1, exitStatus(err), out)
			require.Contains(t, out, "give it the scan permission")

			// A scanner without its database leaves all images due.
			require.NoError(t, os.Rename(database, database+".away"))
			out, err = scan("scanner")
			require.Equal(t, 3, exitStatus(err), out)
			require.Contains(t, out, "the scanner does not work")
			require.NoError(t, os.RemoveAll(database))
			require.NoError(t, os.Rename(database+".away", database))

			out, err = scan("scanner")
			t.Log(out)
			require.Equal(t, 1, exitStatus(err), out)
			require.Contains(t, out, vulnerable.Encoded()[:12]+": 1 package, 1 critical\n")
			require.Contains(t, out, fixed.Encoded()[:12]+": 1 package, no findings\n")
			require.Contains(t, out, "1 of 3 scans failed")
			out, err = scan("scanner")
			require.NoError(t, err)
			require.Equal(t, "No image is due for a scan.\n", out)
			require.NotContains(t, s.ci().Expect(http.StatusOK, "GET", "/ui/", nil).Text(), `"pulled"`, "the scanner's pulls do not count")

			for query, want := range map[string][]digest.Digest{
				"lodash": {fixed, vulnerable}, "lodash 4.17.4": {vulnerable}, "CVE-2019-10744": {vulnerable}, "GHSA-jf85-cpcp-j695": {vulnerable},
			} {
				var results search.Results
				out := must(t, nil, "elliptics-registry", "search", s.url(""), query, "--token-file", s.tokenFiles["ci"], "--json")
				require.NoError(t, json.Unmarshal([]byte(out), &results))
				var got []digest.Digest
				for _, hit := range results.Hits {
					got = append(got, hit.Digest)
				}
				require.Equal(t, want, got, query)
			}
			out = must(t, nil, "elliptics-registry", "search", s.url(""), "CVE-2019-10744", "--token-file", s.tokenFiles["ci"])
			t.Log(out)
			require.Contains(t, out, "CVE-2019-10744 (critical) in lodash 4.17.4")
			require.Contains(t, out, "Searched the packages of 2 of 4 images; 2 have no package list.")
		})
	}
}

// openVEX returns a document that gives the vulnerability of the test databases a status in a
// product.
func openVEX(product, status string) string {
	return fmt.Sprintf(`{"@context": "https://openvex.dev/ns/v0.2.0", "@id": "https://example.com/vex", "author": "test", "timestamp": "2026-01-01T00:00:00Z", "version": 1,
		"statements": [{"vulnerability": {"name": "CVE-2019-10744"}, "products": [{"@id": %q}], "status": %q}]}`, product, status)
}

// csafVEX declares the vulnerability of the test databases harmless.
const csafVEX = `{
	"document": {"category": "csaf_vex", "csaf_version": "2.0", "title": "test",
		"publisher": {"category": "vendor", "name": "test", "namespace": "https://example.com"},
		"tracking": {"id": "1", "status": "final", "version": "1",
			"current_release_date": "2026-01-01T00:00:00Z", "initial_release_date": "2026-01-01T00:00:00Z",
			"revision_history": [{"date": "2026-01-01T00:00:00Z", "number": "1", "summary": "first"}]}},
	"product_tree": {"branches": [{"category": "product_version", "name": "4.17.4",
		"product": {"name": "lodash", "product_id": "lodash", "product_identification_helper": {"purl": "pkg:npm/lodash@4.17.4"}}}]},
	"vulnerabilities": [{"cve": "CVE-2019-10744", "product_status": {"known_not_affected": ["lodash"]}}]}`

// Only the operator's VEX documents suppress a finding, and images are scanned again whenever these
// documents change.
func TestOnlyTheOperatorsVEXCounts(t *testing.T) {
	t.Parallel()
	for name, installDatabase := range scannerDatabases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			config, vex := filepath.Join(dir, "config.yml"), filepath.Join(dir, "vex.json")
			const rule = "  pull: [{name: patched, repositories: ['shop/**'], severity: critical, grace: 0d, mode: enforce}]\n"
			filetest.Write(t, config, fmt.Sprintf(scanConfig+rule, filepath.Join(dir, "data")))
			s := newScanSite(t, serve(t, "--config", config), config)

			// The pusher puts a statement into the image, and attaches it too.
			const mediaType = "application/vnd.openvex+json"
			fixed := openVEX("pkg:npm/lodash@4.17.4", "fixed")
			image := s.push("shop/app", "1", npmLayer(t, "lodash", "4.17.4", "app/app.openvex.json", fixed, ".vex/app.json", fixed))
			s.ci().Push("shop/app", registrytest.Referrer(image, mediaType, registrytest.NewBlob(mediaType, fixed)), "vex")

			env, tool := installDatabase(t, filepath.Join(dir, "database")), offlineScanner(t, name)
			scan := func(document string) string {
				filetest.Write(t, vex, document)
				return must(t, env, "elliptics-registry", "scan", s.url(""), "--with", tool, "--token-file", s.tokenFiles["scanner"], "--vex", vex)
			}
			page := func() string { return s.ci().Expect(http.StatusOK, "GET", "/ui/image/shop/app:1", nil).Text() }
			out := scan(openVEX("pkg:oci/app", "fixed"))
			require.Contains(t, out, "whose product is an image, which have no effect")
			require.Contains(t, out, ": 1 package, 1 critical\n")
			require.Contains(t, page(), `"verdict": "refused"`)

			require.Contains(t, scan(fixed), ": 1 package, no findings, 1 suppressed by VEX\n")
			require.Contains(t, page(), `"suppressed": 1`)
			require.Contains(t, page(), `"verdict": "accepted"`)
			require.Equal(t, "No image is due for a scan.\n", scan(fixed))

			second := filepath.Join(dir, "second.json")
			scanBoth := func(document string) (string, error) {
				filetest.Write(t, second, document)
				return command(t, env, "elliptics-registry", "scan", s.url(""), "--with", tool, "--token-file", s.tokenFiles["scanner"], "--vex", vex, "--vex", second)
			}
			for year, want := range map[string]string{"2025": "1 suppressed", "2026": "1 critical"} {
				out, err := scanBoth(strings.Replace(openVEX("pkg:npm/lodash", "affected"), "2026", year, 1))
				require.NoError(t, err, out)
				require.Contains(t, out, want, "a second file says affected in %s", year)
			}
			byAdvisory := strings.NewReplacer("CVE-2019-10744", "GHSA-jf85-cpcp-j695")
			out, err := scanBoth(byAdvisory.Replace(openVEX("pkg:npm/lodash", "affected")))
			require.NoError(t, err, out)
			require.Contains(t, out, "1 critical", "the retraction names only the advisory")
			require.Contains(t, scan(byAdvisory.Replace(fixed)), "1 suppressed")

			_, err = scanBoth(`{"unknown": "format"}`)
			require.ErrorContains(t, err, "the scanner rejects "+second)
			require.Contains(t, scan(csafVEX), "1 suppressed by VEX")
		})
	}
}

// Neither the scanners' settings for builds nor an unusual image keep a finding from being stored.
func TestScannersFindDespiteSettingsAndShapes(t *testing.T) {
	t.Parallel()
	for name, installDatabase := range scannerDatabases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			config := filepath.Join(dir, "config.yml")
			const allowForeign = "validation: {manifests: {urls: {allow: ['^https://base.invalid/']}}}\n"
			filetest.Write(t, config, fmt.Sprintf(scanConfig+allowForeign, filepath.Join(dir, "data")))
			s := newScanSite(t, serve(t, "--config", config), config)
			s.push("shop/app", "nameless", npmLayer(t, "lodash", "4.17.4", "etc/os-release", "PRETTY_NAME=Custom\nVERSION_ID=1\n"))
			layer := s.ci().PushBlob("shop/app", registrytest.Layer(npmLayer(t, "lodash", "4.17.4")))
			base := v1.Descriptor{
				MediaType: "application/vnd.oci.image.layer.nondistributable.v1.tar", Digest: digest.FromString("Windows"), Size: 7, URLs: []string{"https://base.invalid/1"},
			}
			windows := v1.Image{Platform: v1.Platform{OS: "windows", Architecture: "amd64"}, RootFS: v1.RootFS{Type: "layers", DiffIDs: []digest.Digest{base.Digest, layer.Digest}}}
			manifest := registrytest.ManifestOf(s.ci().PushBlob("shop/app", registrytest.JSON(v1.MediaTypeImageConfig, windows)), base, layer)
			require.NoError(t, s.ci().TryPutManifest("shop/app", "windows", registrytest.JSON(manifestType, manifest)))

			filetest.Write(t, filepath.Join(dir, ".trivyignore"), "CVE-2019-10744\n")
			filetest.Write(t, filepath.Join(dir, ".grype.yaml"), "ignore: [{vulnerability: CVE-2019-10744}, {vulnerability: GHSA-jf85-cpcp-j695}]\n")
			env := append(installDatabase(t, filepath.Join(dir, "database")), "GRYPE_FAIL_ON_SEVERITY=low")
			out := must(t, env, "env", "--chdir", dir, program(t, "elliptics-registry"), "scan", s.url(""), "--with", offlineScanner(t, name), "--token-file", s.tokenFiles["scanner"])
			require.Equal(t, 2, strings.Count(out, ": 1 package, 1 critical\n"), out)
		})
	}
}

// Trivy exits with 0 if its Java database is cut off, or is removed during a scan.
func TestTrivyNeverPassesAnUnreadJAR(t *testing.T) {
	t.Parallel()
	jar := func(name, content string) string {
		var b strings.Builder
		archive := zip.NewWriter(&b)
		file, err := archive.Create(name)
		require.NoError(t, err)
		_, err = io.WriteString(file, content)
		require.NoError(t, errors.Join(err, archive.Close()))
		return b.String()
	}
	p := serve(t, "--data", t.TempDir())
	library := jar("META-INF/maven/org.example/core/pom.properties", "groupId=org.example\nartifactId=core\nversion=1.0\n")
	java := p.api(t).Push("java", registrytest.ImageFor("arm64", registrytest.Layer(registrytest.Tar("app.jar", jar("core-1.0.jar", library)))), "1")
	p.api(t).Push("node", registrytest.ImageFor("arm64", registrytest.Layer(npmLayer(t, "lodash", "4.17.4"))), "1")

	cache := t.TempDir()
	env := scannerDatabases["trivy"](t, cache)
	database := filepath.Join(cache, "java-db", "trivy-java.db")
	require.NoError(t, os.Mkdir(filepath.Dir(database), 0o700))
	filetest.Write(t, filepath.Join(cache, "java-db", "metadata.json"), `{"Version":1,"UpdatedAt":"2026-12-01T00:00:00Z"}`)
	must(t, nil, "sqlite3", database, `create table artifacts(id integer primary key, group_id text, artifact_id text);
		create table indices(artifact_id integer, version text, sha1 blob, archive_type text);`)
	complete := filetest.Read(t, database)

	// The wrapper does the damage between the probe and the first scan of the Java image.
	scan := func(before, after string, settings ...string) string {
		filetest.Write(t, database, complete)
		tool := filetest.Script(t, "trivy", fmt.Sprintf(`d=%q; grep -qs %s "$3/index.json" && mkdir "$0.done" 2>/dev/null || exec %q "$@"
			%s; %[3]q "$@"; status=$?; %[5]s; exit $status`, database, java.Digest.Encoded(), offlineScanner(t, "trivy"), before, after))
		time.Sleep(time.Second) // --all counts whole seconds.
		out, _ := command(t, append(settings, env...), "elliptics-registry", "scan", p.url(""), "--with", tool, "--all", "--jobs", "2")
		require.Regexp(t, `node@\S+: 1 package, 1 critical`, out)
		return out
	}
	const read, refused = `java@\S+: 1 package, no findings`, `java@\S+: failed: the image has JAR files`
	require.Regexp(t, read, scan(":", ":"))
	require.Regexp(t, refused, scan(`truncate -s 4096 "$d"`, ":"))
	require.Regexp(t, refused, scan(`rm "$d"`, ":"))
	require.Regexp(t, read, scan(`cp "$d" "$0.db"; rm "$d"`, `cp "$0.db" "$d"`), "another process replaces the database")
	require.NotContains(t, scan(":", ":", "TRIVY_SKIP_FILES=**/*.jar"), "warning", "the probe ignores the setting")
}
