package store

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Step is a set of writes that may take effect in any order, and independently of each other.
type Step struct {
	Records []*format.Record
	Appends []Entries
	Owners  []format.Owners // appends to owner logs, as by Records.Own
}

// WriteSteps performs steps in order: no write of a step takes effect before all writes of the
// preceding steps have taken effect. If WriteSteps fails, some steps may be complete, and the step
// after them may be partly written.
//
// Normally, each step is a separate batch, which must be durable before the next step is sent. A
// cluster instead commits all steps as one Raft entry, and a single server syncs them together. To
// readers, that looks the same as separate steps that follow each other quickly.
func (s *Records) WriteSteps(ctx context.Context, steps ...Step) error {
	if s.groups.Properties.OrderedBatches && haveDistinctKeys(steps) {
		return s.writeBatch(ctx, steps...)
	}
	for _, step := range steps {
		if err := s.writeBatch(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

// haveDistinctKeys reports whether steps write to each record and list at most once.
func haveDistinctKeys(steps []Step) bool {
	keys, writes := map[string]bool{}, 0
	for _, step := range steps {
		for _, rec := range step.Records {
			keys[format.RecordKey(rec.Name)] = true
		}
		for _, a := range step.Appends {
			keys[a.List] = true
		}
		for _, o := range step.Owners {
			keys[format.OwnerKey(o.ID)] = true
		}
		writes += len(step.Records) + len(step.Appends) + len(step.Owners)
	}
	return len(keys) == writes
}

// writeBatch sends the writes of steps to each group as one batch.
func (s *Records) writeBatch(ctx context.Context, steps ...Step) error {
	var writes []quorum.BatchWrite
	var lists []*Journal // lists[i] is the list that writes[i] appends to, or nil
	for _, step := range steps {
		for _, rec := range step.Records {
			writes, lists = append(writes, quorum.BatchWrite{Record: rec}), append(lists, nil)
		}
		for _, o := range step.Owners {
			w := &kv.Write{Data: [][]byte{o.Encode()}, Timestamp: o.Timestamp, Flags: format.FlagsOwner, Append: true}
			writes, lists = append(writes, quorum.BatchWrite{Key: format.OwnerKey(o.ID), Write: w}), append(lists, nil)
		}
		for _, a := range step.Appends {
			if len(a.Entries) == 0 {
				continue
			}
			j := s.lists.Get(a.List)
			if err := s.checkSupersedes(ctx, j, a.Entries); err != nil {
				return pathError("append to", a.List, err)
			}
			w, err := appendTo(j, a.Entries)
			if err != nil {
				return pathError("append to", a.List, err)
			}
			writes, lists = append(writes, quorum.BatchWrite{Key: a.List, Write: w}), append(lists, j)
		}
	}
	if len(writes) == 0 {
		return nil
	}
	errs := s.groups.WriteAll(ctx, writes...)
	for i, j := range lists {
		switch {
		case writes[i].Record != nil:
			errs[i] = s.written(writes[i].Record, errs[i])
		case errs[i] != nil:
			errs[i] = pathError("append to", writes[i].Key, errs[i])
		case j != nil && len(s.groups.IDs) == 1:
			View(j, func(l *List) { l.named = true })
		}
	}
	return errors.Join(errs...)
}
