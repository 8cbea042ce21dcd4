package check

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

const remedyScrub = "scrub without --dry-run restores it"

// Sync reads every replica of a record completely, and restores missing, outdated or damaged
// replicas from a valid replica. A chunk that is lost in every group cannot be restored. In that
// case, Sync reports each file whose content includes the chunk, and quarantines those files, so
// that they read as missing.
//
// A server may answer that it cannot access its replica (see kv.IsRejected). Sync treats that
// replica as damaged only if another replica can replace it. Otherwise Sync returns the server's
// error, because the replica may become readable again.
//
// A ballot is the Paxos acceptor state of one group, and must not be copied to another group. Sync
// only reports it if no group can read it.
func (c *Checker) Sync(ctx context.Context, s *Copies) ([]Finding, error) {
	if s.Kind() == format.RecordBallot {
		if _, err := c.name(ctx, s); errors.Is(err, format.ErrDamaged) {
			return []Finding{c.Unreadable(ctx, s)}, nil
		}
		return nil, nil
	}
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign):
		return nil, nil
	case errors.Is(err, format.ErrDamaged) && s.Kind() == format.RecordChunk:
		return c.salvageChunk(ctx, s)
	case errors.Is(err, format.ErrDamaged) && s.Kind() == format.RecordDir:
		// Not even consent discards it here, because its directory would then look complete.
		return []Finding{{Problem: DamagedDirectory, Key: s.ID.String(), Groups: c.holders(s), Remedy: RemedyFsck}}, nil
	case errors.Is(err, format.ErrDamaged):
		return []Finding{c.Unreadable(ctx, s)}, nil
	case err != nil:
		return nil, err
	}
	switch s.Kind() {
	case format.RecordChunk:
		return c.syncChunk(ctx, s, n)
	case format.RecordFile, format.RecordUnlisted:
		return c.syncNamed(ctx, s, n.Path)
	case format.RecordList:
		return SyncLog(ctx, c, Log[*store.List]{Key: n.Path, Name: n.Path, What: "list", Flags: format.FlagsList, Empty: store.NewList})
	case format.RecordDir:
		if c.opt.Overlay == nil {
			return nil, nil
		}
		return c.opt.Overlay.SyncLog(ctx, n.Path)
	case format.RecordTrash:
		return c.syncTrash(ctx, n.Key)
	case format.RecordOwner:
		return c.syncOwners(ctx, n.Content)
	}
	return c.syncSmallRecord(ctx, n.Key, s)
}

// salvageChunk rewrites an unreadable chunk if its own checksums are valid. The damage is then only
// in the server's header or checksums, which pulls do not read, so its images are still intact.
func (c *Checker) salvageChunk(ctx context.Context, s *Copies) ([]Finding, error) {
	holders := c.holders(s)
	for _, holder := range holders {
		v, err := c.groups.Store.ReadID(kv.Salvaging(ctx), holder, s.ID, 0, 0)
		if err != nil && !kv.IsLost(err) {
			return nil, fmt.Errorf("group %d: %w", holder, err)
		}
		chunk := bytes.Clone(v.Data)
		v.Release()
		n, err := format.ParseChunkName(chunk)
		key := format.ChunkKey(n.Extent, n.Number)
		if err != nil || c.groups.Store.ID(key) != s.ID || format.CheckChunk(n.Extent, n.Number, n.Size, chunk) != nil {
			continue
		}
		return c.Restore("damaged chunk", "", key, holders, func(g uint32) error {
			return c.writeReplica(ctx, g, key, kv.Write{Data: [][]byte{chunk}, Timestamp: s.newest(), Flags: format.FlagsChunk})
		}), nil
	}
	return []Finding{c.Unreadable(ctx, s)}, nil
}

// IsUnreadable reports whether the replicas of a record are all so damaged that even its key is
// unknown. It fails if a group that may know the key does not answer.
func (c *Checker) IsUnreadable(ctx context.Context, s *Copies) (bool, error) {
	_, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign):
		return false, nil
	case errors.Is(err, format.ErrDamaged):
		return true, nil
	}
	return false, err
}

// Unreadable returns the finding for an unreadable record. It discards the record if
// Options.Consent permits that.
func (c *Checker) Unreadable(ctx context.Context, s *Copies) Finding {
	f := Finding{Problem: unreadableProblem(s.Kind()), Key: s.ID.String(), Groups: c.holders(s), Written: s.Written(),
		Detail: "no group has a replica that identifies the record",
		Remedy: "reconnect the disk that had it, or run repair, push the images that it names again, and discard the rest with repair --accept-loss"}
	if !c.AcceptsLoss() {
		return f
	}
	f = c.Repair(f, func() error { return c.discard(ctx, s) })
	if f.Repaired {
		f.Detail += "; the unreadable data is discarded"
	}
	return f
}

// maxDiscards limits the attempts to discard a record that is being written to.
const maxDiscards = 5

// discard removes an unreadable record, unless a concurrent write makes it readable. A push
// replaces a record, but an append leaves a list damaged, so discard examines the record again
// after each conflict.
func (c *Checker) discard(ctx context.Context, s *Copies) error {
	if c.opt.BeforeDiscard != nil && s.Kind() == format.RecordUnlisted {
		if err := c.opt.BeforeDiscard(ctx); err != nil {
			return err
		}
	}
	for range maxDiscards {
		if err := c.forget(ctx, s); !kv.IsConflict(err) {
			return err
		}
		listed, err := c.list(ctx, kv.Range{First: s.ID, Last: s.ID}, kv.SkipMissingNodes, nil)
		if err != nil {
			return err
		}
		if len(listed) == 0 {
			return nil
		}
		s = listed[0]
		isUnreadable, err := c.IsUnreadable(ctx, s)
		if err != nil {
			return err
		}
		if !isUnreadable {
			return nil
		}
	}
	return errors.New("the record keeps changing; run the command again when the registry is less busy")
}

// forget removes the replicas of a record. It fails with kv.ErrConflict if one is newer than s.
func (c *Checker) forget(ctx context.Context, s *Copies) error {
	for _, g := range c.holders(s) {
		if err := c.groups.Store.ForgetID(ctx, g, s.ID, s.newest()); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}

// holders returns the groups that have a replica of a record.
func (c *Checker) holders(s *Copies) (groups []uint32) {
	for i, g := range c.groups.IDs {
		if s.copies[i].Flags != 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// Restore returns a finding that says that the given groups lack a valid replica. If repairs are
// enabled, Restore also calls write for each of these groups.
func (c *Checker) Restore(problem Problem, path, key string, groups []uint32, write func(g uint32) error) []Finding {
	if len(groups) == 0 {
		return nil
	}
	f := Finding{Problem: problem, Path: path, Key: key, Groups: groups, Remedy: remedyScrub}
	var failed []uint32
	f = c.Repair(f, func() error {
		var errs []error
		for _, g := range groups {
			if err := write(g); err != nil && !kv.IsConflict(err) { // a conflict means that the group has a newer version
				errs = append(errs, fmt.Errorf("group %d: %w", g, err))
				failed = append(failed, g)
			}
		}
		return errors.Join(errs...)
	})
	if f.Remedy == kv.RemedyRejected {
		// The remedy tells the operator to check the server of each group in f.Groups, so list only
		// the groups in which the write has failed.
		f.Groups = failed
	}
	return []Finding{f}
}

func (c *Checker) syncChunk(ctx context.Context, s *Copies, n store.Name) ([]Finding, error) {
	var good kv.Value
	defer func() { good.Release() }()
	have := false
	var missing, damaged []uint32
	var rejected error
	for i, g := range c.groups.IDs {
		info, ok := s.mayHave(i, g)
		if !ok {
			missing = append(missing, g)
			continue
		}
		if err := c.Throttle(ctx, int(info.Size)); err != nil {
			return nil, err
		}
		v, err := c.groups.ReadChunk(ctx, g, n.Extent, n.Number, n.Size)
		switch {
		case err == nil && !have:
			good, have = v, true
		case err == nil:
			v.Release()
		case kv.IsNotFound(err):
			missing = append(missing, g) // the replica was removed since the scan, perhaps from every group
		case kv.IsDamage(err) || kv.IsPastEnd(err):
			damaged = append(damaged, g)
		case kv.IsRejected(err):
			damaged = append(damaged, g)
			rejected = fmt.Errorf("group %d: %s: %w", g, n.Key, err)
		default:
			return nil, fmt.Errorf("group %d: %s: %w", g, n.Key, err)
		}
	}
	if len(missing)+len(damaged) == 0 {
		return nil, nil
	}
	// Do not copy content that is about to be removed, because the new copy could remain after the
	// removal.
	needed, err := c.isNeeded(ctx, n)
	if err != nil {
		return nil, err
	}
	if !needed || c.inTrash(n.Extent) {
		return nil, nil
	}
	if !have {
		if rejected != nil {
			return nil, rejected // The server that refused the read may still have an intact replica.
		}
		if len(damaged) == 0 {
			return nil, nil // The chunk was removed after the scan listed it.
		}
		return c.lostChunk(ctx, n)
	}
	write := func(g uint32) error {
		return c.writeReplica(ctx, g, n.Key, kv.Write{Data: [][]byte{good.Data}, Timestamp: s.newest(), Flags: format.FlagsChunk})
	}
	return append(c.Restore("missing chunk", "", n.Key, missing, write), c.Restore("damaged chunk", "", n.Key, damaged, write)...), nil
}

// lostChunk handles a chunk that has no valid replica in any group. It reports and quarantines the
// files whose content includes the chunk.
func (c *Checker) lostChunk(ctx context.Context, n store.Name) (findings []Finding, err error) {
	o, err := c.store.ReadOwners(ctx, n.Content)
	if err != nil {
		return nil, err
	}
	for _, p := range append(o.Paths, n.Path) {
		rec, err := c.groups.ReadRecord(ctx, p)
		if err != nil {
			return findings, err
		}
		if !rec.Exists() || rec.Content.ID != n.Content || len(findings) > 0 && findings[len(findings)-1].Path == p {
			continue
		}
		f, err := c.lostContent(ctx, rec, n.Key)
		if err != nil {
			return findings, err
		}
		findings = append(findings, f)
	}
	return findings, nil
}

func (c *Checker) lostContent(ctx context.Context, rec *format.Record, key string) (Finding, error) {
	f := Finding{Problem: LostContent, Path: rec.Name, Key: key, Detail: "no group has it", Remedy: "push the file again, or delete the images that refer to it"}
	if rec.State != format.StateLive {
		return f, nil
	}
	if !c.opt.Repair || c.opt.Incomplete || c.isSubset() {
		// Pushing the image again helps only after a repair has marked the file as missing, because
		// clients do not upload a blob that the registry claims to have.
		f.Remedy = RemedyRepair + " to mark it as missing, then " + f.Remedy
		return f, nil
	}
	f.Detail += "; the file reads as missing now"
	_, err := c.groups.SetState(ctx, rec, format.StateQuarantined)
	return f, err
}

func (c *Checker) syncNamed(ctx context.Context, s *Copies, p string) (findings []Finding, err error) {
	groups := c.groups.IDs
	newest := quorum.Copy{}
	copies := make([]quorum.Copy, len(groups))
	damaged := make([]bool, len(groups))
	var rejected error
	var newestRejected format.Timestamp
	for i, g := range groups {
		cp, err := c.groups.ReadCopy(ctx, g, p)
		if kv.IsRejected(err) {
			rejected = fmt.Errorf("group %d: %s: %w", g, p, err)
			newestRejected = max(newestRejected, s.copies[i].Timestamp)
		}
		if kv.IsUnreadable(err) {
			damaged[i] = true
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("group %d: %s: %w", g, p, err)
		}
		if err := c.Throttle(ctx, format.InlineLimit/8); err != nil {
			return nil, err
		}
		if cp.Record != nil {
			cp.Raw = cp.Record.Encode()
		}
		copies[i] = cp
		if cp.Newer(newest) {
			newest = cp
		}
	}
	if newest.Record == nil || newest.Record.Timestamp < newestRejected {
		return nil, rejected
	}
	c.noteEvicted(newest.Record)
	var missing, outdatedIn, bad []uint32
	for i, g := range groups {
		switch {
		case damaged[i]:
			bad = append(bad, g)
		case copies[i].Record == nil:
			missing = append(missing, g)
		case newest.Newer(copies[i]):
			outdatedIn = append(outdatedIn, g)
		}
	}
	mostAreDamaged := 2*len(bad) > len(groups)
	if mostAreDamaged && !c.AcceptsLoss() {
		// The valid replicas may all have missed the last acknowledged write. Copy the newest one
		// only if the Overlay confirms that it is current.
		if rejected != nil {
			return nil, rejected
		}
		overlay := c.overlay(p)
		if overlay == nil {
			return []Finding{{Problem: "damaged record", Path: p, Groups: bad, Detail: "too few groups have a good copy",
				Remedy: "it reads as missing; push its image again, or keep the good copy with repair --accept-loss"}}, nil
		}
		if outdated, err := overlay.Outdated(ctx, newest.Record); err != nil {
			return nil, err
		} else if outdated {
			return []Finding{{Problem: "damaged record", Path: p, Groups: bad, Detail: "the remaining replica is older than the listing",
				Remedy: "it reads as missing; push it again, or delete it"}}, nil
		}
	}
	if o := c.overlay(p); !newest.Record.Exists() && len(missing) > 0 && o != nil && o.Unique(p) {
		// The record is a tombstone whose name is never reused. Emptying the trash removes such a
		// tombstone group by group, and may be doing so now. Do not undo that removal.
		missing = nil
	}
	write := func(g uint32) error {
		w := kv.Write{Data: [][]byte{newest.Raw}, Timestamp: newest.Record.Timestamp, Flags: format.RecordFlags(p), IfNotNewer: true}
		err := c.writeReplica(ctx, g, format.RecordKey(p), w)
		if kv.IsConflict(err) {
			// The group has refused the write because its replica has a newer timestamp. If that
			// replica is damaged, overwrite it anyway. No valid replica has the newer version, so
			// that version is treated as a write that was never acknowledged.
			if _, again := c.groups.ReadCopy(ctx, g, p); kv.IsDamage(again) {
				w.IfNotNewer = false
				err = c.writeReplica(ctx, g, format.RecordKey(p), w)
			}
		}
		return err
	}
	findings = slices.Concat(
		c.Restore("missing record", p, "", missing, write),
		c.Restore("outdated record", p, "", outdatedIn, write),
		c.Restore("damaged record", p, "", bad, write),
	)
	if !newest.Record.Exists() || newest.Record.Content.Empty() {
		return findings, nil
	}
	more, err := c.syncContent(ctx, newest.Record)
	return append(findings, more...), err
}

// syncContent checks that every chunk of a file exists in at least one group. This check is needed
// because Slice cannot list a chunk that is missing from all groups. If a quarantined file has all
// its chunks, syncContent lifts the quarantine.
func (c *Checker) syncContent(ctx context.Context, rec *format.Record) ([]Finding, error) {
	for i := range rec.Content.Extents {
		x := &rec.Content.Extents[i]
		for n := range x.Chunks() {
			size := int(min(uint64(x.Chunk), x.Size-uint64(n)*uint64(x.Chunk)))
			found, err := c.hasChunk(ctx, x.ID, n, size, rec.State == format.StateQuarantined)
			if err != nil {
				return nil, err
			}
			if found {
				continue
			}
			now, err := c.groups.ReadRecord(ctx, rec.Name)
			if err != nil {
				return nil, err
			}
			if !now.Exists() || now.Timestamp != rec.Timestamp {
				return nil, nil // the file was changed in the meantime
			}
			f, err := c.lostContent(ctx, rec, format.ChunkKey(x.ID, n))
			return []Finding{f}, err
		}
	}
	// In a subset of the groups, rec may be outdated, so it must not get a newer timestamp.
	if rec.State != format.StateQuarantined || c.isSubset() {
		return nil, nil
	}
	f := Finding{Problem: "quarantined file", Path: rec.Name, Detail: "all of its content is readable again", Remedy: remedyScrub}
	return []Finding{c.Repair(f, func() error {
		_, err := c.groups.SetState(ctx, rec, format.StateLive)
		return err
	})}, nil
}

// hasChunk reports whether any group has a valid copy of a chunk. It always verifies the chunk's
// header. If verifyData is set, it also verifies the data.
func (c *Checker) hasChunk(ctx context.Context, id format.ContentID, n, size int, verifyData bool) (bool, error) {
	var rejected error
	for _, g := range c.groups.IDs {
		length := 0
		if !verifyData {
			length = format.ChunkDataAt(size)
		}
		if err := c.Throttle(ctx, max(length, format.ChunkHeader)); err != nil {
			return false, err
		}
		v, err := c.groups.Store.Read(ctx, g, format.ChunkKey(id, n), 0, uint64(length))
		if err == nil && verifyData {
			err = format.CheckChunk(id, n, size, v.Data)
		} else if err == nil {
			_, err = format.ParseChunk(id, n, size, v.Data)
		}
		v.Release()
		if err == nil {
			return true, nil
		}
		err = fmt.Errorf("group %d: %s: %w", g, format.ChunkKey(id, n), err)
		if kv.IsRejected(err) {
			rejected = err
		} else if !kv.IsLost(err) {
			return false, err
		}
	}
	return false, rejected
}

// syncTrash appends to each group's replica of a trash log the entries that the replica is missing,
// and replaces a damaged replica.
func (c *Checker) syncTrash(ctx context.Context, key string) ([]Finding, error) {
	entries := make([]map[string]bool, len(c.groups.IDs))
	all := make(map[string]format.Timestamp)
	unreadable := make([]bool, len(c.groups.IDs))
	torn := make(map[uint32]*[64]byte) // the sums of the replicas that have invalid bytes
	take := func(i int, b []byte, damaged bool) {
		entries[i], unreadable[i] = make(map[string]bool), damaged
		if _, isIntact := format.Frames(format.FlagsTrash, b); !isIntact && !damaged {
			torn[c.groups.IDs[i]] = new(sha512.Sum512(b))
		}
		format.EachTrash(b, func(e format.TrashEntry) {
			frame := string(e.Encode())
			entries[i][frame] = true
			all[frame] = e.Timestamp
		})
	}
	if err := c.readLogs(ctx, key, take); err != nil {
		return nil, err
	}
	for i, g := range c.groups.IDs {
		if unreadable[i] {
			left, err := c.groups.SalvageLog(ctx, g, key)
			if err != nil && !kv.IsRejected(err) {
				return nil, fmt.Errorf("group %d: %w", g, err)
			}
			take(i, left, true)
			// The damaged replica will be replaced completely, so treat all entries as missing from
			// it.
			entries[i] = nil
		}
	}
	limit := format.Timestamp(c.store.Options().Now().Add(-c.store.Options().TrashGrace).UnixNano())
	var lacking, damaged []uint32
	missing := make(map[uint32][]byte)
	for i, g := range c.groups.IDs {
		for frame, ts := range all {
			isLacking := !entries[i][frame] && ts >= limit // An older log is about to be emptied.
			isKept := entries[i][frame] && torn[g] != nil
			if isLacking || isKept {
				missing[g] = append(missing[g], frame...)
			}
		}
		switch {
		case unreadable[i] || torn[g] != nil:
			damaged = append(damaged, g)
		case len(missing[g]) > 0:
			lacking = append(lacking, g)
		}
	}
	write := func(g uint32) error {
		if len(missing[g]) == 0 {
			return c.groups.Store.Remove(ctx, g, key)
		}
		err := c.writeReplica(ctx, g, key, kv.Write{
			Data: [][]byte{missing[g]}, Timestamp: c.groups.Clock.Next(), Flags: format.FlagsTrash, Append: !slices.Contains(damaged, g), IfSum: torn[g],
		})
		if kv.IsConflict(err) {
			return errChanged
		}
		return err
	}
	return append(c.Restore("incomplete trash log", "", key, lacking, write), c.Restore("damaged trash log", "", key, damaged, write)...), nil
}

// syncSmallRecord replicates the newest version of a small record that is only ever replaced, never
// appended to.
func (c *Checker) syncSmallRecord(ctx context.Context, key string, s *Copies) ([]Finding, error) {
	var newest []byte
	var ts format.Timestamp
	var rejected error
	raws := make([][]byte, len(c.groups.IDs))
	for i, g := range c.groups.IDs {
		v, err := c.groups.Store.Read(ctx, g, key, 0, kv.MaxRecord)
		if kv.IsRejected(err) {
			rejected = fmt.Errorf("group %d: %s: %w", g, key, err)
			continue
		}
		if kv.IsLost(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("group %d: %s: %w", g, key, err)
		}
		if format.ValidFrame(v.Data) {
			raws[i] = bytes.Clone(v.Data)
			if at := s.copies[i].Timestamp; newest == nil || at > ts {
				newest, ts = raws[i], at
			}
		}
		v.Release()
	}
	if newest == nil {
		return nil, rejected
	}
	var lacking []uint32
	for i, g := range c.groups.IDs {
		if !bytes.Equal(raws[i], newest) {
			lacking = append(lacking, g)
		}
	}
	return c.Restore(Problem("incomplete "+s.Kind().String()), "", key, lacking, func(g uint32) error {
		return c.writeReplica(ctx, g, key, kv.Write{Data: [][]byte{newest}, Timestamp: ts, Flags: s.flags(), IfNotNewer: true})
	}), nil
}

func (s *Copies) flags() uint64 {
	for _, f := range s.copies {
		if f.Flags != 0 {
			return f.Flags
		}
	}
	return 0
}
