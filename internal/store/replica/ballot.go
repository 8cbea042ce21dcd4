package replica

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// voteAttempts bounds how often a change starts over because another proposal was
// faster.
const voteAttempts = 40

// change replaces the value of a vote by what f makes of it, and returns the result. The
// value is nil before the first change. Each change sees the result of the one before,
// whoever makes them, and all groups but a minority may fail. f may be called several
// times; when it returns its argument, nothing is written.
//
// A majority in which the newest version wins cannot do this: two writers may both
// believe that they were the last. So each group keeps a ballot (this is CASPaxos, with
// the groups as acceptors that compare and swap). A proposal has a number. A majority
// promises to accept none below it, and returns what it accepted before; of those, f gets
// the one with the highest number. What a majority has accepted is decided.
//
// A group that has lost its disk has no ballot, and no vote until it was filled. By then, the
// others have held each vote once more: see Revote.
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
		if !IsConflict(err) {
			return nil, err
		}
		select { // longer after each lost attempt
		case <-time.After(rand.N(time.Millisecond << min(attempt, 7))):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return nil, fmt.Errorf("%s: other proposals were faster %d times; gave up", key, voteAttempts)
}

// Decide decides a value once: every call, at any time, returns the same one. It is value
// if nothing was decided before.
func (gs *Groups) Decide(ctx context.Context, key string, value []byte) ([]byte, error) {
	return gs.change(ctx, key, func(decided []byte) []byte {
		if decided != nil {
			return decided
		}
		return value
	})
}

// Revote makes every group that votes accept what was decided, or may have been.
func (gs *Groups) Revote(ctx context.Context, key string) error {
	_, err := gs.change(ctx, key, func(value []byte) []byte { return value })
	return err
}

// Replace makes rec the next version of a record, of which base was read; nil for none. Of
// several such changes of the same version one succeeds, and the others fail with ErrStale.
// A write that needs no condition always wins over them, since its timestamp is newer.
//
// With several groups, a vote decides what the next version is. Whoever learns the result
// writes it, since the winner may have died. A vote is about one version, and over once that
// was replaced, so a lost ballot does no more harm than the lost record beside it.
func (gs *Groups) Replace(ctx context.Context, rec, base *format.Record) error {
	next, version := *rec, format.Timestamp(0)
	if base != nil {
		version = base.Timestamp
	}
	next.Timestamp = version.Next()
	if len(gs.IDs) == 1 {
		var sum [sha512.Size]byte // of nothing
		if base != nil {
			sum = base.Sum()
		}
		err := gs.Store.Write(ctx, gs.IDs[0], format.RecordKey(rec.Name), Write{
			Data: [][]byte{next.Encode()}, Timestamp: next.Timestamp, Flags: format.RecordFlags(rec.Name), IfSum: &sum,
		})
		if IsConflict(err) {
			return ErrStale
		}
		return err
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
		return ErrStale
	}
	return nil
}

// Decided returns what the next Decide would find to be decided; nil if nothing was
// proposed. It changes nothing, and does without a minority of the groups.
func (gs *Groups) Decided(ctx context.Context, key string) ([]byte, error) {
	votes, err := gs.readBallots(ctx, key)
	return votes.accepted(), err
}

// ballots holds the votes of groups, by group.
type ballots map[uint32]vote

// vote is the ballot of a group; one without a name stands for a group that has none.
type vote struct {
	format.Ballot
	lost format.Timestamp // Memory.Lost when it was read
}

// readBallots reads the ballots of a majority, and of all others that are not slow: only who
// has answered can vote.
func (gs *Groups) readBallots(ctx context.Context, key string) (ballots, error) {
	answers, err := Ask(ctx, gs, func(ctx context.Context, g uint32) (format.Ballot, error) { return gs.readBallot(ctx, g, key) }, nil)
	found := make(ballots)
	for _, a := range answers {
		if a.memory.Whole || gs.of.Load() == 0 {
			found[gs.IDs[a.Index]] = vote{a.Value, a.memory.Lost}
		}
	}
	return found, err
}

func (gs *Groups) readBallot(ctx context.Context, g uint32, key string) (b format.Ballot, err error) {
	for range tornReads {
		v, err := gs.Store.Read(ctx, g, key, 0, 0)
		if IsNotFound(err) {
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
	return b, fmt.Errorf("%s: %w", key, ErrCorrupt)
}

// swapBallots needs a majority. Groups swap only what is unchanged.
func (gs *Groups) swapBallots(ctx context.Context, key string, from, to ballots) error {
	return gs.Write(ctx, func(ctx context.Context, g uint32) error {
		next, ok := to[g]
		if !ok {
			return errNoVote
		}
		var sum [64]byte // only where there is nothing
		if old := from[g]; old.Name != "" {
			sum = old.Sum()
		}
		err := gs.Store.Write(ctx, g, key, Write{
			Data: [][]byte{next.Encode()}, Timestamp: next.Promised.Timestamp, Flags: format.FlagsBallot, IfSum: &sum,
		})
		if err != nil {
			return err
		}
		m, err := gs.memory(ctx, slices.Index(gs.IDs, g))
		if err == nil && m.Lost != next.lost {
			err = ErrBackfilling
		}
		return err
	}, nil)
}

var errNoVote = errors.New("did not return its promise")

// nextNumber returns a number above all that were promised.
func (gs *Groups) nextNumber(key string, votes ballots) (n format.BallotNumber, err error) {
	var highest format.BallotNumber
	for _, v := range votes {
		if v.Promised.Compare(highest) > 0 {
			highest = v.Promised
		}
	}
	if err := gs.Follow(highest.Timestamp, key); err != nil {
		return n, err
	}
	return format.BallotNumber{Timestamp: gs.Clock.Next(), Proposer: rand.Uint64()}, nil
}

// accepted returns the accepted value with the highest number; nil if no group has
// accepted one.
func (b ballots) accepted() (value []byte) {
	var highest format.BallotNumber
	for _, v := range b {
		if v.Accepted.Compare(highest) > 0 {
			highest, value = v.Accepted, v.Value
		}
	}
	return value
}

// decided reports whether need groups have accepted the value with the highest number, so
// that every majority knows it.
func (b ballots) decided(need int) bool {
	var highest format.BallotNumber
	n := 0
	for _, v := range b {
		if order := v.Accepted.Compare(highest); order > 0 {
			highest, n = v.Accepted, 1
		} else if order == 0 {
			n++
		}
	}
	return highest != (format.BallotNumber{}) && n >= need
}
