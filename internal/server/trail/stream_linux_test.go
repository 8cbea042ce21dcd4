package trail

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A limit on the size of files tears a line as a full disk does. It applies to the whole process,
// including the files of "go test", so the test runs in a process of its own.
func TestChangesWaitForSpace(t *testing.T) {
	const variable = "TRAIL_TEST_LIMITS_FILES"
	if os.Getenv(variable) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), variable+"=1")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "--- PASS")
		return
	}
	var unlimited unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_FSIZE, &unlimited))
	for space := uint64(0); space < 300; space += 13 {
		synctest.Test(t, func(t *testing.T) {
			w := newWriter(t, "")
			var want []string
			record := func() {
				want = slices.Insert(want, 0, fmt.Sprint(len(want)))
				w.Record(push(want[0]))
				time.Sleep(time.Second)
			}
			record()
			info, err := os.Stat(filepath.Join(w.dir.Path, w.streams[Changes].current()))
			require.NoError(t, err)
			for _, size := range []uint64{space, space + 20} {
				require.NoError(t, unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: uint64(info.Size()) + size, Max: unlimited.Max}))
				for range 3 {
					record()
				}
			}
			problems := w.Problems()
			require.NoError(t, unix.Setrlimit(unix.RLIMIT_FSIZE, &unlimited))
			require.Equal(t, trailFailing.Code, problems[0].Code)
			record()
			require.Empty(t, w.Problems())
			require.NoError(t, w.Close())
			result := searchIn(t, everything(), w.dir)
			require.Equal(t, want, tagsOf(result))
			require.Empty(t, result.Gaps)
		})
	}
}
