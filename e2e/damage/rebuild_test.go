//go:build full

package damage

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// These trials have a second step. The registry first starts with its index, which knows the
// damaged records, and later loses that index too. The sample has the files and sectors with
// grants, and a full sweep has all of them.
func TestSweepWithLaterRebuild(t *testing.T) {
	longtest.Skip(t)
	t.Run("files", sweepFiles)
	t.Run("sectors", func(t *testing.T) {
		o := newOriginal(t, false)
		for i, place := range sectorsOf(t, o.dir) {
			if place.isInIndex() || (*sample != 0 && !o.holdsGrants(place)) {
				continue
			}
			t.Run(fmt.Sprint("zeroed-", i), func(t *testing.T) {
				r := o.newRun(t, trial{sector: place, fault: zeroed})
				r.startDamaged()
				r.rebuildLater(r.runTimers)
			})
		}
	})
}

func sweepFiles(t *testing.T) {
	o := &original{site: newSite(t, false), hasSmallFiles: true}
	o.prepare()
	files, err := filepath.Glob(filepath.Join(o.dir, "group-1", "*.seg"))
	require.NoError(t, err)
	losses := map[string]func(path string) error{
		"removed": os.Remove,
		"emptied": func(path string) error { return os.Truncate(path, 0) },
		"cut":     func(path string) error { return os.Truncate(path, 1000) },
	}
	meanwhile := map[string]func(*run){
		"unattended": (*run).runTimers,
		"repaired":   func(r *run) { r.repair(fsck.Options{}) },
	}
	withGrants := 0
	for i, file := range files[:len(files)-1] { // Without the newest file, even the first start needs consent.
		if o.hasGrants([]byte(filetest.Read(t, file))) {
			withGrants++
		} else if *sample != 0 {
			continue
		}
		for loss, lose := range losses {
			for care, work := range meanwhile {
				t.Run(fmt.Sprintf("%s-%d-%s", loss, i, care), func(t *testing.T) {
					r := o.newRun(t, trial{})
					require.NoError(t, lose(filepath.Join(r.dir, "group-1", filepath.Base(file))))
					require.NoError(t, r.start())
					r.rebuildLater(func() { work(r) })
				})
			}
		}
	}
	require.GreaterOrEqual(t, withGrants, 2, "the grants and their revocations lie in different files")
}

// rebuildLater calls work on the damaged registry, and restarts it without its index.
func (r *run) rebuildLater(work func()) {
	r.requireNothingGranted()
	work()
	r.requireNothingGranted()
	r.registry.Stop()

	r.losesIndex = true
	r.startAfterDamage()
	r.requireNothingGranted()
	r.runTimers()
	r.requireNothingGranted()
}
