package check

import (
	"context"
	"crypto/sha512"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// syncOwners appends to each group's replica of an owner log the entries that the replica is
// missing.
func (c *Checker) syncOwners(ctx context.Context, id format.ContentID) ([]Finding, error) {
	logs := make(map[uint32][]byte)
	know := make(map[uint32]format.Owners)
	all := format.Owners{ID: id}
	var damaged, lacking []uint32
	var rejected error
	for _, g := range c.groups.IDs {
		b, err := c.groups.ReadGroupLog(ctx, g, format.OwnerKey(id))
		var o format.Owners
		if err == nil {
			logs[g] = b
			o, err = format.DecodeOwners(b)
		}
		if kv.IsRejected(err) {
			rejected = fmt.Errorf("group %d: %w", g, err)
		}
		switch {
		case kv.IsUnreadable(err):
			damaged = append(damaged, g)
			continue
		case err != nil:
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
		know[g] = o
		all.Add(o)
	}
	if len(all.Paths) == 0 {
		return nil, rejected // no replica names any path; checkOwner reports such a log
	}
	for _, g := range c.groups.IDs {
		lacks := func(p string) bool { return !slices.Contains(know[g].Paths, p) }
		if o, ok := know[g]; ok && (o.Adopted != all.Adopted || slices.ContainsFunc(all.Paths, lacks)) {
			lacking = append(lacking, g)
		}
	}
	write := func(g uint32) error {
		w := kv.Write{Data: [][]byte{all.Encode()}, Timestamp: all.Timestamp, Flags: format.FlagsOwner, Append: true}
		if slices.Contains(damaged, g) {
			w.Append = false
			if b := logs[g]; b != nil { // make the write conditional, so that concurrent appends are not lost
				sum := sha512.Sum512(b)
				w.IfSum = &sum
			}
		}
		return c.writeReplica(ctx, g, format.OwnerKey(id), w)
	}
	return append(c.Restore("incomplete owner record", "", format.OwnerKey(id), lacking, write),
		c.Restore("damaged owner record", "", format.OwnerKey(id), damaged, write)...), nil
}
