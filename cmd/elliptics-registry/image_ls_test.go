package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Images can be listed and removed from the command line, also with the command aliases known from
// other programs.
func TestListAndRemove(t *testing.T) {
	t.Parallel()
	var app, index, leak, web v1.Descriptor
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		app = p.Image("shop/app", "1.0", "anna", strings.Repeat("the app ", 1000), nil)
		p.Image("shop/app", "latest", "anna", strings.Repeat("the app ", 1000), nil)
		index = p.Put("shop/app", "all", "anna", registrytest.IndexOf(app))
		leak = p.Image("shop/app", "leak", "anna", "a password", nil)
		web = p.Image("shop/web", "1.0", "anna", "the web", nil)
		p.Image("team/app", "v1.0", "anna", "released", nil) // immutable by a rule
	})
	list := func(args ...string) string {
		t.Helper()
		return clitest.InStore(t, dir, args...)
	}
	require.Equal(t, "REPOSITORY\nshop/app\nshop/web\nteam/app\n", list("ls"))
	require.Equal(t, "REPOSITORY\nshop/app\nshop/web\n", list("images", "shop/"))
	require.Regexp(t, `^TAG +DIGEST +SIZE +SET\n1\.0 +`+string(app.Digest)+` +8\.\d KiB +\d{4}-\S+Z\nall +`+string(index.Digest)+` +8\.\d KiB .*\nlatest .*\nleak .*\n$`, list("tags", "shop/app"))
	require.Equal(t, 2, strings.Count(list("ls", "shop/app:1.0"), "\n"))
	documents := registrytest.Decode[imageadmin.ImageList](t, list("ls", "shop/app", "--json"))
	require.Len(t, documents.Tags, 4)
	require.Equal(t, "anna", documents.Tags[0].By)
	require.Equal(t, "image", documents.Tags[0].Kind)
	require.Equal(t, v1.MediaTypeImageManifest, documents.Tags[0].MediaType)

	out := list("rm", "shop/app:1.0", "--dry-run")
	require.Contains(t, out, "would remove tag 1.0\nimage "+string(app.Digest)+" would stay: ")
	require.Contains(t, list("delete", "shop/app:1.0"), "removed tag 1.0\nimage "+string(app.Digest)+" stays: ")
	require.Contains(t, list("rm", "shop/app:latest", "--dry-run"), " uses it\n")
	require.Contains(t, list("rm", "shop/app@"+string(leak.Digest)[:19]), "removed tag leak\nremoved image "+string(leak.Digest)+"\n")
	require.NotContains(t, list("ls", "shop/app"), "leak")
	list("undelete", "shop/app@"+string(leak.Digest))
	require.Contains(t, list("ls", "shop/app"), "leak")

	for _, c := range []struct {
		args   string
		status int
		want   string
	}{
		{"rm shop/app:1.0 shop/app", cli.StatusUsage, "to remove the entire repository: elliptics-registry repository rm shop/app"},
		{"ls shop/none", cli.StatusProblems, "unknown repository"},
		{"ls shop/app:none", cli.StatusProblems, "unknown tag"},
		{"rm shop/app", cli.StatusUsage, "to remove the entire repository: elliptics-registry repository rm shop/app"},
		{"rm shop/app:none", cli.StatusProblems, "unknown tag"},
		{"rm shop/app@sha256:0123456789ab", cli.StatusUsage, "no known digest has this prefix"},
		{"rm shop/app@" + string(app.Digest), cli.StatusProblems, "is used by manifest " + string(index.Digest)},
		{"rm team/app:v1.0", cli.StatusProblems, `rule "releases"`},
		{"purge shop/app@0123456789ab", cli.StatusUsage, "give the full digest"},
		// Docker and other clients write references as name:tag@digest.
		{"purge shop/web:1.0@" + string(web.Digest), cli.StatusUsage, "to purge it, add --yes"},
		{"purge shop/app@" + string(leak.Digest), cli.StatusUsage, "to purge it, add --yes"}, // An earlier, finished "undelete" does not prevent the purge.
	} {
		r := clitest.RunIn(t, dir, strings.Fields(c.args)...)
		require.Equal(t, c.status, r.Status, "%s: %s", c.args, r.ErrOut)
		require.Contains(t, r.Message(t), c.want, c.args)
	}
	for _, d := range []string{string(leak.Digest), string(leak.Digest)[:19]} {
		require.Equal(t, 1+2, strings.Count(list("history", "shop/app:leak@"+d), "\n"), "set, and brought back")
	}
	r := clitest.RunIn(t, dir, "history", "shop/app:leak@"+string(app.Digest))
	r.ExpectError(t, cli.StatusProblems, "shop/app:leak has not pointed to "+string(app.Digest))

	require.Contains(t, list("rm", "--dry-run", "shop/app:latest", "shop/app:all"), "\nshop/app:all:\nwould remove tag all\n")
	// A missing image does not prevent the removal of the other arguments.
	r = clitest.RunIn(t, dir, "rm", "shop/app:none", "shop/app:leak", "shop/web:1.0", "--json").Expect(t, cli.StatusProblems)
	require.Contains(t, r.ErrOut, "shop/app:none: unknown tag")
	var removed []bool
	for d := json.NewDecoder(strings.NewReader(r.Out)); d.More(); {
		var one imageadmin.ImageRemoval
		require.NoError(t, d.Decode(&one))
		removed = append(removed, one.Complete)
	}
	require.Equal(t, []bool{false, true, true}, removed)
	require.NotContains(t, list("ls", "shop/app"), "leak")
}

// Commands use the installed package's configuration by default, unless the current directory has a
// registry.
func TestInstalledConfiguration(t *testing.T) {
	unedited := filetest.Read(t, "../../deploy/packages/config.yml")
	data := clitest.MakeStore(t)
	clitest.SetForTest(t, &local.InstalledConfig, clitest.ConfigOf(t, data))
	t.Chdir(t.TempDir())
	clitest.MustRun(t, "elliptics", "routes", "--config", local.InstalledConfig)
	clitest.MustRun(t, "ls")
	require.NoDirExists(t, "registry-data")

	socket := filepath.Join(t.TempDir(), "registry.sock")
	filetest.Write(t, local.InstalledConfig, "version: 0.1\nhttp: {net: unix, addr: "+socket+"}\nstorage: {elliptics: {embedded: "+data+"}}\n")
	require.Contains(t, clitest.MustFail(t, "health"), "no response from "+socket)

	require.NoError(t, os.Remove(local.InstalledConfig))
	require.Contains(t, clitest.MustFail(t, "ls"), "no registry data: stat ./registry-data")
	filetest.Write(t, "config.yml", "version: 0.1\nstorage: {elliptics: {embedded: "+data+"}}\n")
	for _, command := range []string{"ls", "du", "status", "garbage-collect"} {
		require.Contains(t, clitest.MustFail(t, command), "add --config config.yml")
	}
	require.NoError(t, os.Remove("config.yml"))
	filetest.Write(t, local.InstalledConfig, "version: 0.1\n")
	require.Contains(t, clitest.MustFail(t, "ls"), local.InstalledConfig)
	require.NoError(t, os.CopyFS("registry-data", os.DirFS(data)))
	require.Equal(t, "using ./registry-data; for the installed registry, add --config "+local.InstalledConfig+"\n", clitest.MustRun(t, "ls").ErrOut)
	require.Empty(t, clitest.MustRun(t, "ls", "--data", "registry-data").ErrOut)
	filetest.Write(t, local.InstalledConfig, unedited)
	require.Empty(t, clitest.MustRun(t, "ls").ErrOut)
}

func TestListShowsTheOriginalPushOfAnImportedTag(t *testing.T) {
	t.Parallel()
	source, target, backup := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "backup")
	pushed := time.Now().Add(-72 * time.Hour).UTC()
	clitest.WithImageStore(t, source, func() time.Time { return pushed }, nil, func(s *images.Store) {
		(&clitest.Pusher{T: t, Store: s}).Image("app", "1.0", "anna", "the app", nil)
	})
	clitest.MustRun(t, "export", backup, "--data", source)
	clitest.MustRun(t, "import", backup, "--data", target)
	require.Contains(t, clitest.MustRun(t, "ls", "app", "--data", target).Out, pushed.Format(time.DateOnly))
}
