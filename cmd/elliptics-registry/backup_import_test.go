package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// writeLayout writes an OCI layout with one complete image and one image whose layer is missing.
func writeLayout(t *testing.T, dir string) {
	t.Helper()
	write := func(name, content string) { clitest.WriteWithParents(t, filepath.Join(dir, name), content) }
	blob := func(b registrytest.Blob) v1.Descriptor {
		write("blobs/sha256/"+b.Digest.Encoded(), string(b.Content))
		return b.Descriptor
	}
	config := blob(registrytest.Config("{}"))
	index := registrytest.IndexOf()
	for tag, layer := range map[string]v1.Descriptor{
		"good": blob(registrytest.Layer("a layer")), "bad": registrytest.Layer("nowhere").Descriptor,
	} {
		m := blob(registrytest.JSON(clitest.OciImage, registrytest.ManifestOf(config, layer)))
		m.Annotations = map[string]string{v1.AnnotationRefName: tag}
		index.Manifests = append(index.Manifests, m)
	}
	write(v1.ImageIndexFile, string(registrytest.JSON(clitest.OciIndex, index).Content))
	write(v1.ImageLayoutFile, `{"imageLayoutVersion":"1.0.0"}`)
}

// "import" copies images into a running registry, and its exit status reports the missing layer.
func TestImport(t *testing.T) {
	dir := clitest.Serving(t, func(*clitest.Pusher) {})
	writeLayout(t, filepath.Join(dir, "layout"))
	run := func(args string) clitest.Result {
		return clitest.Run(t, strings.Fields(strings.ReplaceAll(args, "DIR", dir)+" --config "+filepath.Join(dir, "registry.yml"))...)
	}
	fresh := filepath.Join(t.TempDir(), "fresh")
	dry := clitest.Run(t, "import", filepath.Join(dir, "layout"), "team/app", "--dry-run", "--data", fresh)
	require.Equal(t, run("import DIR/layout team/app --dry-run").Out, dry.Out)
	require.NoDirExists(t, fresh)
	t.Chdir(t.TempDir()) // a directory that holds no registry
	require.Equal(t, dry.Out, clitest.Run(t, "import", filepath.Join(dir, "layout"), "team/app", "--dry-run").Out)
	for _, opt := range []string{" --dry-run", ""} {
		r := run("import DIR/layout team/app"+opt).Expect(t, cli.StatusProblems)
		require.Contains(t, r.Out, "failed: team/app:bad@sha256:")
		require.Contains(t, r.Out, "1 manifest and 1 tag, 9 B of blobs")
	}
	require.Contains(t, run("ls team/app").Out, "good ")

	r := run("import DIR layout --json").Expect(t, cli.StatusProblems)
	var report importer.Report
	clitest.DecodeStrictly(t, r.Out, &report)
	require.Equal(t, 1, report.ProblemCount)

	clitest.WriteWithParents(t, filepath.Join(dir, "docker", "manifest.json"), "[]")
	for args, want := range map[string]string{
		"import DIR/layout":              "a single layout without a name",
		"import DIR/layout Team":         "invalid repository name",
		"import DIR/data app":            "neither an OCI layout nor the storage of a registry",
		"import DIR/docker app":          "podman save --format oci-archive",
		"import DIR/nowhere app":         "no such file",
		"import DIR/layout app --jobs 0": "--jobs: bad value 0",
	} {
		run(args).ExpectError(t, cli.StatusUsage, want)
	}
}

// "import" accepts a source that consists of registry:2 files in the registry's own data directory.
// The warning that "serve" prints about such files suggests this import.
func TestImportFromOwnDataDirectory(t *testing.T) {
	data := clitest.MakeStore(t)
	require.NoError(t, os.MkdirAll(filepath.Join(data, "docker/registry/v2/repositories"), 0o700))
	require.NoError(t, os.MkdirAll(filepath.Join(data, "docker/registry/v2/blobs"), 0o700))
	r := clitest.Run(t, "import", "--data", data, data)
	require.NotContains(t, r.Out, "nothing to convert")
	require.Contains(t, r.Out+r.ErrOut, "imported 0 manifests")
}

func TestImportWarnsIfNobodyMayPull(t *testing.T) {
	t.Chdir(t.TempDir())
	writeLayout(t, "layout")
	filetest.Write(t, "users", "")
	filetest.Write(t, "registry.yml", `version: 0.1
storage: {elliptics: {embedded: data}}
auth: {htpasswd: {path: users, realm: registry}}
policy:
  access:
    - {name: team, repositories: ["team/**", "home/{user}/**"], push: [users]}
    - {name: upkeep, repositories: ["**"], delete: [anna], scan: ["robot:scanner"]}
`)
	for repository, isHidden := range map[string]bool{"team/app": false, "home/bert/app": false, "library/redis": true} {
		r := clitest.Run(t, "import", "layout", repository, "--config", "registry.yml")
		require.Contains(t, r.Out, "imported 1 manifest", r.ErrOut)
		require.Equal(t, isHidden, strings.Contains(r.ErrOut, "no rule lets anybody pull "+repository), r.ErrOut)
	}
}
