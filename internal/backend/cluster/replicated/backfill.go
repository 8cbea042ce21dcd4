package replicated

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// gaps is what a machine knows of the content that it lacks.
type gaps struct {
	mu       sync.Mutex
	noticed  uint64        // how often somebody said that there are some
	filled   uint64        // of which all content is here
	position atomic.Uint64 // first bytes of the id that was compared last
	began    atomic.Int64  // of the comparison, in nanoseconds since 1970
	fetched  atomic.Uint64 // bytes
	wake     chan struct{}
}

func (g *gaps) init() {
	g.noticed = 1 // at the start, nobody knows
	g.wake = make(chan struct{}, 1)
	g.wake <- struct{}{}
}

// Progress is how far a machine is with the content of the others.
type Progress struct {
	Complete bool
	Done     float64       // part of the content that was compared, from 0 to 1
	Fetched  uint64        // bytes since the start
	Left     time.Duration // 0: complete, or not known yet
}

// Progress returns how far this machine is.
func (s *Store) Progress() Progress {
	p := Progress{Complete: s.IsComplete(), Fetched: s.content.gaps.fetched.Load(), Done: 1}
	if !p.Complete {
		p.Done = float64(s.content.gaps.position.Load()) / math.MaxUint64
		if took := time.Since(time.Unix(0, s.content.gaps.began.Load())); p.Done > 0.01 && p.Done < 1 {
			p.Left = time.Duration(float64(took) * (1 - p.Done) / p.Done)
		}
	}
	return p
}

// IsComplete reports whether this machine has all content, as far as it knows.
func (s *Store) IsComplete() bool {
	g := &s.content.gaps
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.filled == g.noticed
}

// Fill has this machine compare its content with that of the others, and fetch what it lacks.
func (s *Store) Fill() {
	g := &s.content.gaps
	g.mu.Lock()
	g.noticed++
	g.mu.Unlock()
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

const (
	// fillInterval is how often a machine compares its content without a reason.
	fillInterval = 6 * timescale.Hour
	// fillRetry is when it tries again if others did not answer.
	fillRetry    = 5 * time.Second
	fillParallel = 3
)

// fill fills gaps until the store is closed.
func (s *Store) fill() {
	g := &s.content.gaps
	often := time.NewTicker(fillInterval)
	defer often.Stop()
	told := false
	for {
		select {
		case <-g.wake:
		case <-often.C: // no reason to doubt that it is complete
		case <-s.life.Done():
			return
		}
		g.mu.Lock()
		noticed := g.noticed
		g.mu.Unlock()
		if err := s.fillOnce(s.life); err != nil {
			sleep(s.life, fillRetry)
			select {
			case g.wake <- struct{}{}:
			default:
			}
			continue
		}
		g.mu.Lock()
		g.filled = noticed
		g.mu.Unlock()
		for _, m := range s.others() {
			if !told { // what the process before this one knew of gaps is forgotten
				s.miss(m)
			}
		}
		told = true
	}
}

var errTooFew = errors.New("too few machines could be asked for their content")

// fillOnce compares the content of all machines that answer, and fetches what this one lacks. Each chunk
// was written on a majority of those with a vote, so it is enough to ask all but a minority.
func (s *Store) fillOnce(ctx context.Context) error {
	if err := s.Member().ReadBarrier(ctx); err != nil { // what was removed is not fetched
		return err
	}
	s.content.gaps.began.Store(time.Now().UnixNano())
	s.content.gaps.position.Store(0)
	voters := s.Member().Status().Voters
	enough := len(voters)/2 + len(voters)%2 // each majority has one of them
	lists := []*list{{member: s.id}}
	for _, m := range s.others() {
		lists = append(lists, &list{member: m})
	}
	for _, l := range lists {
		err := l.next(ctx, s)
		l.lost = err != nil
		if l.votes = slices.Contains(voters, l.member); l.votes && !l.lost {
			enough--
		}
	}
	if enough > 0 || len(voters) == 0 {
		return errTooFew
	}
	lists = slices.DeleteFunc(lists, func(l *list) bool { return l.lost })
	for more := true; more; {
		var found []chunk
		found, more = merge(lists)
		isAbandoned := func(c chunk) bool { return isAbandoned(c.members, lists, s.id, len(voters)) }
		if err := s.settleContent(ctx, found, isAbandoned); err != nil {
			return err
		}
		for _, l := range lists {
			if len(l.ids) == 0 && !l.ended {
				if err := l.next(ctx, s); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// list is the content of a machine, in the order of its ids.
type list struct {
	member         uint64
	ids            []wire.ID // the next ones
	from           wire.ID
	ended          bool
	complete, lost bool
	votes          bool
}

func (l *list) next(ctx context.Context, s *Store) (err error) {
	ctx, cancel := context.WithTimeout(ctx, contentTimeout)
	defer cancel()
	if l.member == s.id {
		l.ids, l.complete, err = s.List(ctx, l.from)
	} else {
		l.ids, l.complete, err = s.peers.List(ctx, l.member, l.from)
	}
	if err != nil {
		return err
	}
	if l.ended = len(l.ids) == 0; !l.ended {
		l.from = successor(l.ids[len(l.ids)-1])
	}
	return nil
}

// chunk is an id, and who has content with it.
type chunk struct {
	id      wire.ID
	members []uint64
}

// merge takes the ids up to where each list is known, and returns false after the last ones.
func merge(lists []*list) (found []chunk, more bool) {
	end := lastID
	for _, l := range lists {
		if !l.ended {
			more = true
			if last := l.ids[len(l.ids)-1]; last.Compare(end) < 0 {
				end = last
			}
		}
	}
	for {
		next := chunk{id: end}
		for _, l := range lists {
			if len(l.ids) > 0 && l.ids[0].Compare(next.id) <= 0 {
				if l.ids[0] != next.id {
					next = chunk{id: l.ids[0]}
				}
				next.members = append(next.members, l.member)
			}
		}
		if next.members == nil {
			return found, more
		}
		for _, l := range lists {
			if len(l.ids) > 0 && l.ids[0] == next.id {
				l.ids = l.ids[1:]
			}
		}
		found = append(found, next)
	}
}

// isAbandoned reports whether content of some machines was never acknowledged, or removed while they were
// away: a majority of those with a vote lacks it. They had everything when they got their vote, and
// each acknowledged chunk is on a majority. A single one that lacks it may have lost it.
func isAbandoned(members []uint64, lists []*list, self uint64, voters int) bool {
	lack := 0
	for _, l := range lists {
		if l.votes && !slices.Contains(members, l.member) && (l.complete || l.member == self) {
			lack++
		}
	}
	return lack > max(1, voters/2)
}

// abandonedAfter is how old abandoned content must be to be given up. Until then,
// the others know what was removed, and have found what they missed.
const abandonedAfter = 7 * 24 * timescale.Hour

// settleContent fetches chunks that are not here. An old one that is abandoned does not return.
func (s *Store) settleContent(ctx context.Context, found []chunk, isAbandoned func(chunk) bool) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fillParallel)
	for _, c := range found {
		s.content.gaps.position.Store(binary.BigEndian.Uint64(c.id[:]))
		here := slices.Contains(c.members, s.id)
		if here && !isAbandoned(c) {
			continue
		}
		r, err := s.records.Get(ctx, c.id, false)
		if err != nil {
			return errors.Join(err, g.Wait())
		}
		switch {
		case here && age(r.Timestamp) > abandonedAfter:
			if err := s.records.Erase(ctx, c.id); err != nil {
				return errors.Join(err, g.Wait())
			}
		case here || r.Index > 0:
		default:
			g.Go(func() error { return s.fetchMissing(ctx, c.id, isAbandoned(c)) })
		}
	}
	return g.Wait()
}

// fetchMissing fetches a chunk, unless it is old and abandoned.
func (s *Store) fetchMissing(ctx context.Context, id wire.ID, abandoned bool) error {
	c, err := s.fetchContent(ctx, id, false, contentTimeout) // hedging would load a slow link twice
	if errors.Is(err, wire.ErrNotFound) {                    // it was removed meanwhile, or is damaged everywhere
		return nil
	}
	if err != nil {
		return err
	}
	defer Free(c.Data)
	if abandoned && age(timeOf(c.Timestamp)) > abandonedAfter {
		return nil
	}
	s.content.gaps.fetched.Add(uint64(len(c.Data)))
	return s.Take(ctx, id, c)
}

// List returns the ids of some content on this machine, from an id on; none at the end. Complete is that
// of Progress.
func (s *Store) List(ctx context.Context, first wire.ID) (ids []wire.ID, complete bool, err error) {
	if err := s.stalled(); err != nil {
		return nil, false, err
	}
	err = s.records.Scan(ctx, first, lastID, func(id wire.ID, r nodelink.State, _ func() ([]byte, error)) bool {
		if r.Exists && format.RecordKindOf(r.UserFlags) == format.RecordChunk {
			ids = append(ids, id)
		}
		return len(ids) < listLength
	})
	return ids, s.IsComplete(), err
}

// successor returns the next id.
func successor(id wire.ID) wire.ID {
	for i := len(id) - 1; i >= 0; i-- {
		if id[i]++; id[i] != 0 {
			break
		}
	}
	return id
}
