package trail

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Bucket is the trail in a registry's bucket. It has only compressed copies.
type Bucket struct{ Client s3.Client }

// List implements Source.
func (b Bucket) List(ctx context.Context) (listing Listing, err error) {
	err = b.Client.List(ctx, layout.AuditPrefix, func(o s3.Object) error {
		if f, ok := parsePath(strings.TrimPrefix(o.Key, layout.AuditPrefix)); ok && f.Compressed {
			listing.Files = append(listing.Files, f)
		}
		return nil
	})
	slices.SortFunc(listing.Files, newestFirst)
	return listing, err
}

// Read implements Source.
func (b Bucket) Read(ctx context.Context, f File) ([]byte, error) {
	return s3.Read(ctx, b.Client, layout.AuditPrefix+f.path(), maxSize)
}

func (b Bucket) put(ctx context.Context, f File, stored []byte) error {
	return b.Client.Put(ctx, layout.AuditPrefix+f.path(), stored)
}

func (b Bucket) remove(ctx context.Context, f File) error {
	return b.Client.Delete(ctx, layout.AuditPrefix+f.path())
}

// Destination is a Dir or a Bucket.
type Destination interface {
	Source
	put(ctx context.Context, f File, stored []byte) error
	remove(ctx context.Context, f File) error
}

// longest holds the longest copy of each file in a Destination, by name.
type longest map[string]File

func longestOf(files []File) longest {
	l := make(longest)
	for _, f := range files {
		if l.lacks(f) {
			l[f.Name] = f
		}
	}
	return l
}

func (l longest) lacks(f File) bool { return f.Length > l[f.Name].Length }

// readListed reads a copy that a listing has named, and returns it with its content. Since the
// listing, its writer may have replaced it with a longer or a compressed copy, which is then read.
func readListed(ctx context.Context, from Source, f File) (File, []byte, error) {
	stored, readErr := from.Read(ctx, f)
	if !errors.Is(readErr, fs.ErrNotExist) {
		return f, stored, readErr
	}
	listing, err := from.List(ctx)
	if err != nil {
		return f, nil, err
	}
	successor, ok := longestOf(listing.Files)[f.Name]
	if !ok || successor.Length < f.Length {
		return f, nil, readErr
	}
	stored, err = from.Read(ctx, successor)
	return successor, stored, err
}

// copied is the result of copyLonger.
type copied struct {
	files, bytes int
	unreadable   []error // one for each file that was left out
}

// copyLonger copies the files that are longer than their copies in has, and updates has. The files
// must be in the order of newestFirst, so that an intact copy accompanies a longer, damaged one.
func copyLonger(ctx context.Context, from Source, files []File, to Destination, has longest) (done copied, _ error) {
	for _, f := range files {
		if !has.lacks(f) {
			continue
		}
		f, stored, err := readListed(ctx, from, f)
		if errors.Is(err, s3.ErrUnavailable) && !errors.Is(err, s3.ErrUnreadable) {
			return done, err
		}
		var lines []byte
		if err == nil {
			f, stored, lines, err = f.compress(stored)
		}
		if err != nil {
			done.unreadable = append(done.unreadable, fmt.Errorf("%s: %w", f.path(), err))
			continue
		}
		if !has.lacks(f) { // The file has shrunk since it was listed.
			continue
		}
		if err := to.put(ctx, f, stored); err != nil {
			return done, err
		}
		if shorter, ok := has[f.Name]; ok && supersedes(ctx, lines, to, shorter) {
			_ = to.remove(ctx, shorter) // Readers ignore it, and it expires with its day.
		}
		has[f.Name] = f
		done.files++
		done.bytes += len(stored)
	}
	return done, nil
}

// Import copies another site's trail, and returns the number of copied files. It replaces only
// shorter copies, so it can be repeated, also in the other direction.
func Import(ctx context.Context, from Bucket, to Destination) (files int, _ error) {
	ctx = s3.WithBackoff(ctx)
	source, err := from.List(ctx)
	if err != nil {
		return 0, err
	}
	existing, err := to.List(ctx)
	if err != nil {
		return 0, err
	}
	done, err := copyLonger(ctx, from, source.Files, to, longestOf(existing.Files))
	if n := len(done.unreadable); err == nil && n > 0 {
		err = fmt.Errorf("%d of its files cannot be read, such as %w", n, done.unreadable[0])
	}
	return done.files, err
}
