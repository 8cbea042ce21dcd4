package quorum

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// voteAttempts limits how often Groups.change tries a proposal that keeps losing to competing
// proposals.
const voteAttempts = 40

// change atomically replaces the value of a register with f(value), and returns the result. The
// value is nil before the first change. The function f may be called several times. If f returns
// its argument, and a majority has already accepted that value, nothing is written.
//
// The algorithm is CASPaxos, because with last-writer-wins records, two writers could both believe
// that they had won. The groups are the acceptors. Each group stores its acceptor state, called a
// ballot, which change updates by compare-and-swap. A round has two phases:
//
//   - Promise: a majority promises to accept no proposal with a lower number. Of the values that
//     these groups have accepted, the one with the highest proposal number is passed to f.
//   - Accept: the result of f is decided once a majority has accepted it.
//
// A group that has lost its disk has lost its ballots, so it does not vote until it is backfilled.
// The backfill calls Revote for each register, so that the other groups form a majority for its
// value.
func (gs *Groups) change(ctx context.Context, key string, f func(value []byte) []byte) ([]byte, error) {
	for attempt := range voteAttempts {
		votes, err := gs.readBallots(ctx, key)
		if err != nil {
			return nil, err
		}
		now := votes.accepted()
		if votes.decided(gs.Need) && bytes.Equal(f(now), now) {
			return now, nil
		}
		number, err := gs.nextNumber(key, votes)
		if err != nil {
			return nil, err
		}
		promises := make(ballots, len(votes))
		for g, v := range votes {
			promises[g] = vote{format.Ballot{Name: key, Promised: number, Accepted: v.Accepted, Value: v.Value}, v.lost}
		}
		if err = gs.swapBallots(ctx, key, votes, promises); err == nil {
			next := f(now)
			accepts := make(ballots, len(votes))
			for g, v := range votes {
				accepts[g] = vote{format.Ballot{Name: key, Promised: number, Accepted: number, Value: next}, v.lost}
			}
			if err = gs.swapBallots(ctx, key, promises, accepts); err == nil {
				return next, nil
			}
		}
		if !kv.IsConflict(err) {
			return nil, err
		}
		if err := sleep.For(ctx, rand.N(time.Millisecond<<min(attempt, 7))); err != nil { // exponential backoff with jitter
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s: all %d attempts conflicted with concurrent updates; try again", key, voteAttempts)
}

// Decide returns the value that is decided for a key, and proposes value if there is none yet. All
// calls for a key return the same value.
func (gs *Groups) Decide(ctx context.Context, key string, value []byte) ([]byte, error) {
	return gs.change(ctx, key, func(decided []byte) []byte {
		if decided != nil {
			return decided
		}
		return value
	})
}

// Revote runs another Paxos round for a key without proposing a new value. If a value was decided,
// or may have been decided, Revote makes the groups that can vote accept that value.
func (gs *Groups) Revote(ctx context.Context, key string) error {
	_, err := gs.change(ctx, key, func(value []byte) []byte { return value })
	return err
}

// Replace is a compare-and-swap on a record. It stores rec as the successor of the version "base",
// which is nil if the record did not exist. If several calls try to replace the same version, one
// succeeds and the others fail with ErrStale. A concurrent unconditional write always wins over
// Replace, because Replace gives rec a timestamp just above that of "base".
//
// With several groups, a Paxos vote chooses the successor. Every caller that learns the result
// writes the chosen version to the record, because the winner may have crashed before doing so.
// Once the record has that version, it no longer depends on the ballots. Losing a ballot therefore
// does no more harm than losing the record.
func (gs *Groups) Replace(ctx context.Context, rec, base *format.Record) error {
	next, version := *rec, format.Timestamp(0)
	if base != nil {
		version = base.Timestamp
	}
	next.Timestamp = version.Next()
	if len(gs.IDs) == 1 {
		// If base is nil, the write must only create the record. A zero sum achieves that: it
		// matches no stored value, and IfSum always permits a write to a missing key.
		var sum [sha512.Size]byte
		if base != nil {
			sum = base.Sum()
		}
		w := kv.Write{Data: [][]byte{next.Encode()}, Timestamp: next.Timestamp, Flags: format.RecordFlags(rec.Name), IfSum: &sum}
		err := gs.Store.Write(ctx, gs.IDs[0], format.RecordKey(rec.Name), w)
		if base.Unknown() && kv.IsDamage(err) {
			// The record was damaged when the caller read it, and it still is. The server cannot
			// compare the checksum of a damaged value, so write without the condition.
			w.IfSum = nil
			err = gs.Store.Write(ctx, gs.IDs[0], format.RecordKey(rec.Name), w)
		}
		if kv.IsConflict(err) {
			return kv.ErrStale
		}
		if err != nil {
			return gs.quorumError(ctx, &gs.counts.writeFailures, 0, []error{err})
		}
		return nil
	}
	me := rand.Uint64()
	value, err := gs.change(ctx, "vote:"+rec.Name, func(value []byte) []byte {
		now, err := format.DecodeSuccession(value)
		if err == nil && now.Version >= next.Timestamp {
			return value
		}
		return now.Succeed(next.Timestamp, me, next.Encode())
	})
	if err != nil {
		return err
	}
	won, err := format.DecodeSuccession(value)
	if err != nil {
		return err
	}
	if won.Version == next.Timestamp {
		winner, err := format.DecodeRecord(rec.Name, won.Record)
		if err != nil {
			return err
		}
		if err := gs.WriteRecord(ctx, winner); err != nil {
			return err
		}
	}
	if !slices.Contains(won.Winners, me) {
		return kv.ErrStale
	}
	return nil
}

// Decided returns the value that is decided for a key, without proposing one. If no value is
// decided yet, it returns nil or a value that only a minority has accepted so far. It writes
// nothing, and needs only a majority of the groups.
func (gs *Groups) Decided(ctx context.Context, key string) ([]byte, error) {
	votes, err := gs.readBallots(ctx, key)
	return votes.accepted(), err
}

// DecidedAll is like Decided for several keys, with one batch for each group. A damaged ballot
// fails its group's entire batch, so Decided may succeed where DecidedAll fails.
func (gs *Groups) DecidedAll(ctx context.Context, keys []string) ([][]byte, error) {
	answers, err := Ask(ctx, gs, func(ctx context.Context, g uint32) ([]format.Ballot, error) { return gs.readBallotBatch(ctx, g, keys) }, nil)
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(keys))
	for i := range keys {
		found := make(ballots)
		for _, a := range answers {
			if gs.trust().counts(a.syncState) {
				found[gs.IDs[a.Index]] = vote{a.Value[i], a.syncState.LostAt}
			}
		}
		values[i] = found.accepted()
	}
	return values, nil
}

func (gs *Groups) readBallotBatch(ctx context.Context, g uint32, keys []string) (_ []format.Ballot, failure error) {
	parts := make([]kv.Part, len(keys))
	for i, key := range keys {
		parts[i].Key = key
	}
	gs.Send(ctx, g, parts)
	found := make([]format.Ballot, len(keys))
	for i, p := range parts {
		if kv.IsNotFound(p.Err) {
			continue
		}
		b, err := format.DecodeBallot(p.Key, p.Value.Data)
		p.Value.Release()
		if err == nil {
			found[i] = *b
		} else {
			failure = cmp.Or[error](p.Err, kv.ErrCorrupt)
		}
	}
	return found, failure
}

// ballots maps the ID of each group to the ballot of that group.
type ballots map[uint32]vote

// vote is the ballot that was read from one group. If Ballot.Name is empty, the group has no
// ballot.
type vote struct {
	format.Ballot
	lost format.Timestamp // SyncState.LostAt when the ballot was read; it changes if the group is wiped
}

// readBallots reads the ballots from at least a majority of the groups. It waits up to
// StraggleGrace for the other groups, unless they are lagging, because a group can vote only if its
// ballot was read.
func (gs *Groups) readBallots(ctx context.Context, key string) (ballots, error) {
	answers, err := Ask(ctx, gs, func(ctx context.Context, g uint32) (format.Ballot, error) { return gs.readBallot(ctx, g, key) }, nil)
	if onlyDamage(err) {
		gs.opt.OnDamagedValue(key)
	}
	found := make(ballots)
	for _, a := range answers {
		if gs.trust().counts(a.syncState) {
			found[gs.IDs[a.Index]] = vote{a.Value, a.syncState.LostAt}
		}
	}
	return found, err
}

func (gs *Groups) readBallot(ctx context.Context, g uint32, key string) (b format.Ballot, err error) {
	for range tornReads {
		v, err := gs.Store.Read(ctx, g, key, 0, 0)
		if kv.IsNotFound(err) {
			return b, nil
		}
		if err != nil {
			return b, err
		}
		d, err := format.DecodeBallot(key, v.Data)
		v.Release()
		if err == nil {
			return *d, nil
		}
		if !errors.Is(err, format.ErrDamaged) {
			return b, err
		}
	}
	return b, fmt.Errorf("%s: %w", key, kv.ErrCorrupt)
}

// swapBallots replaces each group's current ballot with its proposed ballot, using
// compare-and-swap. It fails unless the swap succeeds in a majority of the groups.
func (gs *Groups) swapBallots(ctx context.Context, key string, current, proposed ballots) error {
	size := 0
	for _, v := range proposed {
		size = max(size, len(v.Value))
	}
	return gs.write(ctx, bookkeeping, size, func(ctx context.Context, g uint32) error {
		next, ok := proposed[g]
		if !ok {
			return errNoVote
		}
		// If the group had no ballot, the write must only create one. A zero sum achieves that: it
		// matches no stored value, and IfSum always permits a write to a missing key.
		var sum [64]byte
		if old := current[g]; old.Name != "" {
			sum = old.Sum()
		}
		err := gs.Store.Write(ctx, g, key, kv.Write{
			Data: [][]byte{next.Encode()}, Timestamp: next.Promised.Timestamp, Flags: format.FlagsBallot, IfSum: &sum,
		})
		if err != nil {
			return err
		}
		state, err := gs.syncState(ctx, slices.Index(gs.IDs, g))
		if err == nil && state.LostAt != next.lost {
			err = ErrBackfilling
		}
		return err
	}, nil)
}

var errNoVote = errors.New("the group did not take part in the promise phase")

// nextNumber returns a proposal number that is higher than every number that the groups have
// promised.
func (gs *Groups) nextNumber(key string, votes ballots) (n format.BallotNumber, err error) {
	var highest format.BallotNumber
	for _, v := range votes {
		if v.Promised.Compare(highest) > 0 {
			highest = v.Promised
		}
	}
	if err := gs.Observe(highest.Timestamp, key); err != nil {
		return n, err
	}
	return format.BallotNumber{Timestamp: gs.Clock.Next(), Proposer: rand.Uint64()}, nil
}

// accepted returns the accepted value with the highest proposal number, or nil if no group has
// accepted a value.
func (b ballots) accepted() (value []byte) {
	var highest format.BallotNumber
	for _, v := range b {
		if v.Accepted.Compare(highest) > 0 {
			highest, value = v.Accepted, v.Value
		}
	}
	return value
}

// decided reports whether a quorum of groups has accepted the value with the highest proposal
// number. In that case, every majority includes a group that knows the value.
func (b ballots) decided(quorumSize int) bool {
	var highest format.BallotNumber
	n := 0
	for _, v := range b {
		if order := v.Accepted.Compare(highest); order > 0 {
			highest, n = v.Accepted, 1
		} else if order == 0 {
			n++
		}
	}
	return highest != (format.BallotNumber{}) && n >= quorumSize
}
