//go:build unix

package scanner

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const config = `{"os":"linux"}`

var manifest = `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","layers":[],
	"config":{"mediaType":"application/vnd.oci.image.config.v1+json","size":14,"digest":"` + string(digest.FromString(config)) + `"}}`

// registry has one image, which is always due.
type registry struct {
	blob    string
	refuse  func(scan.Upload) error
	uploads []scan.Upload
	vex     string // the fingerprint in the last call of Due
}

func (r *registry) Due(_ context.Context, _ time.Duration, vex string) (*search.DueImages, error) {
	r.vex = vex
	return &search.DueImages{Repositories: 1, Images: []search.DueImage{{Repository: "app", Digest: digest.FromString(manifest)}}}, nil
}

func (r *registry) Urgent(context.Context, time.Duration) ([]search.DueImage, error) { return nil, nil }

func (r *registry) StoreScan(_ context.Context, _ string, _ digest.Digest, upload scan.Upload) error {
	if r.refuse != nil {
		if err := r.refuse(upload); err != nil {
			return err
		}
	}
	r.uploads = append(r.uploads, upload)
	return nil
}

func (r *registry) Manifest(context.Context, string, digest.Digest, int64) ([]byte, string, error) {
	return []byte(manifest), "", nil
}

func (r *registry) Blob(context.Context, string, images.Reference, int64) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader(r.blob)), nil
}

// newScanner returns a Scanner whose tool is a script. The script writes the recorded output of the
// real tool, and then runs the shell commands in misbehave, except for the empty image.
func newScanner(t *testing.T, name, misbehave string) (*Scanner, *registry) {
	recorded, err := filepath.Abs("testdata")
	require.NoError(t, err)
	script := map[string]string{
		"grype": `image=${1#oci-dir:} result=${3#json=}; cp "$RECORDED/grype.json" "$result"; cp "$RECORDED/grype.cdx.json" "${5#cyclonedx-json=}"`,
		"trivy": `[ "$1" = image ] || exec cat "$RECORDED/trivy-version.json"; image=$3; for result; do :; done; cp "$RECORDED/trivy.json" "$result"`,
	}[name] + "\ngrep -q " + digest.FromString(manifest).Encoded() + ` "$image/index.json" || exit 0` + "\n" + misbehave + "\n"
	path, temp := filepath.Join(t.TempDir(), name), t.TempDir()
	require.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o700))
	t.Setenv("RECORDED", recorded)
	t.Setenv("TRIVY_CACHE_DIR", t.TempDir())
	t.Setenv("TMPDIR", temp)
	t.Cleanup(func() {
		left, err := os.ReadDir(temp)
		require.NoError(t, err)
		require.Empty(t, left, "temporary files were left behind")
	})
	tool, err := FindTool(path)
	require.NoError(t, err)
	r := &registry{blob: config}
	return &Scanner{Tool: tool, Registry: r, Source: r, Done: func(Outcome) {}, MaxOutput: 1 << 20}, r
}

func TestVEXDocumentsAreReadForEachRun(t *testing.T) {
	s, r := newScanner(t, "grype", "")
	var warnings []string
	s.Warn = func(warning string) { warnings = append(warnings, warning) }
	s.VEXFiles = []string{filepath.Join(t.TempDir(), "vex.json")}
	run := func(content string) error {
		require.NoError(t, os.WriteFile(s.VEXFiles[0], []byte(content), 0o600))
		return s.Run(t.Context(), false)
	}
	require.NoError(t, run(document()))
	require.NoError(t, run(document(says(1, "CVE-1", "pkg:oci/app", "fixed"))))
	require.Len(t, warnings, 1)
	require.NotEqual(t, r.uploads[0].Report.VEX, r.vex)
	require.Equal(t, r.uploads[1].Report.VEX, r.vex)

	require.ErrorContains(t, run(`{"statements": [`), "vex.json is not valid JSON")
	require.Len(t, r.uploads, 2)
}

func TestOnlyFindingsThatVEXRemovesAreCounted(t *testing.T) {
	kept, removed := scan.Finding{ID: "CVE-1", Package: "a"}, scan.Finding{ID: "CVE-2", Package: "a"}
	n, err := countSuppressed(&scan.Report{Scanner: "grype", Findings: []scan.Finding{kept}}, []scan.Finding{removed, kept, removed})
	require.NoError(t, err)
	require.Equal(t, 1, n)
}

func TestBothToolsGiveTheSameReport(t *testing.T) {
	for _, name := range []string{"grype", "trivy"} {
		s, r := newScanner(t, name, "")
		require.NoError(t, s.Run(t.Context(), false))
		require.Len(t, r.uploads, 1)
		require.Empty(t, r.uploads[0].Failure)
		report := r.uploads[0].Report
		require.Equal(t, []scan.Package{
			{Name: "@shop/cart", Version: "1.0.0", Type: "npm"}, {Name: "lodash", Version: "4.17.4", Type: "npm"}, {Name: "zlib1g", Version: "1:1.2.13.dfsg-1", Type: "deb", SourcePackage: "zlib"},
		}, report.Packages, name)
		require.Equal(t, []scan.Finding{
			{ID: "CVE-2019-10744", Aliases: []string{"GHSA-jf85-cpcp-j695"}, Severity: scan.Critical, Package: "lodash", Version: "4.17.4", Fix: "4.17.12"},
		}, report.Findings, name)
		require.Equal(t, 2026, report.Database.Year(), name)
	}
}

func TestMisbehavingToolFailsTheScan(t *testing.T) {
	longtest.Skip(t)
	for misbehave, want := range map[string]string{
		`touch "$TMPDIR/left"; kill -KILL $$`:                                                     "grype ended with signal: killed",
		`yes | head -c 300000 >&2; printf '[0002] ERROR \033[31mno\nmemory\033[0m\n' >&2; exit 1`: "grype ended with exit status 1: no memory",
		`while :; do head -c 500000 /dev/zero; sleep 0.01; done`:                                  "output exceeded 1 MiB",
		`head -c 2000000 /dev/zero >"$result"`:                                                    "output exceeded 1 MiB",
		`yes >&2`:                                                                                 "output exceeded 1 MiB",
		`echo '{"matches":' >"$result"`:                                                           "output cannot be read",
		`echo '{}' >"$result"`:                                                                    "not in Grype's JSON format",
		`echo '{}' >"${5#cyclonedx-json=}"`:                                                       "not CycloneDX",
	} {
		t.Run(want, func(t *testing.T) {
			s, r := newScanner(t, "grype", misbehave)
			require.NoError(t, s.Run(t.Context(), false))
			require.Len(t, r.uploads, 1)
			require.Contains(t, r.uploads[0].Failure, want)
		})
	}
}

func TestToolIgnoresTheWorkingDirectory(t *testing.T) {
	s, r := newScanner(t, "trivy", `[ ! -e .trivyignore ] && [ -d "$TRIVY_CACHE_DIR" ] || exit 1`)
	t.Chdir(t.TempDir())
	t.Setenv("TRIVY_CACHE_DIR", "cache")
	require.NoError(t, errors.Join(os.Mkdir("cache", 0o700), os.WriteFile(".trivyignore", []byte("CVE-2019-10744"), 0o600)))
	require.NoError(t, s.Run(t.Context(), false))
	require.Empty(t, r.uploads[0].Failure)
}

func TestOnlyPackagesOfGrypesListCount(t *testing.T) {
	longtest.Skip(t)
	file := `{"type":"file","name":"` + strings.Repeat("f", 1<<20) + `"},`
	list := filepath.Join(t.TempDir(), "list.json")
	require.NoError(t, os.WriteFile(list, []byte(`{"bomFormat":"CycloneDX","specVersion":"1.6","components":[`+strings.Repeat(file, sbom.MaxBytes>>20)+
		`{"type":"operating-system","name":""},{"type":"library","name":"lodash","version":"4.17.4","purl":"pkg:npm/lodash@4.17.4"}]}`), 0o600))
	s, r := newScanner(t, "grype", `cp "`+list+`" "${5#cyclonedx-json=}"`)
	s.MaxOutput = 0
	require.NoError(t, s.Run(t.Context(), false))
	require.Empty(t, r.uploads[0].Failure)
	require.Equal(t, []scan.Package{{Name: "lodash", Version: "4.17.4", Type: "npm"}}, r.uploads[0].Report.Packages)
}

func TestOnlyWindowsMayLackForeignLayers(t *testing.T) {
	const manifest = `{"layers":[{"digest":"sha256:a","urls":["https://base.invalid"]},{"digest":"sha256:b"}]}`
	const config = `{"os":"windows","rootfs":{"diff_ids":["sha256:c","sha256:d"]}}`
	newManifest, newConfig, err := withoutForeignLayers([]byte(manifest), []byte(config), []digest.Digest{"sha256:a"})
	require.NoError(t, err)
	require.Regexp(t, string(digest.FromBytes(newConfig))+`.*"layers":\[{"mediaType":"","digest":"sha256:b","size":0}\]`, string(newManifest))
	require.Contains(t, string(newConfig), `"diff_ids":["sha256:d"]`)
	_, _, err = withoutForeignLayers([]byte(manifest), []byte(strings.Replace(config, "windows", "linux", 1)), []digest.Digest{"sha256:a"})
	require.ErrorContains(t, err, "does not store its foreign layer sha256:a")
}

func TestHangingToolIsKilledWithItsChildren(t *testing.T) {
	s, r := newScanner(t, "trivy", "sleep 1000 & wait")
	s.Timeout = 3 * time.Second
	require.NoError(t, s.Run(t.Context(), false))
	require.Equal(t, []scan.Upload{{Failure: "the scan did not finish within 3s"}}, r.uploads)
}

func TestChildrenOfACrashedToolAreKilled(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	reader, err := syscall.Open(pipe, syscall.O_RDONLY|syscall.O_NONBLOCK, 0)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, syscall.Close(reader)) })
	s, r := newScanner(t, "grype", `exec 3>"`+pipe+`"; sleep 100 2>/dev/null & exit 1`)
	require.NoError(t, s.Run(t.Context(), false))
	require.Contains(t, r.uploads[0].Failure, "exit status 1")
	require.Eventually(t, func() bool {
		n, err := syscall.Read(reader, make([]byte, 1))
		return n == 0 && err == nil
	}, 30*time.Second, 10*time.Millisecond, "the child still has the pipe open")
}

func TestBrokenToolMarksNoImage(t *testing.T) {
	s, r := newScanner(t, "grype", "")
	require.NoError(t, os.WriteFile(s.Tool.path, []byte("#!/bin/sh\necho ERROR database does not exist >&2; exit 1\n"), 0o700))
	require.EqualError(t, s.Run(t.Context(), false), "the scanner does not work: grype ended with exit status 1: database does not exist")
	require.Empty(t, r.uploads)
}

func TestDamagedDownloadIsNotScanned(t *testing.T) {
	s, r := newScanner(t, "grype", "")
	r.blob = strings.ToUpper(config)
	require.NoError(t, s.Run(t.Context(), false))
	require.Contains(t, r.uploads[0].Failure, "cannot download the image")
}

func TestRefusedUploads(t *testing.T) {
	for _, status := range []int{http.StatusRequestEntityTooLarge, http.StatusNotFound, http.StatusServiceUnavailable} {
		s, r := newScanner(t, "grype", "")
		refusal := &apiclient.Error{Status: status}
		r.refuse = func(upload scan.Upload) error {
			if upload.Report == nil {
				return nil
			}
			return refusal
		}
		err := s.Run(t.Context(), false)
		require.Equal(t, status == http.StatusServiceUnavailable, errors.Is(err, refusal), "%d: %v", status, err)
		failed := slices.ContainsFunc(r.uploads, func(u scan.Upload) bool { return u.Failure != "" })
		require.Equal(t, status == http.StatusRequestEntityTooLarge, failed, status)
	}
}

func TestAdvisoryWithSeveralCVEsKeepsItsName(t *testing.T) {
	require.Equal(t, scan.Finding{ID: "ELSA-1", Aliases: []string{"CVE-1", "CVE-2", "ELSA-1"}, Severity: scan.Low},
		newFinding("ELSA 1", []string{"CVE-2", "", "CVE-1"}, "Negligible"))
}

func TestEROFSLayerIsNotScanned(t *testing.T) {
	s, r := newScanner(t, "trivy", "")
	s.Source = oneManifest{r, strings.Replace(manifest, "[]", `[{"mediaType":"application/vnd.erofs.layer.v1+zstd","size":14,"digest":"`+string(digest.FromString(config))+`"}]`, 1)}
	require.NoError(t, s.Run(t.Context(), false))
	require.Equal(t, []scan.Upload{{Failure: errEROFS.Error()}}, r.uploads)
}

type oneManifest struct {
	Source
	content string
}

func (m oneManifest) Manifest(context.Context, string, digest.Digest, int64) ([]byte, string, error) {
	return []byte(m.content), "", nil
}
