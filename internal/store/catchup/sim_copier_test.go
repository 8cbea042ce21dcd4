package catchup_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// bug is a mistake that is planted in the copier, or in the handling of writer entries.
type bug string

const (
	overwritesRecords bug = "replaces newer records"
	overwritesLists   bug = "replaces lists"
	comparesOnce      bug = "compares only once"
	ignoresPauses     bug = "lets no comparison expire"
	skipsUploads      bug = "skips running uploads"
	skipsTombstones   bug = "skips tombstones"
	leavesChunks      bug = "leaves the chunks that it has revived"
	clearsNewMarks    bug = "clears renewed marks"
)

// copierStore is the storage as one pass sees it. Requests and replies are delayed, and the process
// can pause for days after any request.
type copierStore struct {
	*kvtest.Mem
	seed     uint64
	pauseOne int // the process pauses after one in this many requests
	bug      bug
	replies  sync.Map // for comparesOnce
}

// random does not depend on the order in which goroutines call it.
func (s *copierStore) random(group uint32, key string) *rand.Rand {
	request := crc32.ChecksumIEEE(fmt.Append(nil, group, key, time.Now().UnixNano()))
	return rand.New(rand.NewPCG(s.seed, uint64(request)))
}

func (s *copierStore) delay(group uint32, key string, limit time.Duration) {
	r := s.random(group, key)
	time.Sleep(time.Duration(1 + r.Int64N(int64(limit))))
}

func (s *copierStore) maybePause(group uint32, key string) {
	odds := s.pauseOne
	if strings.HasPrefix(key, "token") || format.IsChunk(key) { // These can vanish without a trace.
		odds /= 40
	}
	if s.random(group, key).IntN(odds) == 0 {
		s.delay(group, key, 4*day)
	}
}

func (s *copierStore) now() time.Time {
	if s.bug == ignoresPauses {
		first, _ := s.replies.LoadOrStore("now", time.Now())
		return first.(time.Time)
	}
	return time.Now()
}

func (s *copierStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if s.bug == skipsUploads && strings.HasPrefix(key, "trash:") {
		return kv.Value{}, kv.ErrNotFound
	}
	v, err := s.Mem.Read(ctx, group, key, offset, size)
	if s.bug == comparesOnce && strings.HasPrefix(key, "token") {
		request := fmt.Sprint(group, key)
		if first, ok := s.replies.Load(request); ok {
			return first.(kv.Value), nil
		}
		if err == nil {
			s.replies.Store(request, v)
		}
	}
	latency := 50 * time.Millisecond
	if strings.HasPrefix(key, "token") {
		latency = 10 * time.Second
	}
	s.delay(group, key, latency)
	// A pause just after the copy of a chunk can leave garbage for fsck, as a crash would.
	if _, isCleanup := ctx.Deadline(); !isCleanup {
		s.maybePause(group, key)
	}
	return v, err
}

func (s *copierStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	isMark := strings.Contains(key, ":missed:")
	switch {
	case w.Flags == format.FlagsBallot:
		panic("the copier writes a ballot")
	case s.bug == overwritesRecords && !isMark, s.bug == clearsNewMarks && isMark:
		w.IfNotNewer = false
	case s.bug == overwritesLists && w.Flags == format.FlagsList:
		w.Append = false
	case s.bug == leavesChunks && w.Flags == format.FlagsTrash:
		return nil
	case s.bug == skipsTombstones && !isMark:
		if rec, err := format.DecodeRecord("", w.Data[0]); err == nil && !rec.Exists() {
			return nil
		}
	}
	s.delay(group, key, 10*time.Second)
	defer s.maybePause(group, key)
	return s.Mem.Write(ctx, group, key, w)
}

func (s *copierStore) Remove(context.Context, uint32, string) error {
	panic("the copier removes a value")
}
