//go:build full

package main

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1/v1test"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

// oldRegistry makes a data directory with two images of docker-registry 0.9, one of them damaged.
func oldRegistry(t *testing.T) string {
	dir := clitest.MakeStore(t)
	noise := imagestest.Random(6<<20, 0)
	clitest.OnStore(t, dir, func(ctx context.Context, s *elliptics.Session) {
		old := v1.New(s)
		app := &v1test.Image{Files: []v1test.File{{Name: "app", Body: string(noise)}}}
		v1test.Push(ctx, t, old, "team/app", "1", app)
		v1test.Tag(ctx, t, old, "team/app", "broken", "feedface")
	})
	return dir
}

// loseLargest removes the largest record from a store.
func loseLargest(t *testing.T, dir string) {
	clitest.OnStore(t, dir, func(ctx context.Context, s *elliptics.Session) {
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
		a := clitest.Screen{Cols: 200, Rows: 24}.Run(t, nil, "import-v1", "--data", dir, "--rate", "16MiB")
		require.Equal(t, cli.StatusProblems, a.Status, a.Raw)
		requireLines(t, []string{
			`imported  team/app:1`, broken, `tags: 1 imported, 1 failed`,
			`layers: 1 converted \(6\.0 MiB read, \S+ MiB written\), 0 known, 0 failed`,
			`elliptics-registry: import-v1: 1 of 2 tags cannot be imported for the reasons above`,
		}, a.Lines)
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
			`lost content blob:.*: run repair to mark it as missing, then push the file again, or delete the images that refer to it`, `\S+ records, .*`, `found: 1 × lost content`,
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
		a := clitest.Screen{Cols: cols, Rows: 24, InterruptAt: want}.Run(t, nil, "import-v1", "--data", dir, "--rate", "10KiB")
		require.Regexp(t, `^not done  team/app:1`, a.Lines[0], "the line is erased")
	}
}

// Ctrl-C stops a command immediately. The command reports its partial results, erases the progress
// line, and exits with a status that marks the run as incomplete.
func TestLongCommandInterrupted(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	dir := oldRegistry(t)
	clitest.MustRun(t, "import-v1", "--data", dir, "team/app:1")
	state := filepath.Join(t.TempDir(), "state")
	press := clitest.Screen{Cols: 200, Rows: 24, InterruptAt: `^scrub: copies \[=*>?-*\] [0-9.]+ \S?i?B of 6\.\d MiB \(\d+%\)`}
	a := press.Run(t, nil, "scrub", "--data", dir, "--rate", "100KiB", "--state", state)
	require.Equal(t, cli.StatusIncomplete, a.Status, a.Raw)
	requireLines(t, []string{
		`\d+ records, 6\.\d MiB; read \S+ .?i?B in \S+s`,
		`nothing found so far, but not everything was checked`,
		`elliptics-registry: scrub: interrupted; run the same command again to continue`,
	}, a.Lines)
	a = clitest.Screen{Cols: 200, Rows: 24}.Run(t, nil, "scrub", "--data", dir, "--state", state)
	require.Zero(t, a.Status, a.Raw)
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
			r := clitest.MustRun(t, append(args, "--report", file)...)
			require.NotEmpty(t, r.Out)
			inFile := registrytest.Decode[map[string]any](t, filetest.Read(t, file))
			require.Len(t, clitest.ContentsOf(t, filepath.Dir(file)), 1)

			for _, how := range [][]string{{"--json"}, {"--report", "-"}} {
				printed := registrytest.Decode[map[string]any](t, clitest.MustRun(t, append(args, how...)...).Out)
				require.ElementsMatch(t, slices.Collect(maps.Keys(inFile)), slices.Collect(maps.Keys(printed)))
			}

			// An unwritable report file is detected before any work starts.
			nowhere := filepath.Join(t.TempDir(), "nowhere", "report.json")
			r = clitest.Run(t, append(args, "--report", nowhere)...).Expect(t, cli.StatusUsage)
			require.Empty(t, r.Out)
			require.Contains(t, r.Message(t), "--report: open "+nowhere)
			clitest.Run(t, append(args, "--report", t.TempDir())...).ExpectError(t, cli.StatusUsage, "is a directory; give a file")
		})
	}
	// The report is also written when problems are found.
	loseLargest(t, dir)
	loseLargest(t, dir)
	r := clitest.Run(t, "scrub", "--data", dir, "--json").Expect(t, cli.StatusProblems)
	report := registrytest.Decode[fsck.Report](t, r.Out)
	require.Positive(t, report.Left)
}
