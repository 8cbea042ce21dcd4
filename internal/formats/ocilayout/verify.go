package ocilayout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
)

// Verify checks the digest of every blob, and calls the function "damaged" for each blob that is
// unreadable or does not match. A file with several hard links is checked only once. All bytes that
// Verify reads are also written to the writer "progress".
func (r *Reader) Verify(ctx context.Context, progress io.Writer, damaged func(name string, err error)) error {
	return r.files.blobs(ctx, func(name string, d digest.Digest) error {
		f, _, err := r.files.open(name)
		if err != nil {
			damaged(name, err)
			return nil
		}
		sum := d.Algorithm().Hash()
		_, err = io.Copy(io.MultiWriter(sum, progress), f)
		_ = f.Close()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err == nil {
			err = verify(d, sum)
		}
		if err != nil {
			damaged(name, err)
		}
		return nil
	})
}

// Blobs calls f at least once for each blob and manifest in the layouts, with the size of its file.
func (r *Reader) Blobs(ctx context.Context, f func(d digest.Digest, size int64)) error {
	return r.files.blobs(ctx, func(name string, d digest.Digest) error {
		content, size, err := r.files.open(name)
		if err != nil {
			return err
		}
		f(d, size)
		return content.Close()
	})
}

func (d directory) blobs(ctx context.Context, f func(name string, d digest.Digest) error) error {
	top := string(d)
	return filepath.WalkDir(top, func(p string, e fs.DirEntry, err error) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		if e.IsDir() {
			return nil
		}
		name, err := filepath.Rel(top, p)
		if err != nil {
			return err
		}
		x, ok := blobAt(filepath.ToSlash(name))
		if !ok {
			return nil
		}
		pooled := blobIn(filepath.Join(top, poolDir), x)
		if p != pooled {
			same, err := sameFile(p, pooled)
			if err != nil {
				return err
			}
			if same {
				return nil
			}
		}
		return f(filepath.ToSlash(name), x)
	})
}

func sameFile(a, b string) (bool, error) {
	first, err := os.Stat(a)
	if err != nil {
		return false, fmt.Errorf("verify: %w", err)
	}
	second, err := os.Stat(b)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && os.SameFile(first, second), err
}

func (t *tarFile) blobs(_ context.Context, f func(name string, d digest.Digest) error) error {
	seen := make(map[tarEntry]bool)
	for name, e := range t.entries {
		d, ok := blobAt(name)
		if !ok || seen[e] {
			continue
		}
		seen[e] = true
		if err := f(name, d); err != nil {
			return err
		}
	}
	return nil
}
