package store

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// ReadOwners reads the owner log of a content from a majority of the groups. That log names the
// records between which the content has moved (see format.Owners).
func (s *Records) ReadOwners(ctx context.Context, id format.ContentID) (o format.Owners, err error) {
	answers, err := quorum.Ask(ctx, s.groups, func(ctx context.Context, g uint32) (format.Owners, error) {
		b, err := s.groups.ReadGroupLog(ctx, g, format.OwnerKey(id))
		if err != nil {
			return format.Owners{}, err
		}
		o, err := format.DecodeOwners(b)
		if err == nil && len(o.Paths) > 0 && o.ID != id {
			err = fmt.Errorf("%w: the record lists the owners of different content, %s", format.ErrDamaged, o.ID)
		}
		return o, err
	}, nil)
	o.ID = id
	// Take the union of the owners in all replicas. A superfluous owner is harmless, because it
	// costs only one more read.
	for _, a := range answers {
		o.Add(a.Value)
	}
	return o, err
}

// Own announces that content is about to move from one record to another. It appends the names of
// both records to the content's owner log (see format.Owners).
func (s *Records) Own(ctx context.Context, id format.ContentID, ts format.Timestamp, from, to string) error {
	return s.own(ctx, format.Owners{ID: id, Timestamp: ts, Paths: []string{from, to}})
}

// Adopt is like Own, but for content that moves from a file of the storage driver to a record of
// package images. It sets format.Owners.Adopted, which keeps older versions of this program from
// removing the content. Their garbage collection looks only for references from files.
func (s *Records) Adopt(ctx context.Context, id format.ContentID, ts format.Timestamp, from, to string) error {
	return s.own(ctx, format.Owners{ID: id, Timestamp: ts, Paths: []string{from, to}, Adopted: true})
}

func (s *Records) own(ctx context.Context, o format.Owners) error {
	if err := s.groups.AppendLog(ctx, format.OwnerKey(o.ID), format.FlagsOwner, o.Timestamp, o.Encode()); err != nil {
		return pathError("update the owner log of", o.Paths[0], err)
	}
	return nil
}
