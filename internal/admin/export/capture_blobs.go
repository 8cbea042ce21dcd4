package export

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// blobs calls f once for each blob that the exported manifests of the named repository refer to,
// except for the blobs that an incremental export leaves out. The calls run concurrently.
func (c *capture) blobs(ctx context.Context, name string, f func(ctx context.Context, name string, b *images.Blob) error) error {
	var manifests []digest.Digest
	if err := c.layouts.Blobs(name, func(d digest.Digest) error { manifests = append(manifests, d); return nil }); err != nil {
		return err
	}
	seen := make(map[digest.Digest]bool)
	var mu sync.Mutex
	missing := make(map[digest.Digest]bool)    // the blobs that were never pulled
	incomplete := make(map[digest.Digest]bool) // mirrored manifests with layers that were never pulled
	defer func() {
		c.Exporter.mu.Lock()
		defer c.Exporter.mu.Unlock()
		c.report.Partial += len(incomplete)
	}()
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(c.opt.Jobs)
	for _, d := range manifests {
		content, err := c.layouts.Read(name, d)
		if err != nil {
			return errors.Join(err, g.Wait())
		}
		// The media type that is passed here applies only if the manifest has no mediaType field.
		_, references, err := c.store.References(content, v1.MediaTypeImageManifest)
		if err != nil {
			return errors.Join(fmt.Errorf("%s@%s: %w", name, d, err), g.Wait())
		}
		// The pull-through cache stores only the layers that clients have pulled, so a mirrored
		// manifest may lack some. c.mirrored needs no lock here, because only the first phase of
		// the export changes it.
		partial := c.mirrored[name+"@"+string(d)]
		for _, ref := range references {
			if ref.Manifest || seen[ref.Digest] {
				continue
			}
			seen[ref.Digest] = true
			g.Go(func() error {
				omitted, err := c.omit(ref)
				if err != nil {
					return err
				}
				if omitted {
					return nil
				}
				err = c.retry(gctx, func() error {
					b, err := c.moment.Blob(gctx, ref.Digest)
					if err != nil {
						return err
					}
					return f(gctx, name, b)
				})
				if errors.Is(err, images.ErrBlobUnknown) {
					switch {
					case ref.Optional || ref.Child:
					case partial:
						mu.Lock()
						defer mu.Unlock()
						incomplete[d] = true
						missing[ref.Digest] = true
					default:
						c.problem(Problem{Repository: name, Digest: d, Reason: fmt.Sprintf("the referenced blob %s is lost", ref.Digest)})
					}
					return nil
				}
				if images.IsLost(err) || errors.Is(err, ocilayout.ErrDamaged) {
					c.problem(Problem{Repository: name, Digest: d, Reason: fmt.Sprintf("the referenced blob %s is lost: %s", ref.Digest, err)})
					return nil
				}
				return err
			})
		}
		if gctx.Err() != nil {
			break
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return c.findUnpullable(name, manifests, missing, incomplete)
}

// copyBlob writes a blob to the OCI layout of the named repository. If a file with that blob has
// already been exported, copyBlob creates a hard link to the file instead.
func (c *capture) copyBlob(ctx context.Context, name string, b *images.Blob) error {
	free, err := c.transfers.Lock(ctx, b.Digest)
	if err != nil {
		return err
	}
	defer free()
	ok, err := c.layouts.Link(name, b.Digest, b.Size)
	if err != nil {
		return err
	}
	if ok {
		return nil
	}
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-c.slots }()
	err = c.layouts.Add(name, b.Digest, func(w io.Writer) error { return c.read(ctx, b, w) })
	if err == nil {
		c.countBlob(b)
		c.afterBlob()
	}
	return err
}

// read copies the content of a blob.
func (c *capture) read(ctx context.Context, b *images.Blob, w io.Writer) error {
	r := b.Reader(ctx, 0, -1)
	_, err := r.WriteTo(&countingWriter{ctx, w, c.limit, &c.progress.Bytes})
	return errors.Join(err, r.Close())
}
