package main

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1/v1test"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	v1 "github.com/elliptics-registry/elliptics-registry/v1"
)

// onStore calls the given function with a session on the store in a data directory.
func onStore(t *testing.T, dir string, do func(ctx context.Context, s *elliptics.Session)) {
	t.Helper()
	settings := servertest.Default(t, dir)
	opened, closeStorage := servertest.OpenStorage(t, settings.Storage)
	defer closeStorage()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	do(ctx, opened.Client.NewSession(settings.Storage.Groups...).WithNamespace(settings.Storage.Namespace))
}

// newStore creates a store, including the cursors that record how far garbage collection has got,
// as the first start of a registry does. Without the cursors, each maintenance command would send a
// query for every hour since timescale.Epoch.
func newStore(t *testing.T, p config.Parameters) {
	t.Helper()
	opened, closeStorage := servertest.OpenStorage(t, p)
	defer closeStorage()
	imagestest.CollectedUntil(t, opened.Store(), time.Now())
}

// oldRegistry makes a data directory with two images of docker-registry 0.9, one of them damaged.
func oldRegistry(t *testing.T) string {
	dir := makeStore(t)
	noise := imagestest.Random(6<<20, 0)
	onStore(t, dir, func(ctx context.Context, s *elliptics.Session) {
		old := v1.New(s)
		app := &v1test.Image{Files: []v1test.File{{Name: "app", Body: string(noise)}}}
		v1test.Push(ctx, t, old, "team/app", "1", app)
		v1test.Tag(ctx, t, old, "team/app", "broken", "feedface")
	})
	return dir
}

// loseLargest removes the largest record from a store.
func loseLargest(t *testing.T, dir string) {
	onStore(t, dir, func(ctx context.Context, s *elliptics.Session) {
		var largest elliptics.Key
		var size uint64
		for e, err := range s.Iterate(ctx, s.Groups()[0], elliptics.Iteration{}) {
			require.NoError(t, err)
			if e.Size > size {
				largest, size = e.Key, e.Size
			}
		}
		_, err := s.Remove(ctx, largest)
		require.NoError(t, err)
	})
}

// copyDir copies a data directory that is not in use.
func copyDir(t *testing.T, from string) string {
	to := filepath.Join(t.TempDir(), "data")
	require.NoError(t, os.CopyFS(to, os.DirFS(from)))
	return to
}

// On every kind of terminal, a long-running command leaves only its results on the screen, and no
// progress lines.
func TestLongCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	if testing.Short() {
		t.Skip("the race detector does not change the output, and makes this test take minutes")
	}
	dir := oldRegistry(t)

	t.Run("import-v1", func(t *testing.T) {
		broken := `failed    team/app:broken: .+`
		everywhere(t, cli.StatusProblems, []string{
			`planned   team/app:1`, broken, `tags: 1 planned, 1 failed`, `layers: 1 to convert \(6\.0 MiB\), 0 known`,
			`elliptics-registry: import-v1: 1 of 2 tags cannot be imported for the reasons above`,
		}, "import-v1", "--data", dir, "--dry-run")
		a := screen{cols: 200, rows: 24}.run(t, nil, "import-v1", "--data", dir, "--rate", "16MiB")
		require.Equal(t, cli.StatusProblems, a.status, a.raw)
		requireLines(t, []string{
			`imported  team/app:1`, broken, `tags: 1 imported, 1 failed`,
			`layers: 1 converted \(6\.0 MiB read, \S+ MiB written\), 0 known, 0 failed`,
			`elliptics-registry: import-v1: 1 of 2 tags cannot be imported for the reasons above`,
		}, a.lines)
		everywhere(t, 0, []string{`unchanged team/app:1: an earlier run imported it`, `tags: 1 unchanged`, `layers: 0 converted .*`},
			"import-v1", "--data", dir, "team/app:1")
	})

	t.Run("scrub", func(t *testing.T) {
		everywhere(t, 0, []string{`\S+ records, 6\.\d MiB; read 6\.\d MiB in \S+s`, `nothing found`},
			"scrub", "--data", dir, "--rate", "4MiB")
	})
	t.Run("fsck", func(t *testing.T) {
		everywhere(t, 0, []string{`\S+ records, 6\.\d MiB; read .* in \S+s`, `nothing found`},
			"fsck", "--data", dir, "--digests")
	})
	t.Run("garbage-collect", func(t *testing.T) {
		everywhere(t, 0, []string{
			`removed 0 manifests, 0 blobs \(0 B\), 0 uploads`,
			`\d+ recently changed objects will be checked (at|between \S+ and) \S+`, // the pushes can span two hours
			`removed 0 chunks of content deleted earlier`,
		}, "garbage-collect", "--data", dir)
	})

	// Findings are printed above the progress line and remain visible.
	t.Run("findings", func(t *testing.T) {
		loseLargest(t, dir) // the largest record belongs to the docker-registry 0.9 data
		loseLargest(t, dir)
		everywhere(t, cli.StatusProblems, []string{
			`lost content blob:.*: run fsck --repair to mark it as missing, then push the file again, or delete the images that refer to it`, `\S+ records, .*`, `found: 1 × lost content`,
			`repaired 0, 1 remaining`, `elliptics-registry: scrub: 1 problem is left`,
		}, "scrub", "--data", dir, "--rate", "8MiB", "--dry-run")
	})
}

// The progress line fits the terminal. If the terminal is narrow, the bar is dropped first, and
// then the text is truncated. The rate is so low that the import is still running when the test has
// seen the line.
func TestProgressLineFitsTerminal(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	dir := oldRegistry(t)
	for cols, want := range map[int]string{
		200: `^import-v1: layers \[=*>?-*\] [0-9.]+ \S?i?B of 6\.0 MiB \(\d+%\).*; 1 of 2 tags, 1 failed$`,
		40:  `^import-v1: layers [0-9.]+ \S?i?B of 6\.0 MiB.*…$`,
	} {
		a := screen{cols: cols, rows: 24, interruptAt: want}.run(t, nil, "import-v1", "--data", dir, "--rate", "10KiB")
		require.Regexp(t, `^not done  team/app:1`, a.lines[0], "the line is erased")
	}
}

// Ctrl-C stops a command immediately. The command reports its partial results, erases the progress
// line, and exits with a status that marks the run as incomplete.
func TestLongCommandInterrupted(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	dir := oldRegistry(t)
	mustRun(t, "import-v1", "--data", dir, "team/app:1")
	state := filepath.Join(t.TempDir(), "state")
	press := screen{cols: 200, rows: 24, interruptAt: `^scrub: copies \[=*>?-*\] [0-9.]+ \S?i?B of 6\.\d MiB \(\d+%\)`}
	a := press.run(t, nil, "scrub", "--data", dir, "--rate", "100KiB", "--state", state)
	require.Equal(t, cli.StatusIncomplete, a.status, a.raw)
	requireLines(t, []string{
		`\d+ records, 6\.\d MiB; read \S+ .?i?B in \S+s`,
		`nothing found so far, but not everything was checked`,
		`elliptics-registry: scrub: interrupted; run the same command again to continue`,
	}, a.lines)
	a = screen{cols: 200, rows: 24}.run(t, nil, "scrub", "--data", dir, "--state", state)
	require.Zero(t, a.status, a.raw)
	require.NoFileExists(t, state)
}

// All commands write reports the same way: as JSON in a file, or on standard output in place of the
// text.
func TestReports(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir := oldRegistry(t)
	for _, args := range [][]string{
		{"import-v1", "team/app:1"}, {"fsck"}, {"scrub"}, {"garbage-collect"},
	} {
		t.Run(args[0], func(t *testing.T) {
			args := append(args, "--data", dir)
			file := filetest.Temp(t, "report.json", "old")
			r := mustRun(t, append(args, "--report", file)...)
			require.NotEmpty(t, r.out)
			inFile := registrytest.Decode[map[string]any](t, filetest.Read(t, file))
			require.Len(t, contentsOf(t, filepath.Dir(file)), 1)

			for _, how := range [][]string{{"--json"}, {"--report", "-"}} {
				printed := registrytest.Decode[map[string]any](t, mustRun(t, append(args, how...)...).out)
				require.ElementsMatch(t, slices.Collect(maps.Keys(inFile)), slices.Collect(maps.Keys(printed)))
			}

			// An unwritable report file is detected before any work starts.
			nowhere := filepath.Join(t.TempDir(), "nowhere", "report.json")
			r = runCommand(t, append(args, "--report", nowhere)...).expect(t, cli.StatusUsage)
			require.Empty(t, r.out)
			require.Contains(t, r.message(t), "--report: open "+nowhere)
			runCommand(t, append(args, "--report", t.TempDir())...).expectError(t, cli.StatusUsage, "is a directory; give a file")
		})
	}
	// The report is also written when problems are found.
	loseLargest(t, dir)
	loseLargest(t, dir)
	r := runCommand(t, "scrub", "--data", dir, "--json").expect(t, cli.StatusProblems)
	report := registrytest.Decode[fsck.Report](t, r.out)
	require.Positive(t, report.Left)
}
