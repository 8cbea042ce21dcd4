package quorum

import (
	"bytes"
	"context"
	"math"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	logWindow = 1 << 20 // the maximum number of bytes of a log that one request reads
	// CompactMin is the length below which a log is never compacted, in bytes.
	CompactMin = 32 << 10
	// MaxCompactions limits the number of running or waiting background jobs that compact logs or
	// reconcile their replicas. If the limit is reached, a new job is dropped, and the next reader
	// of the log starts the job again.
	MaxCompactions = 64

	// A log keeps the tombstone of a deleted name for at least this long, so that an older entry
	// cannot bring the name back. With one group, a short time is enough: such an entry can come
	// only from a delayed append, and at worst the log then lists a name whose record is gone. With
	// several groups, the entry can also come from a group that was offline during the deletion.
	retainDeletedOneGroup   = 10 * time.Minute
	retainDeletedReplicated = 24 * time.Hour
)

// ForgetBefore returns a cutoff time. The tombstone of a name that was deleted before this time may
// be dropped from a log, provided that no group's replica still lists the name as present.
func (gs *Groups) ForgetBefore() format.Timestamp {
	age := retainDeletedOneGroup
	if len(gs.IDs) > 1 {
		age = retainDeletedReplicated
	}
	return format.Timestamp(gs.opt.Now().Add(-age).UnixNano())
}

// Mark is a position in one group's replica of a log.
type Mark struct {
	Used uint64 // the offset in bytes up to which the replica has been read
	Last []byte // the encoded entry that ends at offset Used; a reader checks it to detect a rewritten log
}

// ReadGroupLog reads an entire log from one group. A missing log is empty.
func (gs *Groups) ReadGroupLog(ctx context.Context, group uint32, key string) ([]byte, error) {
	t, err := readTail(ctx, gs.Store.Read, group, key, Mark{}, Unlimited)
	return t.Data, err
}

// ReadLog reads an entire log from several groups, as AskN does. A missing log is treated as empty.
// The replicas may order the entries differently, contain duplicates, and lack the latest entries,
// so the caller must take the union of the replicas.
func (gs *Groups) ReadLog(ctx context.Context, key string, wantAnswers int) ([]Answer[[]byte], error) {
	logs, err := AskN(ctx, gs, wantAnswers, func(ctx context.Context, g uint32) ([]byte, error) {
		return gs.ReadGroupLog(ctx, g, key)
	}, nil)
	if onlyDamage(err) {
		gs.opt.OnDamagedValue(key)
	}
	return logs, err
}

// SalvageLog reads a damaged log from one group, so that the caller can salvage the entries whose
// checksums are valid.
func (gs *Groups) SalvageLog(ctx context.Context, group uint32, key string) ([]byte, error) {
	t, err := readTail(ctx, gs.Store.Salvage, group, key, Mark{}, Unlimited)
	return t.Data, err
}

// Tail is the part of one group's replica of a log that comes after a given position (a Mark).
type Tail struct {
	From Mark   // the position from which the tail was read
	Data []byte // the entry that was read last (From.Last), followed by the rest of the log
	// Rewritten is set if the log was rewritten, so that the caller must discard its cached state.
	// The other fields are then empty.
	Rewritten bool
	Partial   bool // the read has reached its limit before the end of the log
}

// Unlimited is the limit that makes ReadTails read to the end of a log.
const Unlimited = math.MaxInt

// ReadTails performs a quorum read (see AskN) of the new entries of a log. readUpTo[i] is the
// position up to which the caller has already read the replica in group Groups.IDs[i]. Even with a
// quorum, ReadTails fails with ErrGroupUnavailable if it has fewer than wantAnswers answers. It
// stops reading a replica once it has at least limit bytes.
//
// If the read misses its quorum only because replicas are damaged, ReadTails repeats it with
// kv.Store.Salvage. This is safe because each entry has its own checksum.
func (gs *Groups) ReadTails(ctx context.Context, key string, flags uint64, readUpTo []Mark, wantAnswers, limit int) ([]Answer[Tail], error) {
	ask := func(read readFunc) ([]Answer[Tail], error) {
		var unreadable unreadableCopy
		tails, err := AskN(ctx, gs, wantAnswers, func(ctx context.Context, g uint32) (Tail, error) {
			tail, err := readTail(ctx, read, g, key, readUpTo[slices.Index(gs.IDs, g)], limit)
			unreadable.note(g, err)
			gs.reportDamage(Replica{g, flags, key}, err)
			return tail, err
		}, sameTails)
		if err == nil && len(tails) < wantAnswers {
			return nil, unreadable.unavailable()
		}
		return tails, err
	}
	tails, err := ask(gs.Store.Read)
	if onlyDamage(err) {
		gs.opt.OnDamagedValue(key)
		gs.Warn("damaged "+key, "a list is damaged in too many groups; names may be missing in it until it is repaired", "list", key)
		return ask(gs.Store.Salvage)
	}
	return tails, err
}

// MayLackWrites reports whether the answers of a quorum read may lack an acknowledged write,
// because too many of them are damaged.
func MayLackWrites[T any](gs *Groups, answers []Answer[T], isDamaged func(Answer[T]) bool) bool {
	if !slices.ContainsFunc(answers, isDamaged) {
		return false
	}
	intact := slices.DeleteFunc(slices.Clone(answers), isDamaged)
	overlapsEveryMajority := len(intact) >= len(gs.IDs)-len(gs.IDs)/2
	return !overlapsEveryMajority || !answersInSync(gs, intact)
}

type readFunc func(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error)

// sameTails reports whether the log exists in all groups and the tails are byte for byte identical.
func sameTails(logs []Answer[Tail]) bool {
	a := logs[0].Value
	for _, l := range logs {
		b := l.Value
		if b.Rewritten || b.From.Used != a.From.Used || !bytes.Equal(a.From.Last, b.From.Last) || !bytes.Equal(a.Data, b.Data) {
			return false
		}
	}
	return true
}

// readTail reads one group's replica of a log from the given position. A missing log is empty.
func readTail(ctx context.Context, read readFunc, group uint32, key string, known Mark, limit int) (Tail, error) {
	t := Tail{From: known}
	for {
		from := t.From.Used - uint64(len(t.From.Last)) + uint64(len(t.Data))
		v, err := read(ctx, group, key, from, logWindow)
		switch {
		case kv.IsNotFound(err):
			return Tail{Rewritten: true}, nil
		case kv.IsPastEnd(err) && len(t.Data) == 0 && t.From.Used > 0:
			return Tail{Rewritten: true}, nil // the log is shorter than before
		case kv.IsPastEnd(err):
			return t, nil
		case err != nil:
			return t, err
		}
		t.Data = append(t.Data, v.Data...)
		end := from + uint64(len(v.Data))
		size := v.Size
		v.Release()
		if !bytes.HasPrefix(t.Data, t.From.Last) {
			return Tail{Rewritten: true}, nil
		}
		if end >= size || len(t.Data) >= limit {
			t.Partial = end < size
			return t, nil
		}
	}
}

// AppendLog appends one or more complete entries to a log in a majority of the groups. A group may
// execute the append later than the others, or twice.
func (gs *Groups) AppendLog(ctx context.Context, key string, flags uint64, ts format.Timestamp, data []byte) error {
	return gs.Write(ctx, len(data), func(ctx context.Context, g uint32) error {
		return gs.Store.Write(ctx, g, key, kv.Write{
			Data: [][]byte{data}, Timestamp: ts, Flags: flags, Append: true,
		})
	}, nil)
}
