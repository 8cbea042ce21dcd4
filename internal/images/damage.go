package images

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// objectOf returns the blob, link, or manifest that a record holds.
func objectOf(name string) (o db.Object, ok bool) {
	switch kind, rest, _ := strings.Cut(name, ":"); kind {
	case "blob":
		o.Digest = digest.Digest(rest)
	case "member", "manifest":
		repository, d, _ := strings.Cut(rest, "@")
		o = db.Object{Repository: repository, Digest: digest.Digest(d)}
	}
	return o, o.Digest.Validate() == nil
}

// DescribeDamage returns examples of the images that a finding affects, or else the name of the
// unused content. It returns nil unless the finding is a blob, link, manifest, or tag.
func (s *Store) DescribeDamage(ctx context.Context, d store.Damage) []string {
	if d.Kind != store.DamagedRecord {
		return nil
	}
	if tag, ok := strings.CutPrefix(d.Name, "tag:"); ok {
		return []string{tag}
	}
	o, ok := objectOf(d.Name)
	if !ok {
		return nil
	}
	search := imageSearch{store: s, reads: maxSearchReads}
	names := search.above(ctx, o)
	if len(names) == 0 {
		return []string{strings.TrimPrefix(o.Repository+"@"+string(o.Digest), "@")}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// maxSearchReads limits an imageSearch, because a base layer may have a million users.
const maxSearchReads = 50

// imageSearch follows back-references up to the tags. It skips what it cannot read.
type imageSearch struct {
	store *Store
	reads int // how many more users it may read
}

func (q *imageSearch) above(ctx context.Context, o db.Object) (names []string) {
	users, err := q.store.db.Users(store.IgnoreGaps(ctx), db.Majority, o)
	if err != nil {
		return nil
	}
	for user, err := range users.Read(ctx, nil) {
		q.reads--
		if q.reads < 0 || err != nil {
			break
		}
		switch {
		case user.Kind == db.TagUser:
			tag, err := q.store.Tag(ctx, o.Repository, user.Name)
			if err == nil && tag.Digest == o.Digest {
				names = append(names, o.Repository+":"+user.Name)
			}
		case user.Kind == db.LinkUser:
			names = append(names, q.above(ctx, db.Object{Repository: user.Name, Digest: o.Digest})...)
		case db.Visible(user.Record):
			tags := q.above(ctx, db.Object{Repository: o.Repository, Digest: digest.Digest(user.Name)})
			if len(tags) == 0 {
				tags = []string{o.Repository + "@" + user.Name}
			}
			names = append(names, tags...)
		}
	}
	return names
}

const (
	minRecheckPause = 10 * time.Second
	// maxRecheckPause also limits how long the findings of other processes go unnoticed.
	maxRecheckPause = time.Hour
	// maxRereadPause limits the time between two reads of the same quarantined content.
	maxRereadPause = 24 * time.Hour
)

// RecheckDamage puts data back into use once it can be read again, until ctx ends. It waits for as
// long as the damage has lasted, which doubles the pause each time.
func (s *Store) RecheckDamage(ctx context.Context) {
	var found <-chan struct{}
	var rereads map[string]time.Time
	for pause := minRecheckPause; loop.Rest(ctx, found, minRecheckPause, pause) == nil; {
		found = s.records.NewFindings().Next()
		findings, err := s.records.Findings(ctx)
		if err != nil { // The status reports unavailable storage.
			pause = time.Minute
			continue
		}
		pause = maxRecheckPause
		next := make(map[string]time.Time)
		for _, d := range findings {
			age := s.opt.Now().Sub(d.Reported).Abs()
			pause = min(pause, age)
			next[d.Name] = rereads[d.Name]
			if db.Unreadable(d.Record) && !time.Now().Before(next[d.Name]) {
				next[d.Name] = time.Now().Add(min(age, maxRereadPause))
				s.liftQuarantine(ctx, d.Record)
			}
		}
		rereads = next
	}
}

// liftQuarantine makes a blob or manifest readable if its content matches its digest.
func (s *Store) liftQuarantine(ctx context.Context, rec *format.Record) {
	o, ok := objectOf(rec.Name)
	if !ok {
		return
	}
	content := s.records.Reader(ctx, rec, 0, -1)
	defer content.Close()
	verifier := o.Digest.Verifier()
	if _, err := io.Copy(verifier, content); err != nil || !verifier.Verified() {
		return
	}
	if s.serveAgain(ctx, o, rec) == nil {
		s.Logger().Warn("quarantined content is readable again; check the disk", "path", rec.Name)
	}
}

// serveAgain prefers to copy a blob, because its sectors may fail again, and because damage just
// outside its content would make every scrub quarantine it.
func (s *Store) serveAgain(ctx context.Context, o db.Object, rec *format.Record) error {
	if o.Repository == "" {
		content := s.records.Reader(ctx, rec, 0, -1)
		defer content.Close()
		if s.Heal(ctx, o.Digest, rec, content) == nil {
			return nil
		}
	}
	live := *rec
	live.State = format.StateLive
	return s.records.Replace(kv.UseReserve(ctx), &live, rec)
}
