package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

// runIn runs a command on the registry in a directory.
func runIn(t *testing.T, dir string, args ...string) result {
	t.Helper()
	return runCommand(t, append(args, "--config", filepath.Join(dir, "registry.yml"))...)
}

func TestListLabelsBuildCaches(t *testing.T) {
	list := &imageadmin.ImageList{Repository: "app", Tags: []imageadmin.ListedTag{{Kind: "image"}, {Kind: "build cache"}}}
	require.Equal(t, []string{"TAG", "DIGEST", "SIZE", "SET"}, imageRows(list, false)[0])
	rows := imageRows(list, true)
	require.Equal(t, []string{"KIND", "image", "build cache"}, []string{rows[0][4], rows[1][4], rows[2][4]})
}

// Images can be listed and removed from the command line, also with the command aliases known from
// other programs.
func TestListAndRemove(t *testing.T) {
	t.Parallel()
	var app, index, leak, web v1.Descriptor
	dir := serving(t, func(p *pusher) {
		app = p.image("shop/app", "1.0", "anna", strings.Repeat("the app ", 1000), nil)
		p.image("shop/app", "latest", "anna", strings.Repeat("the app ", 1000), nil)
		index = p.put("shop/app", "all", "anna", registrytest.IndexOf(app))
		leak = p.image("shop/app", "leak", "anna", "a password", nil)
		web = p.image("shop/web", "1.0", "anna", "the web", nil)
		p.image("team/app", "v1.0", "anna", "released", nil) // immutable by a rule
	})
	list := func(args ...string) string {
		t.Helper()
		return inStore(t, dir, args...)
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
		r := runIn(t, dir, strings.Fields(c.args)...)
		require.Equal(t, c.status, r.status, "%s: %s", c.args, r.errOut)
		require.Contains(t, r.message(t), c.want, c.args)
	}
	for _, d := range []string{string(leak.Digest), string(leak.Digest)[:19]} {
		require.Equal(t, 1+2, strings.Count(list("history", "shop/app:leak@"+d), "\n"), "set, and brought back")
	}
	r := runIn(t, dir, "history", "shop/app:leak@"+string(app.Digest))
	r.expectError(t, cli.StatusProblems, "shop/app:leak has not pointed to "+string(app.Digest))

	require.Contains(t, list("rm", "--dry-run", "shop/app:latest", "shop/app:all"), "\nshop/app:all:\nwould remove tag all\n")
	// A missing image does not prevent the removal of the other arguments.
	r = runIn(t, dir, "rm", "shop/app:none", "shop/app:leak", "shop/web:1.0", "--json").expect(t, cli.StatusProblems)
	require.Contains(t, r.errOut, "shop/app:none: unknown tag")
	var removed []bool
	for d := json.NewDecoder(strings.NewReader(r.out)); d.More(); {
		var one imageadmin.ImageRemoval
		require.NoError(t, d.Decode(&one))
		removed = append(removed, one.Complete)
	}
	require.Equal(t, []bool{false, true, true}, removed)
	require.NotContains(t, list("ls", "shop/app"), "leak")
}

// Tables fit a narrow terminal, and other commands accept the shortened digests from these tables.
func TestNarrowTerminal(t *testing.T) {
	t.Parallel()
	dir := serving(t, func(p *pusher) {
		p.image("shop/app", "1.0", "anna", "the first app", nil)
		p.image("shop/app", "1.0", "anna", "the app", nil)
	})
	config := filepath.Join(dir, "registry.yml")
	for cols, want := range map[int]string{80: `^\S+Z  (sha256:[0-9a-f]{12})  anna  available$`, 120: `^\S+Z  (sha256:[0-9a-f]{64})  anna  available$`} {
		seen := screen{cols: cols, rows: 20}.run(t, nil, "history", "shop/app:1.0", "--config", config)
		require.Zero(t, seen.status)
		require.Len(t, seen.lines, 3)
		m := regexp.MustCompile(want).FindStringSubmatch(seen.lines[2])
		require.NotNil(t, m, seen.lines[2])
		runIn(t, dir, "undelete", "--dry-run", "shop/app:1.0@"+m[1]).expect(t, 0)
	}
	require.Regexp(t, `sha256:[0-9a-f]{64}`, runIn(t, dir, "history", "shop/app:1.0").out, "a file has no width")
}

// User names cannot inject terminal escape sequences or line breaks.
func TestPrintable(t *testing.T) {
	for given, want := range map[string]string{
		"anna": "anna", "Jürgen Ω 漢": "Jürgen Ω 漢", "a\x1b[2J": `a\x1b[2J`, "a\nb\tc": `a\nb\tc`, "\u202eanna": `\u202eanna`, "a\xff": `a\xff`, "\u009b2J": `\u009b2J`, `"a"\`: `"a"\`,
	} {
		require.Equal(t, want, cli.Printable(given))
	}
	var out bytes.Buffer
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	require.NoError(t, writeHistory(&out, []imageadmin.HistoryEntry{{Time: at, By: "a\n2026-01-02T03:04:05Z  (deleted)\x1b[1A"}}, false, &cli.DigestTable{}))
	require.Equal(t, 2, strings.Count(out.String(), "\n"))
	require.NotContains(t, out.String(), "\x1b")
	out.Reset()
	_, err := (&cli.ReportFlags{}).Text(&out).Write([]byte("one\ntwo\x1b[1A\n"))
	require.NoError(t, err)
	require.Equal(t, "one\ntwo\\x1b[1A\n", out.String())
}

// Commands use the installed package's configuration by default, unless the current directory has a
// registry.
func TestInstalledConfiguration(t *testing.T) {
	unedited := filetest.Read(t, "../../deploy/packages/config.yml")
	data := makeStore(t)
	setForTest(t, &installedConfig, configOf(t, data))
	t.Chdir(t.TempDir())
	mustRun(t, "elliptics", "routes", "--config", installedConfig)
	mustRun(t, "ls")
	require.NoDirExists(t, "registry-data")

	socket := filepath.Join(t.TempDir(), "registry.sock")
	filetest.Write(t, installedConfig, "version: 0.1\nhttp: {net: unix, addr: "+socket+"}\nstorage: {elliptics: {embedded: "+data+"}}\n")
	require.Contains(t, mustFail(t, "health"), "no response from "+socket)

	require.NoError(t, os.Remove(installedConfig))
	require.Contains(t, mustFail(t, "ls"), "no registry data: stat ./registry-data")
	filetest.Write(t, installedConfig, "version: 0.1\n")
	require.Contains(t, mustFail(t, "ls"), installedConfig)
	require.NoError(t, os.CopyFS("registry-data", os.DirFS(data)))
	require.Equal(t, "using ./registry-data; for the installed registry, add --config "+installedConfig+"\n", mustRun(t, "ls").errOut)
	require.Empty(t, mustRun(t, "ls", "--data", "registry-data").errOut)
	filetest.Write(t, installedConfig, unedited)
	require.Empty(t, mustRun(t, "ls").errOut)
}
