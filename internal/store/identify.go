package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// MaxID is the highest possible ID of a record.
var MaxID = wire.ID(slices.Repeat([]byte{0xff}, wire.IDSize))

// ErrForeign means that a record belongs to another namespace on the same servers. This store must
// not modify it.
var ErrForeign = errors.New("the record belongs to another namespace")

// Name says what a stored value is and which key it has. Identify derives the Name from the value's
// own bytes, because a scan returns only the hash of the key.
type Name struct {
	Key  string
	Path string // name of the record, directory, or list; for a chunk, name of the record that it was written for
	// The remaining fields are set only for chunks and owner logs.
	Content format.ContentID
	Extent  format.ContentID
	Number  int
	Size    int
}

// Identify reconstructs the key of a record that a scan has found, by reading as much of the record
// as necessary. It returns format.ErrDamaged if the key is unreadable. It returns ErrForeign if the
// key does not hash to the record's ID in this store's namespace.
func Identify(ctx context.Context, s kv.Store, group uint32, f kv.RecordInfo) (n Name, err error) {
	switch f.Kind() {
	case format.RecordFile, format.RecordUnlisted:
		err = ReadID(ctx, s, group, f.ID, kv.MaxRecord, func(b []byte) error {
			r, err := format.DecodeRecord("", b)
			if err == nil {
				n.Key, n.Path = format.RecordKey(r.Name), r.Name
			}
			return err
		})
	case format.RecordChunk:
		n, err = identifyChunk(ctx, s, group, f)
	case format.RecordDir:
		if f.ID == s.ID(format.DirKey("/")) {
			return Name{Key: format.DirKey("/"), Path: "/"}, nil
		}
		err = ReadID(ctx, s, group, f.ID, 0, func(b []byte) error {
			n.Path = format.LogOwner(b)
			n.Key = format.DirKey(n.Path)
			if _, intact := format.Frames(f.Flags, b); n.Path == "" && intact {
				// No entry names the directory, although the log is intact. This happens for the
				// root directory of another namespace. It also happens if a delayed append has
				// created the log of a directory that was never linked into its parent. Neither log
				// needs a repair, so ErrForeign tells the caller to leave it alone.
				return ErrForeign
			}
			return nil
		})
		if err == nil && n.Path == "" {
			err = fmt.Errorf("%w: no entry holds the path of the directory", format.ErrDamaged)
		}
	case format.RecordList:
		err = ReadID(ctx, s, group, f.ID, 0, func(b []byte) error {
			n.Path = format.ListOwner(b)
			n.Key = n.Path
			return nil
		})
		if err == nil && n.Path == "" {
			err = fmt.Errorf("%w: no entry holds the name of the list", format.ErrDamaged)
		}
	case format.RecordTrash:
		err = ReadID(ctx, s, group, f.ID, 0, func(b []byte) error {
			format.EachTrash(b, func(e format.TrashEntry) { n.Key = format.TrashKey(format.TrashHour(e.Timestamp)) })
			return nil
		})
		if err == nil && n.Key == "" {
			err = fmt.Errorf("%w: the trash log has no valid entry", format.ErrDamaged)
		}
	case format.RecordOwner:
		err = ReadID(ctx, s, group, f.ID, kv.MaxRecord, func(b []byte) error {
			o, err := format.DecodeOwners(b)
			if err == nil {
				n.Key, n.Content = format.OwnerKey(o.ID), o.ID
			}
			return err
		})
	case format.RecordCursor:
		n.Key = format.CursorKey
	case format.RecordBallot:
		err = ReadID(ctx, s, group, f.ID, kv.MaxRecord, func(b []byte) error {
			var err error
			n.Key, err = format.BallotName(b)
			return err
		})
	default:
		return n, ErrForeign
	}
	if err != nil {
		return n, err
	}
	if s.ID(n.Key) != f.ID {
		return n, ErrForeign
	}
	return n, nil
}

// ReadID reads up to size bytes of a record and passes them to f. A size of 0 reads everything.
func ReadID(ctx context.Context, s kv.Store, group uint32, id wire.ID, size uint64, f func([]byte) error) error {
	v, err := s.ReadID(ctx, group, id, 0, size)
	if err != nil {
		return err
	}
	defer v.Release()
	return f(v.Data)
}

func identifyChunk(ctx context.Context, s kv.Store, group uint32, f kv.RecordInfo) (n Name, err error) {
	pathLen := 0
	err = ReadID(ctx, s, group, f.ID, format.ChunkHeader, func(h []byte) error {
		c, err := format.ParseChunkName(h)
		n.Extent = c.Extent
		n.Content = c.Content
		n.Number = c.Number
		n.Size = c.Size
		pathLen = c.PathLen
		return err
	})
	if err != nil {
		return n, err
	}
	n.Key = format.ChunkKey(n.Extent, n.Number)
	if n.Size > format.MaxChunkSize || pathLen > maxPath || s.ID(n.Key) != f.ID {
		// The header does not match the ID, or has implausible sizes. If the header's checksum is
		// valid, the chunk belongs to another namespace; otherwise the chunk is damaged.
		return n, foreignOrDamaged(ctx, s, group, f.ID, n)
	}
	at := format.ChunkDataAt(n.Size) + n.Size
	v, err := s.ReadID(ctx, group, f.ID, uint64(at), uint64(pathLen))
	if err != nil {
		return n, err
	}
	defer v.Release()
	n.Path = string(v.Data)
	if len(n.Path) != pathLen {
		return n, fmt.Errorf("%w: truncated chunk", format.ErrDamaged)
	}
	return n, nil
}

func foreignOrDamaged(ctx context.Context, s kv.Store, group uint32, id wire.ID, n Name) error {
	if n.Size > format.MaxChunkSize {
		return fmt.Errorf("%w: invalid chunk header", format.ErrDamaged)
	}
	return ReadID(ctx, s, group, id, uint64(format.ChunkDataAt(n.Size)), func(h []byte) error {
		if _, err := format.ParseChunk(n.Extent, n.Number, n.Size, h); err != nil {
			return err
		}
		return ErrForeign
	})
}

// A chunk ends with the path of the record that it was written for. maxPath limits the length of
// that path, in bytes. A longer path indicates corruption.
const maxPath = 64 << 10

// VerifyBalanced verifies that every group is balanced. Only then can a "not found" answer be
// trusted. If a group is not known to be balanced, VerifyBalanced scans it for misplaced records of
// this store. If it finds one, it returns an error that wraps kv.ErrDegraded and names the remedy.
// It also fails if too few groups are listed (quorum.Groups.CheckListed).
func (s *Records) VerifyBalanced(ctx context.Context) error {
	if err := s.groups.CheckListed(ctx); err != nil {
		return err
	}
	p, ok := s.groups.Store.(kv.Placer)
	if !ok {
		return nil
	}
	for _, g := range s.groups.IDs {
		err := p.CheckBalanced(ctx, g)
		if errors.Is(err, kv.ErrDegraded) || p.ScanIsDue(ctx, g) {
			err = searchGroup(ctx, p, g)
		}
		if err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}

// allIDs is the entire ID range.
var allIDs = kv.Range{First: wire.ID{}, Last: MaxID}

func searchGroup(ctx context.Context, p kv.Placer, g uint32) error {
	scan, err := p.BeginScan(ctx, g)
	if err != nil {
		return err
	}
	stray, err := FindStray(ctx, p, g)
	if err != nil {
		return err
	}
	if stray != nil {
		return fmt.Errorf("%s holds a record that now belongs to another node; run \"elliptics-registry merge\": %w", stray.Remote, kv.ErrDegraded)
	}
	return p.EndScan(ctx, scan)
}

var errStrayFound = errors.New("a misplaced record was found")

// FindStray returns a misplaced record of this store, or nil if the group has none. Finding one
// marks the group as unbalanced.
func FindStray(ctx context.Context, p kv.Placer, group uint32) (found *kv.Stray, err error) {
	err = p.Strays(ctx, group, allIDs, nil, func(stray kv.Stray) error {
		isOurs, err := Ours(ctx, p, stray)
		if err != nil {
			return err
		}
		if !isOurs {
			return nil
		}
		found = &stray
		return errStrayFound
	})
	if found == nil {
		return nil, err
	}
	return found, p.MarkUnbalanced(ctx, group)
}

// CheckHealthy returns nil if every group is known to be both in sync and balanced. Unlike
// VerifyBalanced, it scans a group only if an older release has declared it balanced.
func (s *Records) CheckHealthy(ctx context.Context) error {
	if err := s.groups.CheckHealthy(ctx); err != nil {
		return err
	}
	p, ok := s.groups.Store.(kv.Placer)
	if ok && slices.ContainsFunc(s.groups.IDs, func(g uint32) bool { return p.ScanIsDue(ctx, g) }) {
		return s.VerifyBalanced(ctx)
	}
	return nil
}

// strayReader reads a misplaced record (kv.Stray) from the node that stores it, instead of from the
// node that owns its key.
type strayReader struct {
	kv.Placer
	stray kv.Stray
}

func (r strayReader) ReadID(ctx context.Context, _ uint32, _ wire.ID, offset, size uint64) (kv.Value, error) {
	return r.ReadStray(ctx, r.stray, offset, size)
}

// Ours reports whether a misplaced record (kv.Stray) belongs to this store's namespace. If the
// record is so corrupted that its namespace cannot be determined, Ours returns true.
func Ours(ctx context.Context, p kv.Placer, s kv.Stray) (bool, error) {
	if s.Kind() == format.RecordForeign {
		return false, nil
	}
	_, err := Identify(ctx, strayReader{p, s}, s.Group, s.RecordInfo)
	switch {
	case errors.Is(err, ErrForeign):
		return false, nil
	case err == nil || kv.IsDamage(err):
		return true, nil
	case kv.IsLost(err): // the record was removed or moved concurrently
		return false, nil
	}
	return false, err
}
