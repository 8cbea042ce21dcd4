package inspect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// The pages read pushed content, which is untrusted. These constants limit the size of that content
// and the number of its entries.
const (
	// MaxBlob is the maximum size in bytes of a configuration blob that a page reads.
	MaxBlob = 4 << 20
	// MaxConfigEntries and MaxManifestEntries limit the number of JSON values in a configuration
	// blob and in a manifest, respectively.
	MaxConfigEntries   = 20_000
	MaxManifestEntries = 100_000
)

// contentError says why the content of a blob cannot be read. A retry would not help.
type contentError string

func (e contentError) Error() string { return string(e) }

var errBlobTooLarge = contentError(fmt.Sprintf("it is larger than %d MiB", MaxBlob>>20))

// isPermanent reports whether an error is caused by the pushed content itself, so that reading the
// content again would not help.
func isPermanent(err error) bool {
	return errors.As(err, new(contentError)) || errors.Is(err, signatures.ErrTooLarge) ||
		errors.Is(err, sbom.ErrInvalid) || errors.Is(err, sbom.ErrTooLarge) || errors.Is(err, sbom.ErrUnsupported)
}

// WhyUnreadable converts an error from reading a blob into a reason for the viewer, such as "it is
// not stored in this registry". The reason is worded to follow "because".
func WhyUnreadable(err error) string {
	switch {
	case isPermanent(err):
		return err.Error()
	// A blob can be missing because a pull-through cache stores only the blobs that clients have
	// pulled.
	case errors.Is(err, images.ErrBlobUnknown):
		return "it is not stored in this registry"
	case errors.Is(err, images.ErrBlocked):
		return "it is blocked"
	case errors.Is(err, images.ErrManifestUnknown):
		return "it refers to another image, which is not stored in this repository"
	case errors.Is(err, images.ErrBucketUnavailable):
		return "it is only in the bucket, which is unavailable"
	case errors.Is(err, route.ErrBusy), errors.Is(err, signatures.ErrBusy):
		return "the registry is busy; try again in a moment"
	}
	return "the storage failed; the registry's log has the reason"
}

// LogStorageFailure logs an error from reading a blob. It skips expected errors, such as invalid
// content, a missing blob, a busy registry, or a canceled request.
func (in *Inspector) LogStorageFailure(err error, repository string, d digest.Digest) {
	explained := []error{images.ErrBlobUnknown, images.ErrBlocked, images.ErrManifestUnknown, route.ErrBusy, signatures.ErrBusy, context.Canceled}
	if err != nil && !isPermanent(err) && !slices.ContainsFunc(explained, func(e error) bool { return errors.Is(err, e) }) {
		in.opt.Logger.Warn("cannot read a blob for a page", "repository", repository, "digest", d, "error", err)
	}
}

// withBlob reads a blob of up to MaxBlob bytes, and passes its content to the callback use. The
// callback must not retain the content.
func (in *Inspector) withBlob(ctx context.Context, repository string, d digest.Digest, use func(content []byte) error) (err error) {
	defer func() { in.LogStorageFailure(err, repository, d) }()
	blob, err := in.opt.Images.Blob(ctx, repository, d)
	if err != nil {
		return err
	}
	if blob.Size > MaxBlob {
		return errBlobTooLarge
	}
	if in.blobBytes.Acquire(ctx, blob.Size) != nil {
		return route.ErrBusy
	}
	defer in.blobBytes.Release(blob.Size)
	content, r := make([]byte, blob.Size), blob.Reader(ctx, 0, -1)
	_, err = io.ReadFull(r, content)
	if err = errors.Join(err, r.Close()); err != nil {
		return err
	}
	return use(content)
}

// decodeBlob decodes a JSON configuration into v. After an error, v may be partly filled.
func (in *Inspector) decodeBlob(ctx context.Context, repository string, d digest.Digest, v any) error {
	return in.withBlob(ctx, repository, d, func(content []byte) error { return decodeJSON(content, v, MaxConfigEntries) })
}

// decodeJSON decodes content into v. It fails if the content has more than limit JSON values. Every
// error is a contentError, whose text can be shown to the viewer.
func decodeJSON(content []byte, v any, limit int) error {
	switch err := jsonlimit.Unmarshal(content, v, limit); {
	case err == nil:
		return nil
	case errors.Is(err, jsonlimit.ErrTooManyValues):
		return contentError("it has more than " + humanize.Comma(int64(limit)) + " entries")
	case errors.As(err, new(*json.SyntaxError)):
		return contentError("it is not valid JSON")
	}
	return contentError("one of its fields has an invalid value")
}
