package api

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const blobType = "application/octet-stream"

// smallTransfer is the number of bytes up to which the transfer of a blob, such as an image's
// configuration, counts as a small request. Larger transfers take turns (see package bulk).
const smallTransfer = 64 << 10

// partsKey is a query parameter that marks a range as a part of a download of the whole blob. A
// cache answers such a range only from its own download, however long that takes.
const partsKey = "parts"

// getBlob sends a blob or ranges of it (OCI distribution specification, "Pulling blobs"; RFC 9110,
// 14).
func (c *call) getBlob() error {
	if err := c.checkBlob(c.digest); err != nil {
		return err
	}
	ctx := c.r.Context()
	if c.w.head { // Clients ask before they push a blob.
		ctx = kv.ReadEagerly(ctx)
	}
	b, err := c.h.store.RequestBlob(ctx, images.BlobRequest{Repository: c.route.name, Digest: c.digest, WillRead: !c.w.head})
	if err != nil {
		return err
	}
	defer b.Release()
	c.recordCached(b.Pushed)
	c.w.setHeader("Docker-Content-Digest", c.digest.String())
	c.w.setHeader("Etag", etag(c.digest))
	c.w.setHeader("Accept-Ranges", "bytes")
	if strings.HasPrefix(c.r.UserAgent(), "ollama/") {
		// Set Location for Ollama, which expects a redirect and reads the header even from a
		// response with status 200.
		c.w.setHeader("Location", c.blobLocation(c.digest)+"?"+partsKey+"=all")
	}
	done, err := c.conditions(c.digest)
	if err != nil {
		return err
	}
	if done {
		return nil
	}
	c.w.setHeader("Content-Type", blobType)
	c.w.setHeader("Content-Disposition", "attachment") // browsers must not show it as a page
	var spans []span
	var open bool
	// HEAD ignores Range (RFC 9110, 14.2).
	if v := c.r.Header.Get("Range"); v != "" && !c.w.head && c.ifRange(c.digest) {
		if spans, open, err = parseRange(v, b.Size); err != nil {
			return newProblem(http.StatusRequestedRangeNotSatisfiable, codeSizeInvalid,
				fmt.Sprintf("range %s does not fit a blob of %d bytes", clip(v), b.Size), c.detail()).
				with("Content-Range", fmt.Sprintf("bytes */%d", b.Size))
		}
	}
	if len(spans) > 0 && b.Await != nil && c.query.Has(partsKey) {
		b.Await(ctx, spans[0].start) // A waiting range does not count as a transfer.
	}
	if !c.w.head && responseSize(spans, b.Size) > smallTransfer {
		ctx, end := bulk.Begin(c.r.Context(), bulk.Download)
		defer end()
		c.r = c.r.WithContext(ctx) // The blob's reader yields.
	}
	switch len(spans) {
	case 0:
		err = c.sendSpan(b, span{0, b.Size}, http.StatusOK, false)
	case 1:
		c.w.setHeader("Content-Range", spans[0].contentRange(b.Size))
		err = c.sendSpan(b, spans[0], http.StatusPartialContent, open)
	default:
		err = c.sendSpans(b, spans)
	}
	if err == nil {
		c.event(Event{Action: ActionPull, Digest: c.digest, Size: b.Size, MediaType: blobType, Blob: true})
	}
	c.recordBlobPull(err == nil)
	return err
}

// checkBlob applies Options.CheckBlob.
func (c *call) checkBlob(d digest.Digest) error {
	err := c.h.opt.CheckBlob(c.r.Context(), c.route.name, d)
	if err != nil && c.w.head {
		return newProblem(http.StatusNotFound, codeBlobUnknown, sentence(err), c.detail())
	}
	return err
}

// recordBlobPull tells a cache that a client uses a whole blob. A client that downloads in parallel
// begins with "bytes=0-", and closes that response early. Other ranges may come from a lazy pull,
// even if they cover the blob.
func (c *call) recordBlobPull(isSent bool) {
	cache, isCache := c.h.store.(Completer)
	if !isCache || c.w.head || !c.usesImages() {
		return
	}
	ranges := c.r.Header.Get("Range")
	isSentWhole := ranges == "" && isSent
	if isSentWhole || ranges == "bytes=0-" {
		cache.BlobPulled(c.route.name, c.digest)
	}
}

// lookUpBlob finds a blob of the request's repository without starting a cache's download.
func (c *call) lookUpBlob(d digest.Digest) (*images.Blob, error) {
	return c.h.store.RequestBlob(c.r.Context(), images.BlobRequest{Repository: c.route.name, Digest: d})
}

// responseSize returns the number of bytes in the ranges, or the blob's size if there are none.
func responseSize(spans []span, blobSize int64) (size int64) {
	if len(spans) == 0 {
		return blobSize
	}
	for _, s := range spans {
		size += s.length
	}
	return size
}

// sendSpan sends one range of a blob. open is true if the client has requested an open-ended range
// (bytes=N-). The status line is delayed until the first bytes have been read, so that unreadable
// content still results in an error response.
func (c *call) sendSpan(b *images.Blob, s span, status int, open bool) error {
	c.w.setHeader("Content-Length", strconv.FormatInt(s.length, 10))
	if c.w.head || s.length == 0 {
		c.w.WriteHeader(status)
		return nil
	}
	c.w.first = status
	// Do not use copyOpen for an evicted blob, which is read from the bucket. Such a blob's digest
	// can be verified only if the blob is read in one piece, and copyOpen reads it in several.
	if open && !b.Evicted() {
		return c.copyOpen(b, s)
	}
	return c.copy(b, s)
}

// sendSpans sends several ranges (RFC 9110, 14.6).
func (c *call) sendSpans(b *images.Blob, spans []span) error {
	boundary := rand.Text()
	headers := make([]string, len(spans))
	end := "\r\n--" + boundary + "--\r\n"
	size := int64(len(end))
	for i, s := range spans {
		headers[i] = "--" + boundary + "\r\nContent-Type: " + blobType + "\r\nContent-Range: " + s.contentRange(b.Size) + "\r\n\r\n"
		if i > 0 {
			headers[i] = "\r\n" + headers[i]
		}
		size += int64(len(headers[i])) + s.length
	}
	c.w.setHeader("Content-Type", "multipart/byteranges; boundary="+boundary)
	c.w.setHeader("Content-Length", strconv.FormatInt(size, 10))
	c.w.first = http.StatusPartialContent
	send := c.sendEach
	if b.IsRemote() && isFasterInOnePass(spans, b.Size) {
		send = c.sendInOnePass
	}
	if err := send(b, spans, headers); err != nil {
		return err
	}
	_, err := io.WriteString(c.w, end)
	return err
}

// sendEach sends each range after its header, and reads each range separately.
func (c *call) sendEach(b *images.Blob, spans []span, headers []string) error {
	for i, s := range spans {
		if _, err := io.WriteString(c.w, headers[i]); err != nil {
			return err
		}
		if err := c.copy(b, s); err != nil {
			return err
		}
	}
	return nil
}

// copy sends a span of a blob to the client.
func (c *call) copy(b *images.Blob, s span) error {
	return c.copyRange(b, images.RangeRequest{Offset: s.start, Length: s.length})
}

// copyRange writes directly from the storage's buffers, without an intermediate buffer.
func (c *call) copyRange(b *images.Blob, wanted images.RangeRequest) error {
	r := c.h.open(b, c.r.Context(), wanted)
	defer r.Close()
	n, err := r.WriteTo(c.w)
	switch {
	case c.w.err != nil:
		return c.w.err
	case err != nil:
		return err
	case n != wanted.Length:
		return fmt.Errorf("cannot send %d bytes from offset %d of %s: %w after %d bytes", wanted.Length, wanted.Offset, b.Digest, io.ErrUnexpectedEOF, n)
	}
	return nil
}

// deleteBlob removes a blob from the repository (OCI distribution specification, "Deleting Blobs").
func (c *call) deleteBlob() error {
	if c.conditional() {
		if _, err := c.lookUpBlob(c.digest); err != nil {
			return err
		}
		if _, err := c.conditions(c.digest); err != nil {
			return err
		}
	}
	if err := c.h.store.DeleteBlob(c.change(), c.route.name, c.digest); err != nil {
		return err
	}
	c.event(Event{Action: ActionDelete, Digest: c.digest, Blob: true})
	return c.empty(http.StatusAccepted)
}

// createdBlob responds to a push or mount of a blob.
func (c *call) createdBlob(b *images.Blob, e Event) error {
	c.w.setHeader("Location", c.blobLocation(c.digest))
	c.w.setHeader("Docker-Content-Digest", c.digest.String())
	e.Digest = c.digest
	e.Size = b.Size
	e.MediaType = blobType
	e.Blob = true
	c.event(e)
	return c.empty(http.StatusCreated)
}

// mountFrom returns the repository to mount a blob from, or "" if the request is not a mount or
// names no valid repository.
func (c *call) mountFrom() string {
	if c.route.kind != kindUploads || c.query.Get("mount") == "" {
		return ""
	}
	from := c.query.Get("from")
	if images.CheckRepository(from) != nil {
		return ""
	}
	return from
}

// mount performs a cross-repository blob mount (OCI distribution specification, "Mounting a blob
// from another repository"). It returns false if the client must upload the blob instead.
func (c *call) mount() (done bool, err error) {
	if c.query.Get("mount") == "" {
		return false, nil
	}
	if err := c.setDigest(c.query.Get("mount")); err != nil {
		return false, err
	}
	if c.checkBlob(c.digest) != nil {
		return false, nil // The client's upload gets the reason.
	}
	from := c.mountFrom()
	if from == "" {
		if c.query.Get("from") != "" {
			return false, nil
		}
		// A mount that names no source repository may take the blob from any repository, so it
		// requires permission to pull from all repositories.
		if _, err := c.h.opt.Authorize(c.r, []Access{PullAny}); err != nil {
			return false, nil
		}
	}
	from = c.fullName(from)
	b, err := c.h.store.Mount(c.change(), c.route.name, from, c.digest, c.grant.author())
	switch {
	case errors.Is(err, images.ErrBlobUnknown), errors.Is(err, images.ErrNameUnknown):
		return false, nil
	case err != nil:
		return false, err
	}
	defer b.Release()
	return true, c.createdBlob(b, Event{Action: ActionMount, From: from})
}
