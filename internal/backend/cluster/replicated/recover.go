package replicated

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// DamageAdvice tells the operator what to do when a member is damaged and the cluster has other
// members. Either remedy starts by saving the member's data, because it may be the last copy.
const DamageAdvice = "keep this data directory; if cluster status shows that the other machines have a quorum, " +
	"run cluster rejoin --export DIRECTORY here; otherwise, save the images with export, and run cluster recover"

// Recovery describes the state of the data on the member on which "cluster recover" runs.
type Recovery struct {
	// Newest is the time of the newest change, or the zero time if there is none.
	Newest time.Time
	// LostChanges is the number of changes in the log that may be missing because of damage.
	LostChanges int
	// DamagedRecords is the number of records that cannot be read. Chunks are not checked.
	DamagedRecords int
	// Incomplete is set if the member was receiving a snapshot, or has lost the end of its log.
	Incomplete bool
}

// Offline is the replica of a member that is not running.
type Offline struct {
	records records
}

// OpenOffline opens the replica in one group of a node for offline access. From then on, the node
// serves no requests for that group.
func OpenOffline(ctx context.Context, n *node.Node, group uint32) (*Offline, error) {
	all, err := nodelink.Of(n).Replicate(group, requests{&KV{ready: make(chan struct{}), ctx: ctx}})
	if err != nil {
		return nil, err
	}
	return &Offline{records{all: all, ctx: ctx, bootstrap: true}}, nil
}

// Check returns what Recover would find, and writes nothing.
func (o *Offline) Check() (Recovery, error) {
	r, err := consensus.CheckRecover(consensus.Config{Records: withoutData{o.records}}, kv.IsDamage)
	if err != nil {
		return Recovery{}, err
	}
	return o.report(r)
}

// Recover turns the replica into a new cluster whose only member has the given ID. The caller keeps
// its own list of members in a record (see KV.Metadata), so Recover also stores the new list,
// members, under the given key.
func (o *Offline) Recover(id uint64, key string, members []byte) (Recovery, error) {
	r, err := consensus.Recover(consensus.Config{ID: id, Records: withoutData{o.records}}, kv.IsDamage)
	if err != nil {
		return Recovery{}, err
	}
	sync, err := o.records.Put(metadataKey(key), consensus.Record{Index: r.Index, Data: members})
	if err == nil {
		err = sync.Wait(o.records.ctx)
	}
	if err != nil {
		return Recovery{}, err
	}
	return o.report(r)
}

// report adds the number of damaged records to the result of a recovery.
func (o *Offline) report(r consensus.Recovery) (Recovery, error) {
	report := Recovery{LostChanges: r.LostChanges, Incomplete: r.Incomplete}
	if r.Newest != 0 {
		report.Newest = time.Unix(0, int64(r.Newest))
	}
	err := o.records.scanStates(wire.ID{}, lastID, func(_ wire.ID, s nodelink.Record, data func() ([]byte, error)) bool {
		if s.Exists {
			if _, err := data(); err != nil {
				report.DamagedRecords++
			}
		}
		return true
	})
	return report, err
}

// withoutData is a consensus.Records whose Scan omits the data of the records. Scan reads only the
// engine's index, so damaged data cannot stop it.
type withoutData struct{ records }

func (r withoutData) Scan(from consensus.Key, f func(consensus.Key, consensus.Record) bool) error {
	return r.scanStates(wire.ID(from), lastID, func(id wire.ID, s nodelink.Record, _ func() ([]byte, error)) bool {
		return f(consensus.Key(id), r.recordOf(s))
	})
}

// runOrSalvage starts the Raft member. If the log is damaged and this is the cluster's only member,
// it starts a new log from the existing records. That is the only option, because there is no peer
// to repair the log from. It is also safe, because there is no peer to diverge from.
func (s *KV) runOrSalvage() error {
	err := s.run()
	if !kv.IsDamage(err) {
		return err
	}
	if s.onlyMember == nil || !s.onlyMember() {
		return fmt.Errorf("the Raft log of this machine is damaged (%w); %s", err, DamageAdvice)
	}
	if errors.Is(err, wire.ErrIO) { // A bad sector may become readable again.
		return fmt.Errorf("the Raft log of this machine is unreadable (%w); check the disk, and if the error remains, save the images with export, and run cluster recover", err)
	}
	cfg := s.config
	cfg.Records = withoutData{records{all: s.records, ctx: s.ctx, bootstrap: true}}
	r, failed := consensus.Recover(cfg, kv.IsDamage)
	if failed != nil {
		return errors.Join(err, failed)
	}
	if r.LostChanges > 0 || r.Incomplete {
		s.log.Error("the Raft log was damaged, and recent changes may be missing; run repair", "changes", r.LostChanges, "error", err)
	} else {
		s.log.Warn("the Raft log was damaged, but all of its changes were applied; check the disk", "error", err)
	}
	return s.run()
}

// repairOrKeep repairs a damaged record that keeps the member from applying the log or from sending
// a snapshot.
//
// If no member has a good copy, repairOrKeep keeps the damaged bytes. It writes them again, so that
// the engine computes a matching checksum and Raft can continue. That does not hide the damage,
// because the registry's records and list entries contain checksums of their own. Readers still
// detect the damage, and fsck can still salvage the intact entries of a list.
//
// The metadata records in Config.Rebuildable contain no checksum, so their damaged bytes are
// replaced with the placeholder lostData instead.
func (s *KV) repairOrKeep(ctx context.Context, id wire.ID) error {
	err := s.repair(ctx, id)
	if !kv.IsDamage(err) {
		return err
	}
	state, failed := s.records.Get(ctx, id, true)
	// Do nothing more unless the record is still damaged. It may have been replaced in the
	// meantime, or the read may have failed with a temporary disk error.
	if !kv.IsDamage(failed) {
		return failed
	}
	state.Data = []byte(lostData)
	switch {
	case state.Exists && s.isRebuildable(id):
	case !state.Exists || format.RecordKindOf(state.UserFlags) == format.RecordForeign:
		return err // Rewriting the record would hide the damage, because its content may have no checksum of its own.
	default:
		if v, err := s.own.ReadUnverified(ctx, id); err == nil {
			defer v.Release()
			state.Data = v.Data
		}
	}
	damaged := records{bootstrap: true}.recordOf(state)
	member := s.Member()
	if member.Err() != nil {
		err = member.RepairRecord(consensus.Key(id), damaged, 0)
	} else {
		err = member.Do(ctx, func(m *consensus.Member) error { return m.RepairRecord(consensus.Key(id), damaged, 0) })
	}
	if err == nil {
		s.log.Error("a record is damaged, and no machine has a good copy; run repair to see what is affected", "record", id.Short())
	}
	return err
}
