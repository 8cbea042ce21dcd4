package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// ListHead is the number of bytes at the start of a list's log that usually contain the name of the
// list.
const ListHead = 4 << 10

// listWindow is the size of the buffer through which EachEntry streams a list, in bytes.
const listWindow = 1 << 20

// EachEntry streams every group's replica of a list, and calls f for each entry, including
// superseded entries. The order is unspecified, and f sees an entry once for each group. Memory use
// is constant. Every group must answer.
//
// EachEntry returns the number of bytes read, and whether any replica is corrupted. The readable
// entries of a corrupted replica are still passed to f. The method Renew repairs such a list.
func (s *Records) EachEntry(ctx context.Context, name string, f func(format.ListEntry)) (n int, damaged bool, err error) {
	return s.EachEntryFrom(ctx, nil, name, f)
}

// ListStart holds the beginning of a list from each group, as read by ReadStarts.
type ListStart []kv.Part

// shortList is the number of bytes that ReadStarts and ListAll read from the start of each list.
// Nearly all lists of a registry are shorter, and are therefore read completely.
const shortList = 16 << 10

// ReadStarts reads the beginnings of several lists for EachEntryFrom, with one batch for each
// group.
func (s *Records) ReadStarts(ctx context.Context, lists ...string) []ListStart {
	starts := make([]ListStart, len(lists))
	for _, g := range s.groups.IDs {
		parts := make([]kv.Part, len(lists))
		for i, name := range lists {
			parts[i] = kv.Part{Key: name, Size: shortList}
		}
		if len(parts) > 0 {
			s.groups.Send(ctx, g, parts)
		}
		for i := range parts {
			starts[i] = append(starts[i], parts[i])
		}
	}
	return starts
}

// EachEntryFrom is like EachEntry, but begins with data that ReadStarts has prefetched. A ListStart
// can be used only once. If it is nil, EachEntryFrom reads the entire list.
func (s *Records) EachEntryFrom(ctx context.Context, start ListStart, name string, f func(format.ListEntry)) (n int, damaged bool, err error) {
	for i, g := range s.groups.IDs {
		first := kv.Part{Err: errNotRead}
		if start != nil {
			first = start[i]
		}
		replicaBytes, replicaDamaged, err := s.eachEntryOf(ctx, g, name, first, f)
		n += replicaBytes
		damaged = damaged || replicaDamaged
		if err != nil {
			return n, damaged, pathError("list", name, fmt.Errorf("group %d: %w", g, err))
		}
		if replicaBytes == 0 {
			s.markUnnamed(name)
		}
	}
	if damaged {
		s.Suspect(DamagedList, name)
	}
	return n, damaged, nil
}

var errNotRead = errors.New("the list has not been read yet")

// eachEntryOf streams one group's replica of a list. If the prefetched part is the entire replica,
// eachEntryOf does no I/O.
func (s *Records) eachEntryOf(ctx context.Context, group uint32, name string, prefetched kv.Part, f func(format.ListEntry)) (n int, damaged bool, err error) {
	read := s.groups.Store.Read
	if kv.IsNotFound(prefetched.Err) || prefetched.Err == nil && prefetched.Value.Size == uint64(len(prefetched.Value.Data)) {
		read = func(context.Context, uint32, string, uint64, uint64) (kv.Value, error) {
			return prefetched.Value, prefetched.Err
		}
	} else {
		prefetched.Value.Release()
	}
	// The variable "used" is the offset reached so far, and "last" is the entry that ends at this
	// offset. Each read fetches that entry again, to detect whether the list was rewritten.
	used, last := uint64(0), []byte(nil)
	looksDamaged := false
	for {
		from := used - uint64(len(last))
		v, err := read(ctx, group, name, from, listWindow)
		if !damaged && kv.IsDamage(err) {
			read, damaged = s.groups.Store.Salvage, true
			continue
		}
		switch {
		case kv.IsNotFound(err), kv.IsPastEnd(err) && used == 0:
			return n, damaged, nil
		case kv.IsPastEnd(err):
			used, last = 0, nil
			continue
		case err != nil:
			return n, damaged, err
		}
		n += len(v.Data)
		if !bytes.HasPrefix(v.Data, last) {
			v.Release()
			used, last = 0, nil
			continue
		}
		rest := v.Data[len(last):]
		ended := from+uint64(len(v.Data)) >= v.Size
		var newest []byte
		took, hasGap := format.EachListEntry(rest, func(e format.ListEntry, frame []byte) {
			newest = frame
			f(e)
		})
		isTorn := took < len(rest) && (ended || took == 0) // An entry may span two reads.
		looksDamaged = looksDamaged || hasGap || isTorn
		switch {
		case took > 0:
			last = bytes.Clone(newest)
		case !ended: // the buffer contains no valid entry, so skip all but a possible partial entry at its end
			took, last = len(rest)-format.MaxListFrame, nil
		}
		used += uint64(took)
		v.Release()
		if !ended {
			continue
		}
		if looksDamaged && !damaged { // The read may have overlapped a write.
			_, damaged, err = s.readReplica(ctx, group, name)
		}
		return n, damaged, err
	}
}

// Renew replaces each corrupted replica of a list with the union of the readable entries of all
// replicas.
//
// Before calling Renew, the caller must append every entry that may have been lost. While a list is
// corrupted, garbage collection keeps every object that a lost entry could refer to. After Renew,
// it trusts the list again, and may remove those objects.
func (s *Records) Renew(ctx context.Context, name string) error {
	return s.renew(ctx, name, true)
}

// RenewWithoutLoss is like Renew, but fails with ErrListDamaged if it could lose an entry. An
// earlier read cannot rule that out, because a weak sector fails only some reads.
func (s *Records) RenewWithoutLoss(ctx context.Context, name string) error {
	return s.renew(ctx, name, false)
}

func (s *Records) renew(ctx context.Context, name string, mayLose bool) error {
	gs := s.groups
	for range maxAttempts {
		// Take the timestamp before reading. Any append after this point is newer, and makes the
		// conditional write below fail.
		before := s.clock.Next()
		copies, damaged, err := s.readReplicas(ctx, name)
		if err != nil {
			return err
		}
		valid := slices.DeleteFunc(slices.Clone(copies), hasInvalidBytes)
		if !mayLose && len(copies)-len(valid) >= gs.Need {
			return listDamaged(name)
		}
		changed := false
		for _, g := range damaged {
			err := gs.Store.Write(ctx, g, name, kv.Write{
				Data: [][]byte{Joined(name, NewList, copies...)}, Timestamp: before, Flags: format.FlagsList, IfNotNewer: true,
			})
			if kv.IsConflict(err) {
				// If a wrong clock has dated the replica in the future, every attempt would fail.
				changed = true
				err = s.touchReplica(ctx, g, name)
			}
			if err != nil {
				return pathError("renew", name, fmt.Errorf("group %d: %w", g, err))
			}
		}
		if !changed {
			return nil
		}
	}
	return pathError("renew", name, quorum.ErrConcurrent)
}

// touchReplica gives a replica of a list the current timestamp, by appending the list's name.
func (s *Records) touchReplica(ctx context.Context, group uint32, name string) error {
	entry := format.ListEntry{Type: format.ListName, Timestamp: s.clock.Next(), Name: name}
	return s.groups.Store.Write(ctx, group, name, kv.Write{
		Data: [][]byte{entry.Append(nil)}, Timestamp: entry.Timestamp, Flags: format.FlagsList, Append: true,
	})
}

// readReplicas returns each group's replica of a list, and the groups whose replica is corrupted.
func (s *Records) readReplicas(ctx context.Context, name string) (copies [][]byte, damaged []uint32, err error) {
	for _, g := range s.groups.IDs {
		b, isDamaged, err := s.readReplica(ctx, g, name)
		if err != nil {
			return nil, nil, pathError("list", name, fmt.Errorf("group %d: %w", g, err))
		}
		if isDamaged {
			damaged = append(damaged, g)
		}
		copies = append(copies, b)
	}
	return copies, damaged, nil
}

// readReplica returns one group's replica of a list. It is corrupted if the storage says so, if it
// has bytes that belong to no valid entry, or if it lacks the entry with the list's name.
func (s *Records) readReplica(ctx context.Context, group uint32, name string) (log []byte, isDamaged bool, err error) {
	log, err = s.groups.ReadGroupLog(ctx, group, name)
	if kv.IsDamage(err) {
		log, err = s.groups.SalvageLog(ctx, group, name)
		return log, true, err
	}
	lostName := len(log) > 0 && format.ListOwner(log) == ""
	return log, hasInvalidBytes(log) || lostName, err
}

func hasInvalidBytes(log []byte) bool {
	used, hasGap := format.EachListEntry(log, func(format.ListEntry, []byte) {})
	return hasGap || used < len(log)
}
