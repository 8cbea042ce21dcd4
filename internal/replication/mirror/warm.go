package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// warmPause is the pause before a Warmer repeats a pull.
const warmPause = 2 * time.Second

// Warmer fills a running cache by pulling images from it like any client, and discarding them.
type Warmer struct {
	Client *remote.Client
	// Wait is how long a pull is repeated while it gets 503, as it does before the image's scan.
	Wait time.Duration
}

// Pull pulls an image with all of its blobs.
func (w Warmer) Pull(ctx context.Context, p Pull) (Pulled, error) {
	end := time.Now().Add(w.Wait)
	for {
		done, err := w.pullOnce(ctx, p)
		failed, isResponse := errors.AsType[*remote.Error](err)
		isTemporary := isResponse && failed.Status == http.StatusServiceUnavailable
		if !isTemporary || !time.Now().Before(end) {
			return done, err
		}
		if err := sleep.For(ctx, min(warmPause, time.Until(end))); err != nil {
			return done, err
		}
	}
}

func (w Warmer) pullOnce(ctx context.Context, p Pull) (done Pulled, _ error) {
	top, err := w.Client.ManifestByName(ctx, p.Repository, cmp.Or(string(p.Digest), p.Tag, "latest"))
	if err != nil {
		return done, err
	}
	list, err := withChildren(top, p.Platforms, maxNesting, func(d digest.Digest) (*images.Manifest, error) {
		return w.Client.ManifestByName(ctx, p.Repository, string(d))
	})
	if err != nil {
		return done, err
	}
	done.Size, err = pullBlobs(ctx, list, p.Progress, func(ctx context.Context, blob images.Reference, progress func(int64)) error {
		if err := w.discardBlob(ctx, p.Repository, blob); err != nil {
			return fmt.Errorf("cannot download %s: %w", blob.Digest, err)
		}
		progress(blob.Size)
		return nil
	})
	if err != nil {
		return done, err
	}
	done.Digest = top.Digest
	for _, one := range list {
		done.Manifests = append(done.Manifests, one.Digest)
	}
	return done, nil
}

func (w Warmer) discardBlob(ctx context.Context, repository string, blob images.Reference) error {
	content, err := w.Client.Blob(ctx, repository, blob, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, content)
	return errors.Join(err, content.Close())
}
