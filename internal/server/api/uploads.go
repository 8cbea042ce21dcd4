package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// startUpload handles POST ("Pushing blobs"): a mount, a monolithic upload, or the start of an
// upload session. Starting a session stores nothing.
func (c *call) startUpload() error {
	algorithm := digest.Algorithm(c.query.Get("digest-algorithm"))
	if algorithm != "" && !algorithm.Available() {
		return newProblem(http.StatusBadRequest, codeDigestInvalid,
			"digest-algorithm must be sha256, sha384 or sha512: "+clip(algorithm.String()), map[string]string{"digest-algorithm": clip(algorithm.String())})
	}
	done, err := c.mount()
	if err != nil {
		return err
	}
	if done {
		return nil
	}
	if c.query.Has("digest") {
		if err := c.setDigest(c.query.Get("digest")); err != nil {
			return err
		}
		if err := c.checkBlob(c.digest); err != nil {
			return err
		}
		// The request is a monolithic upload if it has a body, or if the digest is that of the
		// empty blob. Otherwise the client will send the blob later with a PUT.
		if c.r.ContentLength != 0 || c.digest == c.digest.Algorithm().FromBytes(nil) {
			body := c.readBlob(-1)
			defer body.end()
			b, err := c.h.store.PutBlob(kv.ReadEagerly(c.change()), c.route.name, body, c.digest, c.grant.author())
			if err != nil {
				return err
			}
			return c.createdBlob(b, Event{Action: ActionPush})
		}
		if algorithm == "" {
			algorithm = c.digest.Algorithm()
		}
	}
	id, err := c.h.store.StartUpload(c.r.Context(), c.route.name)
	if err != nil {
		return err
	}
	return c.uploadState(http.StatusAccepted, id, algorithm, 0)
}

// uploadState responds with the state of an upload.
func (c *call) uploadState(status int, id string, a digest.Algorithm, size int64) error {
	location, err := c.uploadLocation(id, a)
	if err != nil {
		return err
	}
	h := c.w.Header()
	h.Set("Location", location)
	h.Set("Range", uploadRange(size))
	h.Set("Docker-Upload-UUID", id)
	if limit := c.h.opt.MaxChunk; limit > 0 {
		h.Set("OCI-Chunk-Max-Length", strconv.FormatInt(limit, 10))
	}
	return c.empty(status)
}

// uploadRange returns the Range header that reports how many bytes an upload has received, such as
// "0-99" for 100 bytes. By convention, an empty upload is reported as "0-0", like one byte.
func uploadRange(size int64) string { return fmt.Sprintf("0-%d", max(size, 1)-1) }

// upload handles requests for an existing upload.
func (c *call) upload() error {
	id := c.route.ref
	if len(id) > 128 || strings.Trim(id, "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_") != "" {
		return newProblem(http.StatusNotFound, codeUploadUnknown, "invalid upload ID", c.detail())
	}
	algorithm, err := c.checkUploadID(id)
	if err != nil {
		return err
	}
	switch c.r.Method {
	case http.MethodPatch:
		return c.appendUpload(id, algorithm)
	case http.MethodPut:
		return c.finishUpload(id, algorithm)
	case http.MethodDelete:
		if err := c.h.store.CancelUpload(c.change(), c.route.name, id); err != nil {
			return err
		}
		return c.empty(http.StatusNoContent)
	}
	u, err := c.h.store.Upload(c.r.Context(), c.route.name, id)
	if err == nil && u.Digest != "" {
		err = fmt.Errorf("%w: it was completed as blob %s", images.ErrUploadUnknown, u.Digest)
	}
	if err != nil {
		return err
	}
	return c.uploadState(http.StatusNoContent, id, algorithm, u.Size)
}

// ErrForeignUpload is passed to a Recorder if this registry has not signed an upload's URL.
var ErrForeignUpload = errors.New("the upload is from another registry")

// checkUploadID checks that an upload exists, and returns its digest algorithm. An upload exists if
// the URL has a valid signed token for it, or if data is stored under its ID. For any other upload,
// the error results in the response BLOB_UPLOAD_UNKNOWN.
func (c *call) checkUploadID(id string) (digest.Algorithm, error) {
	var algorithm digest.Algorithm
	foreign := false
	if token := c.query.Get(stateKey); token != "" {
		key, err := c.h.key(c.r.Context())
		if err != nil {
			return "", err
		}
		ends, a, ok := openState(key, c.route.name, id, token)
		algorithm = a
		if ok && c.h.opt.Now().Before(ends) {
			return algorithm, nil
		}
		// Do not reject an invalid token yet. It may have been signed with another http.secret,
		// and the upload can then continue if its data is in the store.
		foreign = !ok
	}
	u, err := c.h.store.Upload(c.r.Context(), c.route.name, id)
	if err == nil && u.Size == 0 && u.Started.IsZero() && u.Digest == "" {
		err = images.ErrUploadUnknown
		if foreign {
			err = errors.Join(ErrForeignUpload, newProblem(http.StatusNotFound, codeUploadUnknown,
				"the upload's location is from another registry, or http.secret has changed: start the upload again", c.detail()))
		}
	}
	return algorithm, err
}

// part returns the offset and length of the chunk in the request. If the request has no
// Content-Range, both results are -1, which means that any number of bytes is appended.
func (c *call) part() (offset, length int64, err error) {
	values := c.r.Header.Values("Content-Range")
	if len(values) == 0 {
		return -1, -1, nil
	}
	s, ok := parseContentRange(values[0])
	if !ok || len(values) > 1 {
		return 0, 0, newProblem(http.StatusBadRequest, codeUploadInvalid,
			"Content-Range must have the first and last byte of the part, as in 0-99: "+clip(values[0]), c.detail())
	}
	if n := c.r.ContentLength; n >= 0 && n != s.length {
		return 0, 0, newProblem(http.StatusBadRequest, codeSizeInvalid,
			fmt.Sprintf("Content-Range says %d bytes, Content-Length %d", s.length, n), c.detail())
	}
	return s.start, s.length, nil
}

// appendUpload handles PATCH ("Pushing a blob in chunks").
func (c *call) appendUpload(id string, a digest.Algorithm) error {
	offset, length, err := c.part()
	if err != nil {
		return err
	}
	body := c.readBlob(length)
	defer body.end()
	u, err := c.h.store.Append(kv.ReadEagerly(c.change()), c.route.name, id, offset, a, body)
	if err != nil {
		return c.offset(id, a, err)
	}
	return c.uploadState(http.StatusAccepted, id, a, u.Size)
}

// finishUpload handles PUT, which carries the digest of the blob and an optional last chunk.
func (c *call) finishUpload(id string, a digest.Algorithm) error {
	if !c.query.Has("digest") {
		return newProblem(http.StatusBadRequest, codeDigestInvalid, "missing digest: add digest=… to the query", c.detail())
	}
	if err := c.setDigest(c.query.Get("digest")); err != nil {
		return err
	}
	if err := c.checkBlob(c.digest); err != nil {
		_ = c.h.store.CancelUpload(c.change(), c.route.name, id) // Otherwise, the upload expires.
		return err
	}
	offset, length := int64(-1), int64(-1)
	// Ignore Content-Range if there is no body, because some clients repeat the range of the last
	// chunk without sending its data again.
	if c.r.ContentLength != 0 {
		var err error
		if offset, length, err = c.part(); err != nil {
			return err
		}
	}
	body := c.readBlob(length)
	defer body.end()
	b, err := c.h.store.Finish(kv.ReadEagerly(c.change()), c.route.name, id, offset, body, c.digest, c.grant.author())
	if err != nil {
		return c.offset(id, a, err)
	}
	return c.createdBlob(b, Event{Action: ActionPush})
}

// offset converts an *images.OffsetError to a 416 response that tells the client where to resume.
// It returns other errors unchanged.
func (c *call) offset(id string, a digest.Algorithm, err error) error {
	var wrong *images.OffsetError
	if !errors.As(err, &wrong) {
		return err
	}
	location, locationErr := c.uploadLocation(id, a)
	if locationErr != nil {
		return locationErr
	}
	p := newProblem(http.StatusRequestedRangeNotSatisfiable, codeUploadInvalid, sentence(wrong), c.detail())
	return p.with("Location", location).with("Range", uploadRange(wrong.Want)).with("Docker-Upload-UUID", id)
}

// blobBody is the body of an upload. After smallTransfer bytes, it is read in turns.
type blobBody struct {
	body *body
	ctx  context.Context
	end  func() // ends the transfer
}

// readBlob is like read, for the content of a blob. The caller must call end on the result.
func (c *call) readBlob(requiredSize int64) *blobBody {
	b := &blobBody{body: c.read(requiredSize)}
	b.ctx, b.end = bulk.Begin(c.r.Context(), bulk.Upload)
	return b
}

func (b *blobBody) Read(p []byte) (int, error) {
	if b.body.n > smallTransfer {
		bulk.Yield(b.ctx)
	}
	return b.body.Read(p)
}
