package quorum

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Send sends several reads or writes to one group, in one batch if the store supports that, and
// waits for all answers.
func (gs *Groups) Send(ctx context.Context, group uint32, parts []kv.Part) {
	if b, ok := gs.Store.(kv.Batcher); ok && len(parts) > 1 {
		b.Batch(ctx, group, parts)
		return
	}
	kv.SendEach(ctx, gs.Store, group, parts)
}

// majorityFor returns the indexes of the groups that a read of the named record queries first.
// Normally these groups are a majority. The selection rotates every minute, so that readers
// eventually query every group and repair its stale replicas. If any group is lagging, or if ctx
// reads eagerly, majorityFor returns all groups.
func (gs *Groups) majorityFor(ctx context.Context, name string) []int {
	if gs.Need == len(gs.IDs) || kv.ReadsEagerly(ctx) {
		return gs.all
	}
	now := time.Now()
	start := (int(crc32.ChecksumIEEE([]byte(name))>>1) + int(now.Unix()/60)) % len(gs.IDs)
	first, last := make([]int, 0, len(gs.IDs)), []int(nil)
	for i := range gs.IDs {
		at := (start + i) % len(gs.IDs)
		switch h := &gs.health.groups[at]; {
		case h.lagging.Load():
			return gs.all
		case h.slowRecords.Load() > now.UnixNano():
			last = append(last, at)
		default:
			first = append(first, at)
		}
	}
	return append(first, last...)[:gs.Need]
}

// ReadRecords is like ReadRecord for several names. It sends one batch to each group that it
// queries, and then rereads individually each record whose replicas differ.
func (gs *Groups) ReadRecords(ctx context.Context, names ...string) ([]*format.Record, error) {
	return gs.readRecords(ctx, names, kv.MaxRecord)
}

// smallRecord is the size in bytes up to which EachRecord reads a record as a part of a batch.
const smallRecord = 32 << 10

// oversized takes the place of a record that was too large for its batch.
var oversized = new(format.Record)

// EachRecord is like ReadRecords, but passes the records to f in order, until f returns false. It
// calls readLarge for a large record only when it is that record's turn.
func (gs *Groups) EachRecord(
	ctx context.Context, names []string,
	readLarge func(context.Context, string) (*format.Record, error), f func(i int, rec *format.Record) bool,
) error {
	records, err := gs.readRecords(ctx, names, smallRecord)
	if err != nil {
		return err
	}
	for i, rec := range records {
		if rec == oversized {
			rec, err = readLarge(ctx, names[i])
		}
		if err != nil {
			return err
		}
		if !f(i, rec) {
			return nil
		}
	}
	return nil
}

// ReadSmallRecord is like ReadRecord, but does not load a record of more than maxSize bytes.
func (gs *Groups) ReadSmallRecord(ctx context.Context, name string, maxSize uint64) (_ *format.Record, isSmall bool, _ error) {
	records, err := gs.readRecords(ctx, []string{name}, maxSize)
	if err != nil {
		return nil, false, err
	}
	if records[0] == oversized {
		return nil, false, nil
	}
	return records[0], true, nil
}

// readRecords may return oversized for a record of more than maxSize bytes.
func (gs *Groups) readRecords(ctx context.Context, names []string, maxSize uint64) ([]*format.Record, error) {
	records := make([]*format.Record, len(names))
	areFew := len(names) == 1 || (len(names) == 2 && len(gs.IDs) == 1)
	if areFew && maxSize == kv.MaxRecord { // a batch would cost more than it saves
		for i, name := range names {
			rec, err := gs.ReadRecord(ctx, name)
			if err != nil {
				return nil, err
			}
			records[i] = rec
		}
		return records, nil
	}
	b := recordsBatch{gs: gs, names: names, open: make([]int, len(names)), maxSize: maxSize, cut: make([]atomic.Bool, len(names))}
	for i := range names {
		b.open[i] = i
	}
	answers, err := ask(ctx, gs, gs.Need, gs.majorityFor(ctx, names[0]), b.read, b.enough)
	if ctx.Err() != nil {
		return nil, cmp.Or(err, context.Cause(ctx))
	}
	if errors.Is(err, wire.ErrTimeout) {
		return nil, err // Reading each record again would only double the wait.
	}
	var again sync.WaitGroup
	errs := make([]error, len(names))
	for i, name := range names {
		if rec, ok := b.agreed(answers, i); ok {
			records[i] = rec
			if rec != nil {
				gs.ObserveRead(rec.Timestamp, Item{Name: name})
			}
			continue
		}
		if b.cut[i].Load() {
			records[i] = oversized
			continue
		}
		again.Go(func() { records[i], errs[i] = gs.ReadRecord(ctx, name) })
	}
	again.Wait()
	return records, errors.Join(errs...)
}

// recordsBatch is the state of one call of ReadRecords.
type recordsBatch struct {
	gs      *Groups
	names   []string
	maxSize uint64
	cut     []atomic.Bool // for each name, whether a group has a version above maxSize

	mu   sync.Mutex
	open []int // indexes of the names for which no agreed version has been found yet
}

// copies holds the replicas that one group has returned, keyed by the index into
// recordsBatch.names. The map omits damaged and unreadable replicas.
type copies map[int]Copy

func (b *recordsBatch) read(ctx context.Context, group uint32) (copies, error) {
	b.mu.Lock()
	open := b.open
	b.mu.Unlock()
	parts := make([]kv.Part, len(open))
	for i, n := range open {
		parts[i] = kv.Part{Key: format.RecordKey(b.names[n]), Size: b.maxSize}
	}
	b.gs.Send(ctx, group, parts)
	found := make(copies, len(parts))
	var failed error
	for i, n := range open {
		if b.maxSize < kv.MaxRecord && parts[i].Value.Size > b.maxSize {
			b.cut[n].Store(true)
			parts[i].Value.Release()
			continue
		}
		c, err := b.gs.decodeCopy(b.names[n], parts[i].Value, parts[i].Err)
		switch {
		case err == nil:
			found[n] = c
		case kv.IsDamage(err):
			b.gs.opt.OnDamagedReplica(recordReplica(group, b.names[n]))
		default:
			failed = err
		}
	}
	if len(found) > 0 {
		failed = nil // ignore the error: the records that could not be read are read again one by one
	}
	return found, failed
}

// enough reports whether every requested record exists, and a majority agrees on its version. If
// not, it stores the indexes of the missing or disputed records in b.open, so that further groups
// are asked only for those records.
func (b *recordsBatch) enough(answers []Answer[copies]) bool {
	var open []int
	for i := range b.names {
		if rec, ok := b.agreed(answers, i); !ok || rec == nil {
			open = append(open, i)
		}
	}
	if len(open) == 0 {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.open = open
	return false
}

// agreed reports whether a quorum has answered for the record b.names[name], and all these answers
// are the same. If so, rec is the version that the groups have, or nil if the record does not
// exist.
func (b *recordsBatch) agreed(answers []Answer[copies], name int) (rec *format.Record, ok bool) {
	same := make([]Answer[Copy], 0, len(answers))
	for _, a := range answers {
		if c, ok := a.Value[name]; ok {
			same = append(same, Answer[Copy]{Index: a.Index, Value: c, syncState: a.syncState})
		}
	}
	if len(same) < b.gs.Need || !answersInSync(b.gs, same) {
		return nil, false
	}
	none := func(c Answer[Copy]) bool { return c.Value.Record == nil }
	if !slices.ContainsFunc(same, func(c Answer[Copy]) bool { return !none(c) }) {
		return nil, true
	}
	return same[0].Value.Record, sameCopies(same)
}

// BatchWrite is one write for WriteAll. Set either Record, to store a version of a record, or Key
// and Write, to store any other value.
type BatchWrite struct {
	Record *format.Record
	Key    string
	Write  *kv.Write
}

// WriteAll sends several writes to each group in one batch, and returns one error for each write. A
// record is written with the semantics of WriteRecord, and any other value with the semantics of
// Groups.Write.
func (gs *Groups) WriteAll(ctx context.Context, writes ...BatchWrite) []error {
	batch := make([]kv.Part, len(writes))
	size := 0
	for i, w := range writes {
		batch[i] = kv.Part{Key: w.Key, Write: w.Write}
		if w.Record != nil {
			raw := w.Record.Encode()
			if err := checkSize(raw); err != nil {
				return slices.Repeat([]error{err}, len(writes))
			}
			batch[i] = kv.Part{Key: format.RecordKey(w.Record.Name), Write: new(versionWrite(w.Record, raw))}
		}
		size += batch[i].Write.Size()
	}
	taken := make([]atomic.Int32, len(writes)) // the number of groups that have accepted each write
	errs := gs.writeParts(ctx, ordinaryWrite, len(writes), size, func(ctx context.Context, group uint32, errs []error) {
		parts := slices.Clone(batch)
		gs.Send(ctx, group, parts)
		for i := range parts {
			switch err := parts[i].Err; {
			case err == nil:
				taken[i].Add(1)
			case writes[i].Record == nil || !kv.IsConflict(err):
				errs[i] = err
			}
		}
	}, nil)
	for i, w := range writes {
		if w.Record != nil && errs[i] == nil && int(taken[i].Load()) < gs.Need {
			errs[i] = gs.checkReplaced(ctx, w.Record)
		}
	}
	return errs
}

// Exist reports for each key whether any of the answering groups has a value for it, even a damaged
// one. It sends one batch to each group, and fails if fewer than minGroups groups answer.
func (gs *Groups) Exist(ctx context.Context, minGroups int, keys ...string) ([]bool, error) {
	answers, err := AskN(ctx, gs, minGroups, func(ctx context.Context, group uint32) ([]bool, error) {
		parts := make([]kv.Part, len(keys))
		for i, key := range keys {
			parts[i] = kv.Part{Key: key, Size: 1}
		}
		gs.Send(ctx, group, parts)
		there := make([]bool, len(keys))
		for i := range parts {
			parts[i].Value.Release()
			there[i] = !kv.IsNotFound(parts[i].Err)
			if err := parts[i].Err; err != nil && there[i] && !kv.IsUnreadable(err) && !kv.IsPastEnd(err) {
				return nil, err
			}
		}
		return there, nil
	}, nil)
	if err == nil && len(answers) < minGroups {
		err = ErrGroupUnavailable
	}
	if err != nil {
		return nil, err
	}
	there := make([]bool, len(keys))
	for _, a := range answers {
		for i, has := range a.Value {
			there[i] = there[i] || has
		}
	}
	return there, nil
}
