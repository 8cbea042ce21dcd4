package elliptics

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// updateAttempts is the default number of attempts of Update.
const updateAttempts = 10

// Update changes a record atomically within each group. It passes the newest contents (nil if no
// group has the record) to the function change, and writes the result to each group with a
// compare-and-swap. If another writer changes the record in a group between the read and the write,
// Update retries that group with increasing pauses. A group that still has a conflict after the
// last attempt fails with ErrConflict. If attempts is 0, Update makes up to 10 attempts.
//
// The function change is called at most once per attempt, and must not keep or modify its argument.
// If change fails, Update returns that error. If change returns an existing record's contents
// unmodified, nothing is written.
//
// The update is not atomic across groups. For example, writer A may win in group 1 while writer B
// wins in group 2. A then retries in group 2, and B retries in group 1.
//
// If a group does not have the record, its compare-and-swap always succeeds, so Update detects no
// conflict there. Update reads the whole record into memory.
func (s *Session) Update(ctx context.Context, key Key, attempts int, change func(old []byte) ([]byte, error)) ([]GroupResult, error) {
	if len(s.groups) == 0 {
		return nil, s.noGroups("update", key)
	}
	if attempts <= 0 {
		attempts = updateAttempts
	}
	results := make([]GroupResult, len(s.groups))
	for i, g := range s.groups {
		results[i] = GroupResult{Group: g, Err: wire.ErrConflict}
	}
	pause := time.Millisecond
	for attempt := 1; ; attempt++ {
		done, err := s.updateOnce(ctx, key, change, results)
		if err != nil {
			return results, err
		}
		if done || attempt == attempts {
			return results, s.checkResults("update", key, results)
		}
		if err := sleep.For(ctx, jitter(pause)); err != nil {
			return results, fmt.Errorf("update %s: %w", key.Short(), err)
		}
		pause = min(2*pause, 200*time.Millisecond)
	}
}

// updateOnce makes one attempt of Update. In results, ErrConflict marks the groups that still need
// the update. updateOnce tries those groups, and stores their new outcomes in results. It returns
// true if no conflict is left.
func (s *Session) updateOnce(ctx context.Context, key Key, change func([]byte) ([]byte, error), results []GroupResult) (done bool, err error) {
	var open []uint32
	at := make(map[uint32]*GroupResult)
	for i := range results {
		if r := &results[i]; errors.Is(r.Err, wire.ErrConflict) {
			open = append(open, r.Group)
			at[r.Group] = r
		}
	}
	session := s.WithGroups(open...)
	seen, _ := session.LookupChecksum(ctx, key) // ignore the combined error, because seen holds the error of each group
	checksums := make(map[uint32][64]byte)
	for _, r := range seen {
		if r.Err == nil || errors.Is(r.Err, wire.ErrNotFound) {
			checksums[r.Group] = r.Info.Checksum // the checksum is zero if the record is missing
		} else {
			at[r.Group].Err = r.Err
		}
	}
	var old []byte
	if newest := newestFirst(seen); len(newest) > 0 {
		var from []uint32
		for _, r := range newest {
			from = append(from, r.Group)
		}
		reading := s.WithGroups(from...).WithIOFlags(s.ioFlags | wire.IOChecksum)
		rec, _, err := reading.readFirst(ctx, key, 0, 0)
		if err != nil {
			if errors.Is(err, wire.ErrNotFound) && ctx.Err() == nil {
				return false, nil // the record was removed after the lookup, so try again
			}
			return false, err
		}
		old = rec.Data
		// The record may have changed since the lookup, so replace this group's checksum with that
		// of the contents that were read. The checksum of an empty record is zero.
		checksums[rec.Group] = [64]byte{}
		if len(old) > 0 {
			checksums[rec.Group] = sha512.Sum512(old)
		}
	}
	if len(checksums) == 0 {
		return true, nil // every group has failed
	}
	data, err := change(old)
	if err != nil {
		return false, err
	}
	var groups []uint32
	for _, g := range open {
		if _, ok := checksums[g]; ok {
			groups = append(groups, g)
		}
	}
	if old != nil && bytes.Equal(old, data) {
		for _, g := range groups {
			at[g].Err = nil
		}
		return true, nil
	}
	attr := wire.IOAttr{
		ID: key, Num: uint64(len(data)), Timestamp: s.timestamp, UserFlags: s.userFlags,
		Flags: s.ioFlags | wire.IOCompareAndSwap,
	}
	if attr.Timestamp.IsZero() {
		attr.Timestamp = now()
	}
	if len(data) == 0 {
		attr.Flags |= wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite
	}
	written, _ := session.WithGroups(groups...).inAllGroups(ctx, "update", key, func(g uint32) (FileInfo, error) {
		a := attr
		a.Parent = checksums[g]
		return s.writeGroup(ctx, g, wire.Header{ID: key, Command: wire.CmdWrite}, a, [][]byte{data})
	})
	done = true
	for _, r := range written {
		*at[r.Group] = r
		done = done && !errors.Is(r.Err, wire.ErrConflict)
	}
	return done, nil
}
