package bucket

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// evictBatch is how many blobs share one listing of the sweeps.
const evictBatch = 64

var errTooLarge = errors.New("the evicted layers do not fit on the disk; set bucket.local again, or enlarge the disk")

// evictor keeps the blobs on the disk within Options.Local.
type evictor struct {
	*Backup
	uploads *uploader
	// roundWanted asks the publisher for a round, because blobs cannot leave until they are backed
	// up.
	roundWanted chan struct{}
	lastRequest time.Time     // when the evictor last asked for a round
	roundPause  time.Duration // the minimum time from lastRequest to the next request

	surveyed  time.Time // when this process last began a survey that finished
	tooLarge  bool      // that survey found no room for the return of the evicted blobs
	sweeps    layout.Sweeps
	condemned map[string]bool // the keys in sweeps
}

func newEvictor(p *publisher) *evictor {
	return &evictor{Backup: p.Backup, uploads: p.uploads, roundWanted: make(chan struct{}, 1)}
}

// run performs one pass: a survey if one is due, and then the necessary evictions.
func (e *evictor) run(ctx context.Context) error {
	s, err := load[state](ctx, e.store, stateRecord)
	if err == nil && !s.value.Evicts && e.opt.Local > 0 {
		return e.opt.MayEvict(false)
	}
	if err != nil || !s.value.Evicts {
		return err
	}
	inv := e.uploads.publishedInventory(s.value.Branch)
	if inv == nil || s.value.SupersededBy != "" {
		return nil
	}
	last, err := load[survey](ctx, e.store, surveyRecord)
	if err != nil {
		return err
	}
	began, shortage := e.opt.Now(), e.opt.Shortage(ctx)
	if last.value.Branch != s.value.Branch || began.Sub(e.surveyed).Abs() > e.surveyInterval(last.value, shortage) {
		if err := e.survey(ctx, s.value.Branch, inv); err != nil {
			return err
		}
		e.surveyed = began
	}
	if e.tooLarge {
		return errTooLarge
	}
	if e.opt.Local == 0 {
		return nil
	}
	if err := e.opt.MayEvict(true); err != nil {
		return err
	}
	return e.evictExcess(ctx, shortage)
}

func (e *evictor) surveyInterval(last survey, shortage int64) time.Duration {
	if e.opt.Local == 0 || last.Lost > 0 || shortage > 0 {
		return 10 * time.Minute
	}
	return 24 * time.Hour
}

// evictExcess evicts the least recently used blobs among those that the backup has.
func (e *evictor) evictExcess(ctx context.Context, shortage int64) error {
	resident, err := e.store.DB().Records().List(ctx, residentList)
	if err != nil {
		return err
	}
	var total int64
	for entry := range resident.All() {
		total += int64(entry.Size)
	}
	excess := total - e.opt.Local
	if excess <= 0 && shortage <= 0 {
		e.roundPause = 0
		return nil
	}
	var chosen []format.ListEntry
	needsRound := false
	for _, entry := range slices.Backward(slices.Collect(resident.ByAge())) {
		// Unless the disk is nearly full, a blob that the backup will soon have leaves before the
		// blobs that were used later.
		switch size := int64(entry.Size); {
		case excess <= 0 && shortage <= 0, entry.Dropped():
		case e.uploads.isPublished(entry.Name, size):
			chosen = append(chosen, entry)
			excess = excess - size
			shortage = shortage - size
		case e.uploads.isPending(entry.Name):
			excess -= size
		case e.opt.Now().Sub(entry.Timestamp.Time()).Abs() < 2*interval:
			// The next round will probably back up this recent blob. An older unpublished blob has
			// no manifest yet.
			excess, needsRound = excess-size, true
		}
	}
	if !needsRound || len(chosen) > 0 {
		e.roundPause = 0
	}
	if needsRound {
		e.requestRound()
	}
	for batch := range slices.Chunk(chosen, evictBatch) {
		if err := e.evict(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// requestRound asks for a round, with exponential backoff. Some blobs, such as mirrored layers, are
// in constant use but are never backed up.
func (e *evictor) requestRound() {
	if now := e.opt.Now(); now.Sub(e.lastRequest).Abs() >= e.roundPause {
		e.lastRequest, e.roundPause = now, min(max(2*e.roundPause, evictInterval/2), interval)
		signal(e.roundWanted)
	}
}

// evict follows the rule "announce, then read" together with the sweeps, which read the records
// after they have condemned objects. Either a sweep sees a record, or evict sees the condemnation.
func (e *evictor) evict(ctx context.Context, entries []format.ListEntry) error {
	records := e.store.DB().Records()
	digests, names := make([]digest.Digest, len(entries)), make([]string, len(entries))
	for i, entry := range entries {
		digests[i], _ = db.UnpackDigest(entry.Name) // isPublished has found the name.
		names[i] = db.BlobKey(digests[i])
	}
	versions, err := records.ReadAll(ctx, names...)
	if err != nil {
		return err
	}
	condemned, err := e.currentCondemnations(ctx)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var gone []format.ListEntry
	var evicted survey
	failed := e.bucket.Each(ctx, len(entries), func(ctx context.Context, i int) error {
		rec := versions[i]
		isResident := rec != nil && rec.State == format.StateLive && rec.Evicted == nil
		if isResident {
			if done, err := e.evictBlob(ctx, digests[i], rec, condemned); !done {
				return err
			}
		}
		mu.Lock()
		defer mu.Unlock()
		gone = append(gone, format.Drop(entries[i].Name, entries[i].Timestamp))
		if isResident {
			evicted.add(rec)
		}
		return nil
	})
	if evicted.Blobs > 0 {
		_, err = update(ctx, e.store, surveyRecord, func(s *survey) error {
			s.Blobs, s.Bytes = s.Blobs+evicted.Blobs, s.Bytes+evicted.Bytes
			return nil
		})
	}
	return errors.Join(failed, err, appendResident(ctx, e.store, gone))
}

// currentCondemnations lists the sweeps, and returns the condemned keys.
func (e *evictor) currentCondemnations(ctx context.Context) (map[string]bool, error) {
	sweeps, err := e.bucket.Sweeps(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.Equal(sweeps, e.sweeps) {
		sweeps, condemned, err := e.bucket.Condemned(ctx)
		if err != nil {
			return nil, err
		}
		e.sweeps, e.condemned = sweeps, condemned
	}
	return e.condemned, nil
}

func (e *evictor) evictBlob(ctx context.Context, d digest.Digest, rec *format.Record, condemned map[string]bool) (done bool, err error) {
	object, err := usableObject(ctx, e.bucket, d, rec.Size(), condemned)
	if err != nil {
		return false, err
	}
	if object == "" {
		if e.uploads.unpublish(d) { // The backup counts on an object that is gone.
			_, err = requestSync(ctx, e.store)
		}
		return false, err
	}
	if err = e.store.DB().Records().Evict(ctx, rec, object); errors.Is(err, kv.ErrStale) {
		return false, nil
	}
	return err == nil, err
}
