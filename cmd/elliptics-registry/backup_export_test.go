package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// A running registry is exported with its tokens, and an import into an empty registry restores
// everything.
func TestExport(t *testing.T) {
	t.Parallel()
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		p.Image("shop/app", "1.0", "anna", "the app", nil)
		p.Image("tools", "1.0", "anna", "a tool", nil)
	})
	clitest.InStore(t, dir, "token", "create", "--for", "robot:ci", "--actions", "pull")
	backup := filepath.Join(t.TempDir(), "backup")
	r := clitest.RunIn(t, dir, "export", backup, "--snapshot", "--verify", "--keep", "2").Expect(t, 0)
	require.Contains(t, r.Out, "exported 2 manifests and 2 tags of 2 repositories")
	lines := strings.Split(strings.TrimSpace(r.Out), "\n")
	snapshot := lines[len(lines)-1]
	require.Equal(t, []string{"1.0"}, clitest.TagsIn(t, filepath.Join(snapshot, "shop/app")))

	restored := clitest.Serving(t, func(*clitest.Pusher) {})
	r = clitest.RunIn(t, restored, "import", snapshot, "--tokens").Expect(t, 0)
	require.Contains(t, r.Out, "all: imported 2 manifests and 2 tags")
	require.Contains(t, r.Out, "restored 1 token, 0 accounts, and 0 teams")
	r = clitest.RunIn(t, restored, "import", snapshot)
	require.Equal(t, "note: the backup's tokens, accounts, and teams are skipped; --tokens restores them\nall: imported 0 manifests and 0 tags, 0 B of blobs; 2 tags unchanged\n", r.Out, "only new images are listed")
	require.Contains(t, clitest.InStore(t, restored, "token", "ls"), "robot:ci")
	require.Contains(t, clitest.InStore(t, restored, "history", "shop/app:1.0"), "anna")

	for args, want := range map[string]string{
		"export":           "wrong number of arguments",
		"export " + backup: "is not empty; name a new directory, or create a dated export",
		"export " + filepath.Join(dir, "registry.yml"): "registry.yml is not a directory",
		"export x --keep 3":                            "--keep is for dated exports",
		"export x Shop":                                "invalid repository name",
		"export x --snapshot --jobs 0":                 "--jobs: bad value 0",
	} {
		r := clitest.RunIn(t, dir, strings.Fields(args)...)
		require.Equal(t, cli.StatusUsage, r.Status, "%s: %s", args, r.ErrOut)
		require.Contains(t, r.Message(t), want)
	}
	clitest.RunIn(t, dir, "export", filepath.Join(t.TempDir(), "x"), "nowhere").ExpectError(t, cli.StatusProblems, "unknown repository")
}

func TestExportsOfANewStoreKeepTheLastGoodExport(t *testing.T) {
	t.Parallel()
	lost := clitest.Serving(t, func(p *clitest.Pusher) {
		for _, tag := range []string{"1", "2", "3"} {
			p.Image("shop/app", tag, "anna", tag, nil)
		}
	})
	backups := t.TempDir()
	lines := strings.Fields(clitest.RunIn(t, lost, "export", backups, "--snapshot").Expect(t, 0).Out)
	good := lines[len(lines)-1]
	restarted := clitest.Serving(t, func(p *clitest.Pusher) { p.Image("probe", "latest", "probe", "a probe", nil) })
	r := clitest.RunIn(t, restarted, "export", backups, "--snapshot", "--keep", "1", "--quiet").Expect(t, 0)
	require.Contains(t, r.ErrOut, good+" is never pruned")
	require.Contains(t, r.ErrOut, "and then delete it", "an import does not end the warning")
	clitest.RunIn(t, restarted, "import", backups).ExpectError(t, cli.StatusUsage, good+" has 3 manifests")
	clitest.RunIn(t, restarted, "import", backups, "--logins-only").ExpectError(t, cli.StatusUsage, good+" has 3 manifests")
	clitest.RunIn(t, restarted, "import", good).Expect(t, 0)
}

// "export" recovers everything even if only one of three replicas is left.
func TestExportOfOneReplica(t *testing.T) {
	t.Parallel()
	file := clitest.Stored(t, "[1, 2, 3]", func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", strings.Repeat("the app ", 100_000), nil) })
	data := filepath.Join(filepath.Dir(file), "data")
	for _, g := range []string{"1", "3"} {
		lost, err := filepath.Glob(filepath.Join(data, "*"+g))
		require.NoError(t, err)
		require.Len(t, lost, 1)
		require.NoError(t, os.RemoveAll(lost[0]))
	}
	out := filepath.Join(t.TempDir(), "images")
	clitest.MustFail(t, "export", out, "--config", file)
	for _, args := range [][]string{{"--config", file, "--group", "2"}, {"--data", data}} {
		clitest.MustRun(t, append([]string{"export", out, "--verify"}, args...)...)
		require.Equal(t, []string{"1.0"}, clitest.TagsIn(t, filepath.Join(out, "shop/app")))
		require.NoError(t, os.RemoveAll(out))
	}
}

// "export" recovers the remaining images of a registry that no longer starts because a segment file
// is lost.
func TestExportOfALostSegment(t *testing.T) {
	t.Parallel()
	file := clitest.Stored(t, "[1]", func(p *clitest.Pusher) {
		p.Image("shop/app", "1.0", "anna", "the app", nil)
		p.Image("shop/last", "1.0", "anna", "what was written last", nil)
	})
	clitest.CutLastByte(t, clitest.FirstSegment(t, filepath.Join(filepath.Dir(file), "data")))
	indexes, err := filepath.Glob(filepath.Join(filepath.Dir(file), "data", "*", "index*"))
	require.NoError(t, err)
	for _, i := range indexes {
		require.NoError(t, os.RemoveAll(i))
	}
	out := filepath.Join(t.TempDir(), "images")
	require.Contains(t, clitest.MustFail(t, "export", out, "--config", file), "--accept-loss")
	require.Contains(t, clitest.MustRun(t, "export", out, "--config", file, "--accept-loss").Out, "lost unknown records")
	require.Contains(t, clitest.MustFail(t, "export", out+"2", "--config", file), "cannot export 1 item")
	require.Equal(t, []string{"1.0"}, clitest.TagsIn(t, filepath.Join(out, "shop/app")))
}

// The test of an export in the documentation works as written, with only the directories changed.
func TestRestoreDrill(t *testing.T) {
	t.Parallel()
	text := filetest.Read(t, "../../docs/guide/06-back-up-and-watch.md")
	_, after, ok := strings.Cut(text, "<!-- test an export -->\n```console\n")
	require.True(t, ok)
	drill, _, _ := strings.Cut(after, "```")

	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		app := p.Image("shop/app", "1.0", "anna", "the app", nil)
		p.Image("shop/app", "", "anna", "a signature", &app)
	})
	backup, scratch := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "drill")
	for range 2 {
		clitest.MustRun(t, "export", backup, "--snapshot", "--config", filepath.Join(dir, "registry.yml"))
	}
	here := strings.NewReplacer("/var/backups/elliptics-registry", backup, "/tmp/test", scratch)
	var last string
	for line := range strings.Lines(drill) {
		args := strings.Fields(here.Replace(strings.TrimPrefix(line, "# ")))
		if args[0] == "rm" {
			require.Equal(t, []string{"rm", "-r", scratch}, args)
			require.NoError(t, os.RemoveAll(scratch))
			continue
		}
		require.Equal(t, "elliptics-registry", args[0])
		r := clitest.Run(t, args[1:]...)
		require.Zero(t, r.Status, "%s%s%s", line, r.Out, r.ErrOut)
		last = r.Out
	}
	require.Contains(t, last, "shop/app")
	require.NoDirExists(t, scratch)
}

// A destination that looks like an archive never becomes a directory.
func TestExportToArchiveNames(t *testing.T) {
	t.Parallel()
	config := clitest.Stored(t, "[1]", func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	dir := t.TempDir()
	clitest.MustRun(t, "export", filepath.Join(dir, "X.TAR"), "--verify", "--config", config)
	require.FileExists(t, filepath.Join(dir, "X.TAR"))
	for _, name := range []string{"x.tar.gz", "x.TGZ", "x.tar.zst", "x.zip"} {
		clitest.Run(t, "export", filepath.Join(dir, name), "--config", config).ExpectError(t, cli.StatusUsage, "ends with .tar")
		require.NoDirExists(t, filepath.Join(dir, name))
	}
}
