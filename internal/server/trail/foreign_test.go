//go:build unix

package trail

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestDamagedPauseFileIsAShortGap(t *testing.T) {
	for name, create := range map[string]func(path string) error{
		"empty": func(path string) error { return os.WriteFile(path, nil, 0o600) },
		"long":  func(path string) error { return os.WriteFile(path, make([]byte, 1000), 0o600) },
		"pipe":  func(path string) error { return unix.Mkfifo(path, 0o600) },
	} {
		w := newWriter(t, "")
		require.NoError(t, os.Mkdir(w.dir.Path, 0o700))
		require.NoError(t, create(filepath.Join(w.dir.Path, pauseFile)))
		require.NoError(t, w.EndPause(365*day, true))
		require.Contains(t, []int{1, 2}, len(searchIn(t, everything(), w).Gaps), "%s: today, and yesterday at midnight", name)
	}
}

func TestPipeHidesNoOtherDay(t *testing.T) {
	w := newWriter(t, "")
	w.Record(push("1"))
	require.NoError(t, w.Close())
	require.NoError(t, unix.Mkfifo(filepath.Join(w.dir.Path, time.Now().Add(-2*day).Format(time.DateOnly)), 0o600))
	result := searchIn(t, everything(), w.dir)
	require.Equal(t, []string{"1"}, tagsOf(result))
	require.Contains(t, result.Gaps[0], "is not a directory")
}

func TestPipeInPlaceOfAFileIsAGap(t *testing.T) {
	dir := newDir(t)
	NewCommand(dir, quiet).Record(push("1"))
	files, err := dir.filesSince(time.Time{})
	require.NoError(t, err)
	path := filepath.Join(dir.Path, files[0].Name)
	require.NoError(t, os.Remove(path))
	require.NoError(t, unix.Mkfifo(path, 0o600))
	require.Contains(t, searchIn(t, everything(), dir).Gaps[0], errDamaged.Error())
}

func TestPipeInPlaceOfTheDirectoryBlocksNothing(t *testing.T) {
	dir := newDir(t)
	require.NoError(t, unix.Mkfifo(dir.Path, 0o600))
	const want = "is not a directory; move it elsewhere"
	require.ErrorContains(t, dir.NoteStop(), want)
	require.Contains(t, searchIn(t, everything(), dir).Gaps[0], want)
}

func TestLinesBackward(t *testing.T) {
	for _, text := range []string{"", "\n", "a", "a\n", "\n\na\n\nb"} {
		lines := slices.Collect(linesBackward([]byte(text)))
		slices.Reverse(lines)
		require.Equal(t, slices.Collect(bytes.Lines([]byte(text))), lines)
	}
}
