//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// previousRelease is the commit whose behavior the working tree must keep. After a release, change
// it, and empty differencesFile.
const previousRelease = "1764a646"

// differencesFile lists the intended differences from previousRelease, with their reasons.
const differencesFile = "testdata/release/differences.txt"

var (
	oldCommit = flag.String("release.old", previousRelease, "the earlier commit that TestReleaseKeepsBehavior compares")
	newCommit = flag.String("release.new", "", "the later commit that TestReleaseKeepsBehavior compares (default: the working tree)")
)

// release is one side of the comparison.
type release struct {
	program string // for the function program
	source  string // the directory of the source tree
}

// buildRelease builds a commit, or returns the working tree if the commit is "".
func buildRelease(t *testing.T, commit string) release {
	if commit == "" {
		return release{"elliptics-registry", ".."}
	}
	name := "release-" + commit + "-" + t.Name() // Parallel tests must not share the files.
	require.NoError(t, buildCommit(name, commit))
	source, err := checkOut(name, commit)
	require.NoError(t, err)
	return release{name, source}
}

// run runs the program in a directory, and returns its standard output and its exit status.
func (r release) run(t *testing.T, dir string, args ...string) (out []byte, status int) {
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program(t, r.program), args...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir}
	out, err := cmd.Output()
	if !errors.As(err, new(*exec.ExitError)) {
		require.NoError(t, err)
	}
	return out, cmd.ProcessState.ExitCode()
}

// behavior holds what scripts can rely on, such as exit statuses and the types of JSON fields, by
// the name of the observation. A later release may add observations, but must keep the others.
type behavior map[string]string

// fieldMark separates the name of a request or a command from the path of a field in its result.
const fieldMark = ": field "

// addFields records the path and the type of each field of a JSON text. It ignores other texts.
func (b behavior) addFields(name string, text []byte) {
	var value any
	if json.NewDecoder(bytes.NewReader(text)).Decode(&value) != nil {
		return
	}
	var add func(path string, value any)
	add = func(path string, value any) {
		switch value := value.(type) {
		case map[string]any:
			for key, field := range value {
				add(path+"."+key, field)
			}
		case []any:
			for _, item := range value {
				add(path+"[]", item)
			}
		case float64:
			b[path] = "number"
		case bool, string:
			b[path] = fmt.Sprintf("%T", value)
		}
	}
	add(name+fieldMark, value)
}

// addCommand runs a command, and records its exit status and the fields of its output.
func (b behavior) addCommand(t *testing.T, name string, r release, dir string, args ...string) (out []byte) {
	out, status := r.run(t, dir, args...)
	b[name] = fmt.Sprint("exit status ", status)
	b.addFields(name, out)
	return out
}

// differences returns a line for each observation that the later behavior has changed or lost. It
// omits the fields of a result whose status has changed.
func (b behavior) differences(later behavior) (lines []string) {
	for _, name := range slices.Sorted(maps.Keys(b)) {
		if result, _, isField := strings.Cut(name, fieldMark); isField && later[result] != b[result] {
			continue
		}
		now, ok := later[name]
		if !ok {
			now = "missing"
		}
		if now != b[name] {
			lines = append(lines, fmt.Sprintf("%s: %s -> %s", name, b[name], now))
		}
	}
	return lines
}

// intendedDifferences returns the lines of differencesFile. Each paragraph must begin with a
// comment that gives its reason.
func intendedDifferences(t *testing.T) (lines []string) {
	for paragraph := range strings.SplitSeq(strings.TrimSpace(filetest.Read(t, differencesFile)), "\n\n") {
		require.True(t, strings.HasPrefix(paragraph, "# "), "%s gives no reason for:\n%s", differencesFile, paragraph)
		for line := range strings.SplitSeq(paragraph, "\n") {
			if !strings.HasPrefix(line, "#") {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// An upgrade changes no exit status, HTTP status, JSON field, or permission without a listed
// reason. Both releases get the same stores, configurations, and Helm values. The earlier release
// writes the stores, and its examples supply most of the configurations.
func TestReleaseKeepsBehavior(t *testing.T) {
	t.Parallel()
	earlier, later := buildRelease(t, *oldCommit), buildRelease(t, *newCommit)
	var intended []string
	if *oldCommit == previousRelease && *newCommit == "" {
		intended = intendedDifferences(t)
	}
	for area, prepare := range map[string]func(*testing.T, release) observer{
		"config": compareConfigurations,
		"store":  compareStores,
		"copy":   compareCopies,
		"chart":  compareCharts,
	} {
		t.Run(area, func(t *testing.T) {
			observe := prepare(t, earlier)
			var before, after behavior
			var wg sync.WaitGroup
			wg.Go(func() { t.Run("earlier", func(t *testing.T) { before = observe(t, earlier) }) })
			wg.Go(func() { t.Run("later", func(t *testing.T) { after = observe(t, later) }) })
			wg.Wait()
			require.False(t, t.Failed())
			require.NotEmpty(t, before)
			t.Logf("compared %d observations", len(before))

			unseen := slices.DeleteFunc(slices.Clone(intended), func(line string) bool { return !strings.HasPrefix(line, area+": ") })
			var unlisted []string
			for _, line := range before.differences(after) {
				line = area + ": " + line
				if i := slices.Index(unseen, line); i >= 0 {
					unseen = slices.Delete(unseen, i, i+1)
				} else {
					unlisted = append(unlisted, line)
				}
			}
			if len(unlisted) > 0 {
				t.Errorf("restore the earlier behavior, or give the reason in %s and in the upgrade notes:\n%s", differencesFile, strings.Join(unlisted, "\n"))
			}
			if len(unseen) > 0 {
				t.Errorf("%s lists differences that do not exist:\n%s", differencesFile, strings.Join(unseen, "\n"))
			}
		})
	}
}

// observer records the behavior of a release.
type observer func(*testing.T, release) behavior

// inputLines returns the lines of a file in testdata/release, without comments.
func inputLines(t *testing.T, name string) []string {
	text := filetest.Read(t, filepath.Join("testdata", "release", name))
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}
