package blockadmin_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func TestMain(m *testing.M) { imagestest.Main(m) }

// The model's images are numbered. The block of image n also covers image n+1, so blocks overlap.
const modelImages = 5

func repositoryOf(image int) string { return fmt.Sprint("app", image) }

// disk counts its reads, and can refuse those of the list of blocks.
type disk struct {
	*imagestest.MemStore
	reads        atomic.Int64
	isUnreadable atomic.Bool
}

func (d *disk) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	d.reads.Add(1)
	if d.isUnreadable.Load() && strings.Contains(key, db.BlocksList) {
		return kv.Value{}, wire.ErrIO
	}
	return d.MemStore.Read(ctx, group, key, offset, size)
}

// site is a registry of two machines, with the blocks that the manual promises.
type site struct {
	t         *testing.T
	disk      *disk
	machines  [2]*images.Store
	stops     []func()
	manifests []*images.Manifest

	blocked, lifted map[int]time.Time
	snapshots       [][]*statefile.Line // the blocks in the bucket, oldest first
}

// replaceDisk leaves the site with its images, but without blocks.
func (s *site) replaceDisk() {
	s.disk = &disk{MemStore: imagestest.NewMemStore(1)}
	s.restart()
	s.manifests = nil
	for n := range modelImages {
		s.manifests = append(s.manifests, imagestest.PutImage(s.t, s.machines[0], repositoryOf(n), uint64(n), "1"))
	}
	s.lifted = make(map[int]time.Time)
}

func (s *site) restart() {
	s.stop()
	for i := range s.machines {
		s.machines[i] = imagestest.NewStore(s.t, s.disk, db.Options{})
		s.stops = append(s.stops, s.machines[i].WatchDenylist(func(ctx context.Context) context.Context {
			time.Sleep(time.Second) // A pull arrives before the first read in the background.
			return ctx
		}))
	}
}

func (s *site) stop() {
	for _, stop := range s.stops {
		stop()
	}
	s.stops = nil
}

func (s *site) check(when string) {
	for _, m := range s.machines {
		for n, manifest := range s.manifests {
			_, isNamed := s.blocked[n]
			_, isPart := s.blocked[n-1]
			isRefused := refuses(s.t, m, repositoryOf(n), manifest)
			require.False(s.t, (isNamed || isPart) && !isRefused, "a block is lost %s: image %d", when, n)
			require.False(s.t, !isNamed && !isPart && isRefused, "an image is kept away %s: image %d", when, n)
		}
	}
}

func (s *site) settle(when string) {
	time.Sleep(10 * time.Second)
	synctest.Wait()
	before := s.disk.reads.Load()
	s.check(when)
	require.Equal(s.t, before, s.disk.reads.Load(), "a pull reads the list")
}

func (s *site) block(machine, n int) {
	b := denylist.Entry{Image: denylist.ImageName(s.manifests[n].Digest), Reason: "a worm"}
	if n+1 < modelImages {
		b.Parts = append(b.Parts, s.manifests[n+1].Document().Config.Digest)
	}
	require.NoError(s.t, s.machines[machine].Block(s.t.Context(), b))
	s.blocked[n] = time.Now()
}

func (s *site) lift(machine, n int) {
	err := s.machines[machine].Unblock(s.t.Context(), denylist.ImageName(s.manifests[n].Digest))
	if _, isBlocked := s.blocked[n]; !isBlocked {
		require.ErrorIs(s.t, err, images.ErrNotBlocked)
		return
	}
	require.NoError(s.t, err)
	delete(s.blocked, n)
	s.lifted[n] = time.Now()
}

func (s *site) backUp() (lines []*statefile.Line) {
	require.NoError(s.t, kinds.Blocks.Save(s.t.Context(), kinds.Blocks, kinds.Source{Store: s.machines[0]}, func(fact kinds.Fact) error {
		lines = append(lines, &fact.Line)
		return nil
	}))
	s.snapshots = append(s.snapshots, lines)
	return lines
}

// recoverFrom replaces the disk with one of the snapshots, as a restore selects its facts.
func (s *site) recoverFrom(random *rand.Rand) {
	lines := s.backUp()
	if !kinds.Blocks.FromNewest {
		lines = s.snapshots[random.IntN(len(s.snapshots))]
	}
	s.replaceDisk()
	loader := s.machines[0].NewLoader()
	for _, l := range lines {
		require.NoError(s.t, kinds.Blocks.Load(s.t.Context(), kinds.Blocks, kinds.Target{Loader: loader}, l))
	}
	require.NoError(s.t, loader.Flush(s.t.Context()))
	s.restart()
	s.check("after a recovery")
}

func (s *site) requireDamageReported(want bool) {
	problems, err := s.machines[1].DenylistProblems(s.t.Context())
	require.NoError(s.t, err)
	require.Equal(s.t, want, len(problems) > 0, "the status is wrong about damage")
}

func (s *site) damage(isUnreadable bool) {
	require.NoError(s.t, s.machines[0].Records().Append(s.t.Context(), db.BlocksList, format.Drop("damaged", s.machines[0].Records().Now())))
	if isUnreadable {
		s.disk.isUnreadable.Store(true)
	} else {
		s.disk.FlipLastBit(db.BlocksList)
		s.restart()
	}
	s.settle("during damage")
	s.requireDamageReported(true)
	if !s.disk.isUnreadable.Swap(false) {
		s.disk.FlipLastBit(db.BlocksList)
		s.restart()
	}
	s.requireDamageReported(false)
}

// backup is an export, with the blocks that the site had at that time.
type backup struct {
	path    string
	logins  *kinds.Logins // from the site's bucket
	blocked map[int]time.Time
	image   int // the image of the only repository in the export, or -1
}

func repositoriesOf(image int) []string {
	if image < 0 {
		return nil
	}
	return []string{repositoryOf(image)}
}

func (s *site) export(image int) backup {
	b := backup{path: filepath.Join(s.t.TempDir(), "export"), logins: new(kinds.Logins), blocked: maps.Clone(s.blocked), image: image}
	_, err := export.NewExporter(s.machines[0], export.ExportOptions{NoSync: true, Repositories: repositoriesOf(image)}).Run(s.t.Context(), b.path)
	require.NoError(s.t, err)
	for _, l := range s.backUp() {
		if kinds.HoldsLogins(kinds.Blocks.Name) {
			require.True(s.t, b.logins.Add(l))
		}
	}
	return b
}

// expect adds the blocks of a backup that cover an image, or all for -1, and returns their names.
func (s *site) expect(b backup, image int) (added []string) {
	for n, since := range b.blocked {
		_, isKnown := s.blocked[n]
		isSelected := image < 0 || n == image || n+1 == image
		if isSelected && !isKnown && s.lifted[n].Before(since) {
			s.blocked[n] = since
			added = append(added, string(s.manifests[n].Digest))
		}
	}
	return added
}

func (s *site) importLogins(b backup) {
	report, err := logins.Import(s.t.Context(), s.machines[0], b.logins)
	require.NoError(s.t, err)
	require.ElementsMatch(s.t, s.expect(b, -1), report.Blocks, "an import of logins adds other blocks")
}

func (s *site) importExport(b backup, image int) {
	source, err := export.Open(s.t.Context(), b.path)
	require.NoError(s.t, err)
	defer source.Close()
	if b.image >= 0 {
		image = -1
	}
	report, err := importer.New(source, s.machines[0], importer.Options{Repositories: repositoriesOf(image)}).Run(s.t.Context())
	require.NoError(s.t, err)
	require.Empty(s.t, report.Problems)
	var named []string
	for _, note := range report.Notes {
		if name, ok := strings.CutPrefix(note, "added the block of "); ok {
			named = append(named, name)
		}
	}
	require.ElementsMatch(s.t, s.expect(b, max(image, b.image)), named, "an import adds other blocks")
}

// No block is lost, and no lifted block keeps an image away.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed", 1, 12, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
			random := rand.New(rand.NewPCG(seed, 0))
			var sites [2]*site
			for i := range sites {
				sites[i] = &site{t: t, blocked: make(map[int]time.Time)}
				sites[i].replaceDisk()
				defer sites[i].stop()
			}
			var backups []backup
			for range 50 {
				i, image := random.IntN(2), random.IntN(modelImages)
				s, other := sites[i], sites[1-i]
				selection := []int{-1, image}[random.IntN(2)]
				switch n := random.IntN(17); {
				case n < 3:
					s.block(random.IntN(2), image)
				case n < 7:
					s.lift(random.IntN(2), image)
				case n == 7:
					s.restart()
					s.check("at the first pull")
				case n == 8:
					s.recoverFrom(random)
				case n == 9:
					s.damage(random.IntN(2) == 0)
				case n < 12 || len(backups) == 0:
					backups = append(backups, s.export(selection))
				case n == 12: // A later export still has a block that was lifted here.
					other.block(0, image)
					s.importExport(other.export(selection), -1)
					time.Sleep(time.Second)
					s.lift(0, image)
					time.Sleep(time.Second)
					s.importExport(other.export(-1), -1)
				case n == 13:
					s.importLogins(backups[random.IntN(len(backups))])
				default:
					s.importExport(backups[random.IntN(len(backups))], selection)
				}
				s.settle("after ten seconds")
			}
		})
	})
}

// Without -planted, the test checks only that the edits apply.
func TestModelFindsPlantedBugs(t *testing.T) {
	const (
		store    = "../../images/blocks.go"
		watch    = "../../images/denylist_watch.go"
		table    = "../../images/kinds/table.go"
		exports  = "../export/capture_state.go"
		imports  = "../../replication/importer/blocks.go"
		lost     = "a block is lost"
		imported = "adds other blocks"
	)
	bugs := []struct{ name, file, old, new, symptom string }{
		{"going back in time loses blocks", table, "Codec: blockCodec, FromNewest: true", "OLD && !BUG", lost + "|kept away"},
		{"a failover lacks the blocks", table, "InLogins: true, Decision: blockOf", "InLogins: !BUG, Decision: blockOf", imported},
		{"an export lacks the time", exports, "if err == nil && isExported {", "if BUG { b.Since = denylist.Entry{}.Since }; OLD", imported},
		{"a partial export has all blocks", exports, "isExported = isCovering[b.Image]", "OLD || BUG", imported},
		{"a partial import adds all blocks", imports, "isSelected := !isPartial", "OLD || BUG", imported},
		{"an import revives a block", store, "ts := s.records.Now()\n\tif !b.Since.IsZero()", "OLD && !BUG", imported},
		{"an import names no block", imports, `im.note(fmt.Sprintf("added`, "if BUG { return nil }; OLD", imported},
		{"the first pull precedes the read", watch, "s.denylist.isOn.Load()", "!BUG && OLD", lost},
		{"the list is never refreshed", watch, "_ = s.ReadDenylist(newContext(ctx))", "if BUG { return }; OLD", lost + "|kept away|reads the list"},
		{"every pull reads the list", watch, "s.denylist.current.Load() == nil", "(OLD || BUG)", "reads the list"},
		{"an unreadable list lifts the blocks", watch, "return c.entries == nil, store.ErrListDamaged", "if BUG { c.entries, c.checksum = nil, 0 }; OLD", lost},
		{"a damaged list is not salvaged", watch, "case list.Damaged():", "OLD if BUG { c.entries, c.checksum = nil, 0; return true, store.ErrListDamaged };", lost},
		{"the status ignores damage", watch, "!kv.IsDamage(err) {", "BUG { return nil, nil } else if OLD", "the status is wrong"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, "-test.run=TestModel$"))
		})
	}
}
