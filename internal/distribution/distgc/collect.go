package distgc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// DefaultGrace lets a daily run delete what the run of the day before has marked.
const DefaultGrace = 23 * timescale.Hour

// confirmation is the file that records Options.Confirmed. The conversion to serve removes it.
const confirmation = "/docker/registry/v2/collection-confirmed"

var (
	// ErrUnconfirmed means that the store's first collection needs Options.Confirmed.
	ErrUnconfirmed = errors.New("a registry with an older storage driver would lose images to this collection, and cannot be detected")
	// ErrCache refuses a pull-through cache, whose images are incomplete on purpose.
	ErrCache = errors.New("the storage belongs to a pull-through cache, which removes its own data; set proxy.ttl or proxy.evictionpolicy instead")
)

// Options configure a collection.
type Options struct {
	DeleteUntagged bool
	DryRun         bool
	// Confirmed states that every registry on the store has a driver with a Keeper. The store
	// remembers that.
	Confirmed bool
	// Grace is the age at which a mark lets a later run delete its file. Default DefaultGrace.
	Grace time.Duration
	// Progress and Found may be nil. Neither is called concurrently with itself.
	Progress func(stage string, done, total int)
	Found    func(Item)
}

// Collect deletes the unused files that earlier runs have marked, and marks the other unused files.
// Registries may serve any request meanwhile. It needs every group. After an error, the report
// covers the work until then.
func Collect(ctx context.Context, records *store.Records, opt Options) (report Report, err error) {
	storeOpt := records.Options()
	storeOpt.AllGroups = true
	storeOpt.NoCompaction = true // A dry run must not write.
	everyGroup, err := store.New(records.Groups().Store, storeOpt)
	if err != nil {
		return report, err
	}
	opt.Grace = cmp.Or(opt.Grace, DefaultGrace)
	c := &collection{Options: opt, records: everyGroup, fs: driverfs.New(everyGroup), progress: &progress{report: opt.Progress}}
	err = c.run(kv.UseReserve(ctx))
	return c.report, errors.Join(err, everyGroup.Close())
}

type collection struct {
	Options
	records  *store.Records
	fs       *driverfs.FS
	progress *progress

	mu     sync.Mutex // guards report, and serializes the calls of Found
	report Report
}

func (c *collection) run(ctx context.Context) error {
	if err := c.checkGroups(ctx); err != nil {
		return err
	}
	if err := c.checkStore(ctx); err != nil {
		return err
	}
	first := c.newSurvey("looking for garbage", make(map[distpath.Digest]*manifest))
	if err := first.read(ctx, blob, layerLink, historyEntry, referrerRecord, tag, revision); err != nil {
		return err
	}
	first.trace(func(f *file) bool { return f.kind == revision && !c.DeleteUntagged })
	p := c.plan(first)
	if err := c.sweep(ctx, first, p.ripe); err != nil {
		return err
	}
	return c.updateMarks(ctx, first, p)
}

// checkGroups fails if a read could miss a record.
func (c *collection) checkGroups(ctx context.Context) error {
	if err := CheckAllListed(ctx, c.records); err != nil {
		return err
	}
	err := c.records.Check(ctx)
	if err == nil {
		err = c.records.VerifyBalanced(ctx)
	}
	if err == nil {
		err = c.records.CheckHealthy(ctx)
	}
	if err != nil {
		return fmt.Errorf("garbage collection needs every group: %w", err)
	}
	return c.records.CheckComplete(ctx)
}

// CheckAllListed fails unless the configuration lists every group of the store. A sweep needs them,
// and so does emptying the trash at once, because a push could keep a file in an omitted group.
func CheckAllListed(ctx context.Context, records *store.Records) error {
	if omitted := records.Groups().Omitted(ctx); omitted != nil {
		return omitted
	}
	return nil
}

func (c *collection) checkStore(ctx context.Context) error {
	for _, state := range distpath.CacheStates {
		if _, err := c.fs.Lookup(ctx, state); !errors.Is(err, driverfs.ErrNotExist) {
			return cmp.Or(err, ErrCache)
		}
	}
	_, err := c.fs.Open(ctx, confirmation)
	switch {
	case !isAbsent(err) && !isDamaged(err):
		return err
	case c.DryRun:
		return nil
	case !c.Confirmed:
		return ErrUnconfirmed
	}
	return c.fs.Put(ctx, confirmation, []byte(c.now().UTC().Format(time.RFC3339)))
}

func (c *collection) now() time.Time { return c.records.Options().Now() }

func (c *collection) newSurvey(stage string, known map[distpath.Digest]*manifest) *survey {
	c.progress.begin(stage)
	return &survey{fs: c.fs, progress: c.progress, files: make(map[string]*file), manifests: known, used: make(map[string]bool)}
}

// plan sorts the files of a survey by what happens to them.
type plan struct {
	ripe, toKeep, toMark []*file
	toTidy               []*file // listed, but missing
}

func (c *collection) plan(s *survey) (p plan) {
	now := c.now()
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		switch f := s.files[name]; {
		case f.kind == tag:
		case !f.exists:
			p.toTidy = append(p.toTidy, f)
		case s.isUsed(f):
			if !f.marked.IsZero() {
				p.toKeep = append(p.toKeep, f)
			}
		case f.marked.IsZero() || f.marked.After(now.Add(format.MaxAhead)): // Replace a wrong clock's mark.
			p.toMark = append(p.toMark, f)
		case now.Sub(f.marked) >= c.Grace:
			p.ripe = append(p.ripe, f)
		default:
			c.report.Waiting.add(f)
			c.expect(f.marked)
		}
	}
	return p
}

// expect notes a mark that is within its grace period.
func (c *collection) expect(marked time.Time) {
	if due := marked.Add(c.Grace).UTC(); c.report.Next.IsZero() || due.Before(c.report.Next) {
		c.report.Next = due
	}
}

// sweep deletes the ripe versions that a second survey finds unused. That survey sees every link
// whose push may have missed their marks.
func (c *collection) sweep(ctx context.Context, first *survey, ripe []*file) error {
	if len(ripe) == 0 {
		return nil
	}
	versions := make(map[string]format.Timestamp, len(ripe))
	for _, f := range ripe {
		versions[f.path] = f.version
	}
	second := c.newSurvey("checking the garbage again", first.manifests)
	if err := second.read(ctx, layerLink, tag, revision); err != nil {
		return err
	}
	second.trace(func(f *file) bool { return versions[f.path] != f.version })
	if err := c.checkGroups(ctx); err != nil {
		return err
	}
	c.progress.begin("deleting")
	c.progress.expect(len(ripe))
	for _, files := range slices.Backward(first.fromTheBottom(ripe)) {
		var spared []*file
		err := each(ctx, files, func(ctx context.Context, f *file) (err error) {
			defer c.progress.advance()
			isGone := false
			if !second.isUsed(f) {
				isGone, err = c.change(ctx, f, func(found *driverfs.File) (bool, error) { return found.Sweep(ctx, f.parents()) })
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			if isGone {
				c.count(&c.report.Deleted, "deleted", f)
			} else {
				spared = append(spared, f)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, f := range spared {
			c.report.Waiting.add(f)
			if f.kind == revision || f.kind == layerLink { // Somebody may have kept it.
				second.use(f.repository, f.digest)
			}
		}
	}
	return nil
}

// parents returns the number of directories above a file that exist only for its sake. A tag's
// directory is never among them.
func (f *file) parents() int {
	if f.kind == referrerRecord {
		return 2 // those of the artifact type and the subject
	}
	return 1
}

// updateMarks keeps the marked files that are in use, and marks the unused ones.
func (c *collection) updateMarks(ctx context.Context, s *survey, p plan) error {
	c.progress.begin("marking")
	c.progress.expect(len(p.toKeep) + len(p.toMark) + len(p.toTidy))
	for _, files := range s.fromTheBottom(p.toKeep) {
		err := c.changeAll(ctx, files, (*driverfs.File).Keep, func(f *file) { c.report.Kept.add(f) })
		if err != nil {
			return err
		}
	}
	// A push notices the marks of an image at its topmost file, so that comes first.
	for _, files := range slices.Backward(s.fromTheBottom(p.toMark)) {
		err := c.changeAll(ctx, files, (*driverfs.File).Mark, func(f *file) {
			c.count(&c.report.Marked, "marked", f)
			c.expect(c.now().Truncate(time.Second))
		})
		if err != nil {
			return err
		}
	}
	return each(ctx, p.toTidy, func(ctx context.Context, f *file) error {
		defer c.progress.advance()
		if c.DryRun {
			return nil
		}
		return c.fs.Tidy(ctx, f.path, f.parents())
	})
}

// changeAll applies write to the surveyed version of each file, and then calls done with c.mu held.
func (c *collection) changeAll(ctx context.Context, files []*file, write func(*driverfs.File, context.Context) error, done func(*file)) error {
	return each(ctx, files, func(ctx context.Context, f *file) error {
		defer c.progress.advance()
		isChanged, err := c.change(ctx, f, func(found *driverfs.File) (bool, error) {
			err := write(found, ctx)
			return err == nil, err
		})
		if isChanged {
			c.mu.Lock()
			defer c.mu.Unlock()
			done(f)
		}
		return err
	})
}

// change calls write if the file still has the surveyed version. The survey holds no records,
// because each can have 64 KiB of content.
func (c *collection) change(ctx context.Context, f *file, write func(*driverfs.File) (bool, error)) (isChanged bool, err error) {
	if c.DryRun {
		return true, nil
	}
	found, err := c.fs.Lookup(ctx, f.path)
	if err == nil && found.Info().Version == f.version {
		isChanged, err = write(found)
	}
	if errors.Is(err, driverfs.ErrNotExist) || errors.Is(err, driverfs.ErrQuarantined) {
		return false, nil
	}
	return isChanged, err
}

// count adds a file to the report. The caller must hold c.mu.
func (c *collection) count(counts *Counts, done string, f *file) {
	counts.add(f)
	switch {
	case c.Found == nil:
	case f.kind == blob:
		c.Found(Item{Done: done, Kind: "blob", Name: f.digest.String(), Bytes: f.size})
	case f.kind == revision:
		c.Found(Item{Done: done, Kind: "manifest", Name: f.repository + "@" + f.digest.String()})
	}
}
