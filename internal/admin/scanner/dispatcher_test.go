//go:build unix

package scanner

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func inWorld(t *testing.T, f func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) { f(t, newWorld(t)) })
}

func killedError(t *testing.T) error {
	err := exec.CommandContext(t.Context(), "sh", "-c", "kill -KILL $$").Run()
	require.Error(t, err)
	return err
}

// Whatever happens to the tool and its Java database, no vulnerable image gets a clean result, the
// limits on jobs hold, and every image finally has a result.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	killed := killedError(t)
	seedtest.Run(t, "seed ", 0, 2, func(t *testing.T, seed uint64) {
		inWorld(t, func(t *testing.T, w *world) {
			random := rand.New(rand.NewPCG(seed, 0))
			jobs := 1 + random.IntN(4)
			w.watch(w.scanner("trivy", jobs))
			var pushed []*fakeImage
			var pulls sync.WaitGroup
			for range 60 {
				switch n := random.IntN(10); {
				case n < 4:
					image := &fakeImage{hasJAR: random.IntN(3) > 0, duration: time.Duration(1+random.IntN(20)) * time.Second}
					for range random.IntN(3) {
						image.failures = append(image.failures, []error{killed, errors.New("crash")}[random.IntN(2)])
					}
					pushed = append(pushed, w.push(image, "a", "b"))
					if n == 0 {
						pulls.Go(func() { w.pull("b", image) })
					}
				case n < 9:
					w.write(javaFile, []string{"complete", "complete", "complete", "partial", ""}[n-4])
				}
				time.Sleep(time.Duration(1+random.IntN(8000)) * time.Millisecond)
				w.locked(func() {
					for _, image := range pushed {
						assert.LessOrEqual(t, image.active, 1, "two jobs scan one digest")
					}
				})
			}
			w.write(javaFile, "complete")
			time.Sleep(80 * time.Minute) // A failed scan is retried after an hour.
			pulls.Wait()
			w.locked(func() { assert.LessOrEqual(t, w.peak, jobs) })
			for _, image := range pushed {
				require.NotNil(t, w.result("a", image).Summary)
				require.NotNil(t, w.result("b", image).Summary)
			}
		})
	})
}

// Without -planted, the test checks only that the edits apply.
func TestModelFindsPlantedBugs(t *testing.T) {
	bugs := []struct{ name, file, old, new, symptom string }{
		{"the files are not compared", "job.go", "!files.equal(r.trivy.files())", "OLD && !BUG", "got a clean result"},
		{"the probe's failure is ignored", "job.go", "after > before", "OLD && !BUG", "got a clean result"},
		{"a damaged database stays visible", "runner.go", "if request.hidesJava", "OLD && !BUG", "got a clean result"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	t.Setenv("ELLIPTICS_TEST_LONG", "1")
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Contains(t, program.Run(t, bug.name, "-test.run=^TestModel$", "-seeds=20"), bug.symptom)
		})
	}
}

func TestEightFirstPullsSucceed(t *testing.T) {
	for name, c := range map[string]struct {
		scanners, jobs int
		duration       time.Duration
	}{
		"four jobs": {1, 4, 10 * time.Second},
		// All idle scanners take the first image while it is the only one.
		"four scanners": {4, 1, 6 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				for range c.scanners {
					w.watch(w.scanner("grype", c.jobs))
				}
				time.Sleep(2 * time.Second)
				var pulls sync.WaitGroup
				for range 8 {
					image := w.push(&fakeImage{duration: c.duration}, "app")
					pulls.Go(func() { assert.True(t, w.pull("app", image)) })
				}
				pulls.Wait()
				if c.scanners == 1 {
					require.Equal(t, 8, w.totalScans())
				}
			})
		})
	}
}

func TestScannersShareTheDueImages(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for range 12 {
			w.push(&fakeImage{duration: 5 * time.Second}, "app")
		}
		var scanners sync.WaitGroup
		for range 3 {
			scanners.Go(func() { assert.NoError(t, w.scanner("grype", 1).Run(t.Context(), false)) })
		}
		scanners.Wait()
		require.LessOrEqual(t, w.totalScans(), 12+2, "only a scanner without other work repeats a running scan")
	})
}

func TestEachDigestIsScannedOnce(t *testing.T) {
	longtest.Skip(t)
	inWorld(t, func(t *testing.T, w *world) {
		repositories := []string{"a", "b", "c", "d", "e"}
		var pushed []*fakeImage
		for range 100 {
			pushed = append(pushed, w.push(&fakeImage{duration: 10 * time.Second}, repositories...))
		}
		requireCost := func(want int, allowed ...string) {
			t.Helper()
			began, before := time.Now(), w.totalScans()
			require.NoError(t, w.scanner("grype", 3, allowed...).Run(t.Context(), false))
			require.Equal(t, want, w.totalScans()-before)
			for i, image := range pushed {
				for _, repository := range repositories {
					isAllowed := len(allowed) == 0 || repository == allowed[0]
					require.Equal(t, isAllowed, w.result(repository, image).Summary.Scanned.After(began), "image %d in %s", i, repository)
				}
			}
		}
		requireCost(100)
		time.Sleep(25 * time.Hour)
		requireCost(100)
		time.Sleep(25 * time.Hour)
		requireCost(100, "a")
		// The copies in "a" are not due, but join the rescan of the others.
		time.Sleep(2 * time.Hour)
		requireCost(100)
	})
}

func TestOnlyCurrentReportsAreReused(t *testing.T) {
	for name, c := range map[string]struct {
		change func(w *world)
		scans  int
	}{
		"nothing": {func(*world) { time.Sleep(50 * time.Minute) }, 1},
		"an hour": {func(*world) { time.Sleep(time.Hour) }, 2},
		"a file":  {func(w *world) { w.write("db/trivy.db", "new") }, 2},
		"the database": {func(w *world) {
			w.locked(func() { w.database = time.Now() })
			w.push(&fakeImage{}, "a")
			time.Sleep(time.Minute)
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				image := w.push(&fakeImage{}, "a")
				w.watch(w.scanner("trivy", 1))
				time.Sleep(time.Minute)
				c.change(w)
				imagestest.PutImage(t, w.store, "copy", 0)
				require.True(t, w.pull("copy", image))
				w.locked(func() { assert.Equal(t, c.scans, image.scans) })
			})
		})
	}
}

func TestOneJobStaysFreeOfRescans(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for range 4 {
			w.push(&fakeImage{duration: 5 * time.Minute}, "app")
		}
		require.NoError(t, w.scanner("grype", 2).Run(t.Context(), false))
		require.Equal(t, 2, w.peak)
		time.Sleep(25 * time.Hour)
		w.watch(w.scanner("grype", 2))
		time.Sleep(time.Minute)
		require.True(t, w.pull("app", w.push(&fakeImage{duration: 20 * time.Second}, "app")))
	})
}

func TestFailedScansAreRepeatedOnce(t *testing.T) {
	killed, crash := killedError(t), errors.New("crash")
	for name, c := range map[string]struct {
		image   fakeImage
		failure string
		company []int
	}{
		"one crash":   {fakeImage{failures: []error{crash}}, "", []int{1, 1}},
		"two crashes": {fakeImage{failures: []error{crash, crash}}, "crash", []int{1, 1}},
		"killed":      {fakeImage{failures: []error{killed}}, "", []int{1, 0}},
		"timeout":     {fakeImage{duration: time.Hour}, "the scan did not finish within 15m0s", []int{0}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				image, slow := &c.image, w.push(&fakeImage{duration: 10 * time.Minute}, "app")
				image.duration += time.Second
				w.push(image, "app")
				require.NoError(t, w.scanner("grype", 2).Run(t.Context(), false))
				require.Equal(t, c.company, image.company)
				if failure := w.result("app", image).Failure; c.failure != "" {
					require.Equal(t, c.failure, failure.Reason)
				} else {
					require.Nil(t, failure)
				}
				require.NotNil(t, w.result("app", slow).Summary, "a canceled job's image stays due")
			})
		})
	}
}

func TestOnlyTrivysDueUpdateRunsAlone(t *testing.T) {
	for name, c := range map[string]struct {
		tool, skip, nextUpdate string
		company                int
	}{
		"Grype":   {"grype", "", "1999", 1},
		"not due": {"trivy", "", "2999", 1},
		"air gap": {"trivy", "true", "1999", 1},
		"due":     {"trivy", "", "1999", 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				t.Setenv("TRIVY_SKIP_DB_UPDATE", c.skip)
				w.write("db/metadata.json", fmt.Sprintf(`{"NextUpdate":"%s-01-01T00:00:00Z"}`, c.nextUpdate))
				var company []int
				w.onProbe = func(_ context.Context, u updates) error {
					if u == updatesAll {
						w.locked(func() { company = append(company, w.active) })
					}
					return nil
				}
				w.watch(w.scanner(c.tool, 2))
				time.Sleep(55 * time.Minute)
				slow := w.push(&fakeImage{duration: 10 * time.Minute}, "app")
				time.Sleep(20 * time.Minute)
				w.locked(func() { assert.Equal(t, []int{0, c.company}, company) })
				require.NotNil(t, w.result("app", slow).Summary)
			})
		})
	}
}

func TestJavaDownloadDelaysOnlyJavaImages(t *testing.T) {
	for _, succeeds := range []bool{true, false} {
		inWorld(t, func(t *testing.T, w *world) {
			w.write(javaFile, "")
			w.onProbe = func(ctx context.Context, u updates) error {
				if u == updatesJava && sleep.For(ctx, 10*time.Minute) == nil && succeeds {
					w.write(javaFile, "complete")
				}
				return nil
			}
			java := w.push(&fakeImage{hasJAR: true}, "app")
			w.watch(w.scanner("trivy", 1))
			time.Sleep(time.Minute)
			require.True(t, w.pull("app", w.push(&fakeImage{}, "app")))
			require.Nil(t, w.result("app", java).Failure)
			time.Sleep(10 * time.Minute)
			require.Equal(t, succeeds, w.result("app", java).Summary != nil)
			require.Equal(t, succeeds, w.result("app", java).Failure == nil)
		})
	}
}

func TestEverChangingDatabaseEndsTheRun(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		image := w.push(&fakeImage{duration: 10 * time.Second}, "app")
		var writer sync.WaitGroup
		writer.Go(func() {
			for range 100 {
				w.write("db/trivy.db", "again")
				time.Sleep(3 * time.Second)
			}
		})
		require.ErrorIs(t, w.scanner("trivy", 1).Run(t.Context(), false), errUnstableDatabase)
		require.Zero(t, w.result("app", image))
		writer.Wait()
	})
}
