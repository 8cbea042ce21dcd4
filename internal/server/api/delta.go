package api

import (
	"cmp"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// maxDeltas is how many deltas are computed at once.
const maxDeltas = 2

// getDelta sends a blob as its differences from another blob of the repository, the base.
func (c *call) getDelta() error {
	if err := c.checkDeltaLogin(); err != nil {
		return err
	}
	base, target, err := c.deltaBlobs()
	if err != nil {
		return err
	}
	ctx, end := bulk.Begin(c.r.Context(), bulk.Download)
	defer end()
	c.r = c.r.WithContext(ctx)

	rest, err := c.encodeDelta(base, target)
	if err != nil {
		return err
	}
	if err := c.copy(target, span{rest, target.Size - rest}); err != nil {
		return err
	}
	c.event(Event{Action: ActionPull, Digest: c.digest, Size: target.Size, MediaType: blobType, Blob: true})
	return nil
}

// mayGetDeltas keeps the anonymous clients of public repositories from using the registry's CPU
// time. A registry without logins trusts every client.
func (c *call) mayGetDeltas() bool { return c.grant.User != "" || c.h.opt.Public == nil }

func (c *call) checkDeltaLogin() error {
	if c.mayGetDeltas() {
		return nil
	}
	// Some clients send their credentials only after a challenge, such as the one for /v2/.
	if _, err := c.h.opt.Authorize(c.r, nil); err != nil {
		return c.refused(err)
	}
	return Denied("deltas need a login; log in, or download the whole blob")
}

// deltaBlobs looks up both blobs as a GET would, because a delta reveals parts of the base too.
func (c *call) deltaBlobs() (base, target *images.Blob, err error) {
	baseDigest, err := parseDigest(c.route.base)
	if err != nil {
		return nil, nil, err
	}
	if err := cmp.Or(c.checkBlob(c.digest), c.checkBlob(baseDigest)); err != nil {
		return nil, nil, err
	}
	target, err = c.lookUpBlob(c.digest)
	if err != nil {
		return nil, nil, err
	}
	base, err = c.lookUpBlob(baseDigest)
	switch {
	case err != nil:
		return nil, nil, newProblem(http.StatusNotFound, codeBlobUnknown, "the base is unknown in this repository; download the whole blob", c.detail())
	case !base.IsLocal() || !target.IsLocal():
		return nil, nil, c.declineDelta("one of the blobs is evicted or not cached")
	case !delta.Suits(base.Size, target.Size):
		return nil, nil, c.declineDelta("the blob is too small, or the sizes differ too much")
	}
	return base, target, nil
}

// declineDelta avoids the statuses 429 and 503, which would make clients wait, and count as
// failures of the registry.
func (c *call) declineDelta(reason string) error {
	return newProblem(http.StatusConflict, codeUnsupported, "no delta, because "+reason+"; download the whole blob", c.detail())
}

// encodeDelta sends the part of a delta that needs computation, and returns the offset from which
// the target follows unchanged.
func (c *call) encodeDelta(base, target *images.Blob) (rest int64, err error) {
	if !c.h.deltas.TryAcquire(1) {
		return 0, c.declineDelta("the registry is busy with other deltas")
	}
	defer c.h.deltas.Release(1)
	c.w.Header().Set("Content-Type", delta.MediaType)
	c.w.Header().Set("X-Accel-Buffering", "no") // Otherwise, nginx holds the heartbeats back.
	ctx := c.r.Context()
	return delta.Encode(ctx, flushingWriter{c.w}, base.Section(ctx), target.Section(ctx))
}

type flushingWriter struct{ w *response }

func (f flushingWriter) Write(p []byte) (int, error) {
	n, err := f.w.Write(p)
	if err != nil {
		return n, err
	}
	return n, f.w.flush()
}
