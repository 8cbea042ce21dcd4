package groups

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// The topology log of a group is a last-writer-wins map, stored as an append-only journal of named
// entries. Every node of the group has a copy, regardless of which node owns the key. Readers merge
// all copies, so no single node is needed to read the log.
//
// Each namespace has its own log. A second log, which all namespaces share, records the nodes that
// are leaving or have left (departures.go).
const (
	topologyKey = "routes:"
	// departuresKey is the key of the log of leaving nodes. The key has no namespace, because all
	// namespaces share this log.
	departuresKey = "elliptics-registry:departures"
)

// These constants are the names, or the name prefixes, of entries in the topology log.
const (
	// idPrefix starts the name of an entry for an id on the ring. The entry's value is the node's
	// address. The entry is dropped when the node has left.
	idPrefix = "id:"
	// leavePrefix starts the name of an entry for an id of a leaving node. The entry's value is the
	// node's address. Although the id is no longer in the routes, it does not count as missing
	// while the node stays connected and keeps its disk.
	leavePrefix = "leave:"
	// leftPrefix starts the name of an entry for a node that has left permanently. The node's
	// address follows the prefix.
	leftPrefix = "left:"
	// entryBalanced names the entry whose timestamp says when the group was last balanced. The
	// entry's value is the fingerprint of the ring at that time.
	entryBalanced = "clean"
	// entryScanning announces a scan for misplaced records. If the scan succeeds, entryBalanced
	// gets the same timestamp.
	entryScanning = "scanning"
	// entryVerified repeats the timestamp of entryBalanced. Older releases, whose scans could miss
	// diverted writes, do not write it.
	entryVerified = "verified"
	// entryChanged names the entry that records a ring change. The entry's value is the fingerprint
	// of the new ring. A process logs this entry before it writes with that ring.
	entryChanged = "changed"
	// ringPrefix, followed by a fingerprint, names an entry for a ring with which a process has
	// written records. These entries keep the history of all such rings, whereas entryChanged holds
	// only the latest ring.
	ringPrefix = "ring:"
	// entryUnknownRing matches no ring, so the history is unknown until the next rebalancing.
	entryUnknownRing = ringPrefix + "unknown"
	// entryMoved names the entry whose timestamp says when records were last moved. KV.Sweep uses
	// it to decide when to remove the empty records that the moves have left behind.
	entryMoved = "moved"
	// entryLost records that the group has lost records. It voids all older entries. If the loss
	// can still be canceled (returned.go), the value is the newest timestamp known before it.
	entryLost = "lost"
	// inSyncPrefix starts the name of an entry that marks a node as in sync. The prefix is followed
	// by idPrefix and one of the node's ids. The entry's value is the number of groups that the
	// store had at that time (kv.SyncState.GroupCount).
	inSyncPrefix = "whole:"
	// initialSyncPrefix replaces inSyncPrefix in the first of the two phases in which a new store
	// marks its groups as in sync (see syncMark). Such an entry does not record the number of
	// groups.
	initialSyncPrefix = "first:"
	// bootstrapPrefix starts the name of an entry that says that the group was reachable at the
	// first write to the store (kv.SyncState.Bootstrap). The entry's value is the number of groups
	// that were reachable then. These entries are written in two phases, and the first phase uses
	// initialBootstrapPrefix (see syncMark).
	//
	// The entries must be discarded after a wipe, even by an older release that does not know them.
	// Such a release discards all entries that start with initialSyncPrefix, so both prefixes start
	// with it.
	bootstrapPrefix        = initialSyncPrefix + "bootstrap:"
	initialBootstrapPrefix = initialSyncPrefix + "prepare:"
	// entryGroupCount names the entry that preserves the number of groups (kv.SyncState.GroupCount)
	// across a wipe. Without this entry, a store in which every group has a wiped node would look
	// like a new store. Its groups would then count toward a quorum although they have lost
	// records.
	entryGroupCount = "groups"
)

// topologyLog holds the newest entry of each name.
type topologyLog map[string]format.ListEntry

func (n topologyLog) merge(log []byte) {
	format.EachListEntry(log, func(e format.ListEntry, _ []byte) { n.apply(e) })
}

func (n topologyLog) apply(e format.ListEntry) {
	if e.Type != format.ListAdd && e.Type != format.ListDrop {
		return
	}
	if old, ok := n[e.Name]; !ok || e.Wins(&old) {
		n[e.Name] = e
	}
}

func (n topologyLog) newest() (ts format.Timestamp) {
	for _, e := range n {
		ts = max(ts, e.Timestamp)
	}
	return ts
}

// has reports whether the named entry exists, and was not dropped.
func (n topologyLog) has(name string) bool { return n[name].Type == format.ListAdd }

// isNew reports whether no process has logged a ring yet.
func (n topologyLog) isNew() bool { return !n.has(entryBalanced) && !n.has(entryChanged) }

// isBalanced reports whether the group was declared balanced after the last ring change.
func (n topologyLog) isBalanced() bool { return n[entryBalanced].Timestamp > n[entryChanged].Timestamp }

// isVerified reports whether the last scan of the group was an announced one (see entryVerified).
func (n topologyLog) isVerified() bool {
	return n[entryVerified].Timestamp == n[entryBalanced].Timestamp
}

// hasChanged reports whether a process has written with another ring since the group was last
// balanced. After KV.MarkUnbalanced, both hasChanged and isBalanced are false.
func (n topologyLog) hasChanged() bool { return n[entryChanged].Timestamp > n[entryBalanced].Timestamp }

// hasChangedTo is like hasChanged, but requires that the latest ring has the given fingerprint.
func (n topologyLog) hasChangedTo(fingerprint string) bool {
	return n.hasChanged() && string(n[entryChanged].Value) == fingerprint
}

// ids iterates over the ids of the group, each with the entry that has logged its join.
func (n topologyLog) ids() iter.Seq2[wire.ID, format.ListEntry] {
	return func(yield func(wire.ID, format.ListEntry) bool) {
		for name, e := range n {
			id, ok := parseIDEntry(name)
			if !ok || e.Dropped() {
				continue
			}
			if !yield(id, e) {
				return
			}
		}
	}
}

// leftNodes returns the addresses of the nodes that have left permanently.
func (n topologyLog) leftNodes() (remotes []string) {
	for name, e := range n {
		if remote, ok := strings.CutPrefix(name, leftPrefix); ok && !e.Dropped() {
			remotes = append(remotes, remote)
		}
	}
	return remotes
}

func idEntry(id wire.ID) string { return idPrefix + hex.EncodeToString(id[:]) }

func leaveEntry(id wire.ID) string { return leavePrefix + hex.EncodeToString(id[:]) }

func parseIDEntry(name string) (id wire.ID, ok bool) {
	text, ok := strings.CutPrefix(name, idPrefix)
	if !ok {
		return id, false
	}
	id, err := wire.ParseID(text)
	return id, err == nil
}

// entry returns a new log entry whose timestamp is later than that of all known entries, regardless
// of clock differences. Called with p.lock held.
func (p *placement) entry(name, note string) format.ListEntry {
	return p.entryAt(p.now(), name, note)
}

// entryAt is like entry, but uses the given time instead of the current time. If a known entry is
// at least as new, entryAt raises the timestamp to just after the newest known entry.
func (p *placement) entryAt(at time.Time, name, note string) format.ListEntry {
	return datedEntry(name, note, max(format.Timestamp(at.UnixNano()), p.log.newest()+1))
}

// datedEntry returns a log entry with exactly the given timestamp.
func datedEntry(name, value string, ts format.Timestamp) format.ListEntry {
	e := format.Add(name, ts)
	e.Value = []byte(value)
	return e
}

// record appends entries to the topology log of every connected node, reads the logs again, and
// returns the new view. The append counts as successful if any node accepts it. Because the read
// follows the append, at least one of two concurrent processes sees the other's entries. Called
// with p.lock held.
func (p *placement) record(ctx context.Context, v *view, entries ...format.ListEntry) (*view, error) {
	if len(v.backends) == 0 {
		return v, nil // no node is connected, so the write that these entries precede will fail too
	}
	errs := p.append(ctx, v.backends, p.logKey, topologyKey, entries)
	if !slices.Contains(errs, nil) {
		return v, fmt.Errorf("could not update the topology log of the group: %w", errors.Join(errs...))
	}
	return p.update(ctx, freshLogs), context.Cause(ctx)
}

// replicateLog gives each node the topology log entries that it lacks, such as those from before
// the node joined. Otherwise, a process that starts while the older nodes are down would read only
// a new node's log, and would conclude that the group has no other node. Called with p.lock held.
func (p *placement) replicateLog(ctx context.Context, backends []elliptics.BackendRef) {
	if p.now().Sub(p.copyFailedAt) < refreshInterval {
		return
	}
	for _, ref := range backends {
		nodeLog, ok := p.nodeLogs[ref]
		if !ok {
			continue
		}
		var lacking []format.ListEntry
		for name, e := range p.log {
			if old, ok := nodeLog[name]; !ok || e.Wins(&old) {
				lacking = append(lacking, e)
			}
		}
		if len(lacking) > 0 && p.append(ctx, []elliptics.BackendRef{ref}, p.logKey, topologyKey, lacking)[0] != nil && ctx.Err() == nil {
			p.copyFailedAt = p.now()
		}
	}
}

// append appends entries to the journal with the given key on each of the given nodes, and returns
// one error for each node. Called with p.lock held.
func (p *placement) append(ctx context.Context, backends []elliptics.BackendRef, key elliptics.Key, name string, entries []format.ListEntry) []error {
	errs := make([]error, len(backends))
	var all sync.WaitGroup
	for i, ref := range backends {
		all.Go(func() { errs[i] = p.appendTo(ctx, ref, key, name, entries) })
	}
	all.Wait()
	for i, ref := range backends {
		if errs[i] != nil {
			continue
		}
		for _, e := range entries {
			p.log.apply(e)
			if nodeLog, ok := p.nodeLogs[ref]; ok {
				nodeLog.apply(e)
			}
		}
	}
	return errs
}

// appendTo appends entries to a journal on one node.
func (p *placement) appendTo(ctx context.Context, ref elliptics.BackendRef, key elliptics.Key, name string, entries []format.ListEntry) error {
	b := (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: name}).Append(nil)
	for i := range entries {
		b = entries[i].Append(b)
	}
	_, err := p.session.WithBackend(ref).Write(ctx, key, elliptics.Write{
		Data: [][]byte{b}, UserFlags: format.FlagsRoutes, Flags: wire.IOAppend | wire.IONoChecksum,
		Timestamp: kv.WireTime(entries[0].Timestamp), UseReserve: kv.UsesReserve(ctx), Reclaim: kv.Reclaims(ctx),
	})
	return err
}

// changeEntries returns the entries that tell other registries that this process writes with the
// ring of v. Called with p.lock held.
func (p *placement) changeEntries(v *view) []format.ListEntry {
	return []format.ListEntry{p.entry(entryChanged, v.fingerprint), p.entry(ringPrefix+v.fingerprint, "")}
}

// drop returns an entry that revokes the named entry. Called with p.lock held.
func (p *placement) drop(name string) format.ListEntry {
	e := p.entry(name, "")
	e.Type, e.Value = format.ListDrop, nil
	return e
}

// readLogs reads the logs of the nodes that are not in p.nodeLogs. If any node cannot be read, it
// returns the error of one of them.
func (p *placement) readLogs(ctx context.Context, session *elliptics.Session, backends []elliptics.BackendRef) error {
	type answer struct {
		ref         elliptics.BackendRef
		own, shared []byte
		err         error
	}
	var list []elliptics.BackendRef
	for _, ref := range backends {
		if p.nodeLogs[ref] == nil {
			list = append(list, ref)
		}
	}
	answers := make([]answer, len(list))
	var all sync.WaitGroup
	for i, ref := range list {
		all.Go(func() {
			a, at := answer{ref: ref}, session.WithBackend(ref)
			if a.own, a.err = readLog(ctx, at, p.logKey); a.err == nil {
				a.shared, a.err = readLog(ctx, at, p.sharedLogKey)
			}
			answers[i] = a
		})
	}
	all.Wait()
	var failed error
	for _, a := range answers {
		if a.err != nil {
			failed = a.err
			continue
		}
		p.nodeLogs[a.ref] = make(topologyLog)
		for _, journal := range [][]byte{a.own, a.shared} {
			p.nodeLogs[a.ref].merge(journal)
			p.log.merge(journal)
		}
	}
	p.discardBeforeLoss()
	return failed
}

// readLog reads a topology log, or the disk markers, from one node. It returns nil if the node has
// no such record.
func readLog(ctx context.Context, at *elliptics.Session, key elliptics.Key) ([]byte, error) {
	rec, err := at.Read(ctx, key, 0, 0)
	// If the record is damaged, read it again without the node's checksum. That is safe because
	// each entry has its own checksum.
	if kv.IsDamage(err) {
		rec, err = at.WithIOFlags(wire.IONoChecksum).Read(ctx, key, 0, 0)
	}
	switch {
	case errors.Is(err, wire.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return rec.Data, nil
}
