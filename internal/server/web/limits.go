package web

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// The pages read pushed content, which is untrusted. These constants limit the size of that content
// and the number of its entries.
const (
	// maxBlob is the maximum size in bytes of a configuration blob that a page reads.
	maxBlob = 4 << 20
	// maxConfigEntries and maxManifestEntries limit the number of JSON values in a configuration
	// blob and in a manifest, respectively.
	maxConfigEntries   = 20_000
	maxManifestEntries = 100_000
)

// maxRows limits the number of rows in each list on a page.
const maxRows = 1000

// readers holds the semaphores that limit concurrent requests. To rule out deadlocks, a goroutine
// must acquire them in the order of the fields.
type readers struct {
	imagePages, sbomPages, searches *semaphore.Weighted
	untaggedLists, cleanups         *semaphore.Weighted // limit the requests that hold all manifests of a repository
	reportBytes                     *semaphore.Weighted // limits the bytes of reports of running images in memory
}

func newReaders() readers {
	return readers{
		imagePages: semaphore.NewWeighted(16), sbomPages: semaphore.NewWeighted(4), searches: semaphore.NewWeighted(8),
		untaggedLists: semaphore.NewWeighted(2), cleanups: semaphore.NewWeighted(2), reportBytes: semaphore.NewWeighted(2 * maxReportBytes),
	}
}

// inspectorOptions configure an Inspector. All fields are required.
type inspectorOptions struct {
	Images signatures.Images
	Scans  *scans.Store
	Trust  func() *signature.TrustStore // returns the current keys and CAs, or nil
	Now    func() time.Time
	Logger *slog.Logger
}

// inspector reads pushed content within limits on memory. It is safe for concurrent use.
type inspector struct {
	verifier *signatures.Verifier

	opt       inspectorOptions
	artifacts memo.Cache[artifactKey, artifact]
	abouts    memo.Cache[string, about] // by REPOSITORY@DIGEST

	// To rule out deadlocks, a goroutine must acquire these semaphores in the order of the fields.
	summaries *semaphore.Weighted // limits how many manifests are summarized at once
	documents *semaphore.Weighted // limits how many SBOMs and provenance files are parsed at once
	blobBytes *semaphore.Weighted // limits the bytes of configuration blobs in memory
	manifests *semaphore.Weighted // limits how many manifests are decoded at once
}

// newInspector returns an Inspector with empty caches.
func newInspector(opt inspectorOptions) *inspector {
	in := &inspector{
		verifier: signatures.NewVerifier(opt.Images, opt.Now), opt: opt,
		summaries: semaphore.NewWeighted(16), documents: semaphore.NewWeighted(2),
		blobBytes: semaphore.NewWeighted(4 * maxBlob), manifests: semaphore.NewWeighted(2),
	}
	in.artifacts.Capacity = maxArtifacts
	in.abouts.Capacity = maxAbouts
	return in
}

// errBusy is the response if a request times out while it waits for a semaphore.
var errBusy = newProblem(http.StatusServiceUnavailable, "The registry is busy reading other images. Try again in a moment.")

// withReader calls read while holding the given weight of the semaphore s, which limits concurrent
// reads. It returns errBusy if ctx ends before the semaphore is acquired.
func withReader[T any](ctx context.Context, s *semaphore.Weighted, weight int64, read func() (T, error)) (result T, err error) {
	if s.Acquire(ctx, weight) != nil {
		return result, errBusy
	}
	defer s.Release(weight)
	return read()
}

// limited wraps a page's handler so that the number of concurrent requests for the page is limited.
func limited(s *semaphore.Weighted, serve func(*request) (*page, error)) func(*request) (*page, error) {
	return func(r *request) (*page, error) {
		return withReader(r.Context(), s, 1, func() (*page, error) { return serve(r) })
	}
}

// extendTimeout replaces pageTimeout for the rest of the request, including its response.
func (r *request) extendTimeout(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(r.untimed, timeout)
	context.AfterFunc(r.untimed, cancel)
	r.Request = r.WithContext(ctx)
}

// Notices are sentences that tell what a page could not read or has left out.
type Notices []string

func (n *Notices) add(format string, args ...any) { n.merge(Notices{fmt.Sprintf(format, args...)}) }

func (n *Notices) merge(other Notices) {
	for _, text := range other {
		if !slices.Contains(*n, text) {
			*n = append(*n, text)
		}
	}
}

// firstRows returns the first items of a list, up to the given limit. It adds a notice if it drops
// any items.
func firstRows[T any](items []T, limit int, noun string, notices *Notices) []T {
	if len(items) <= limit {
		return items
	}
	notices.add("Only %s of the %s %s are shown.", humanize.Comma(int64(limit)), humanize.Comma(int64(len(items))), noun)
	return items[:limit]
}

// searchWords splits a query into words. It limits the number of words, because each word is
// compared with every row.
func searchWords(query string) ([]string, error) {
	const maxWords = 20
	words := strings.Fields(strings.ToLower(query))
	if len(words) > maxWords {
		return nil, newProblem(http.StatusBadRequest, fmt.Sprintf("A search can have at most %d words.", maxWords))
	}
	return words, nil
}

// contentError says why the content of a blob cannot be read. A retry would not help.
type contentError string

func (e contentError) Error() string { return string(e) }

var errBlobTooLarge = contentError(fmt.Sprintf("it is larger than %d MiB", maxBlob>>20))

// isPermanent reports whether an error is caused by the pushed content itself, so that reading the
// content again would not help.
func isPermanent(err error) bool {
	var content contentError
	return errors.As(err, &content) || errors.Is(err, signatures.ErrTooLarge) ||
		errors.Is(err, sbom.ErrInvalid) || errors.Is(err, sbom.ErrTooLarge) || errors.Is(err, sbom.ErrUnsupported)
}

// whyUnreadable converts an error from reading a blob into a reason for the viewer, such as "it is
// not stored in this registry". The reason is worded to follow "because".
func whyUnreadable(err error) string {
	switch {
	case isPermanent(err):
		return err.Error()
	// A blob can be missing because a pull-through cache stores only the blobs that clients have
	// pulled.
	case errors.Is(err, images.ErrBlobUnknown):
		return "it is not stored in this registry"
	case errors.Is(err, images.ErrManifestUnknown):
		return "it refers to another image, which is not stored in this repository"
	case errors.Is(err, images.ErrBucketUnavailable):
		return "it is only in the bucket, which is unavailable"
	case errors.Is(err, errBusy), errors.Is(err, signatures.ErrBusy):
		return "the registry is busy; try again in a moment"
	}
	return "the storage failed; the registry's log has the reason"
}

// logStorageFailure logs an error from reading a blob. It skips expected errors, such as invalid
// content, a missing blob, a busy registry, or a canceled request.
func (in *inspector) logStorageFailure(err error, repository string, d digest.Digest) {
	explained := []error{images.ErrBlobUnknown, images.ErrManifestUnknown, errBusy, signatures.ErrBusy, context.Canceled}
	if err != nil && !isPermanent(err) && !slices.ContainsFunc(explained, func(e error) bool { return errors.Is(err, e) }) {
		in.opt.Logger.Warn("cannot read a blob for a page", "repository", repository, "digest", d, "error", err)
	}
}

// withBlob reads a blob of up to maxBlob bytes, and passes its content to the callback use. The
// callback must not retain the content.
func (in *inspector) withBlob(ctx context.Context, repository string, d digest.Digest, use func(content []byte) error) (err error) {
	defer func() { in.logStorageFailure(err, repository, d) }()
	blob, err := in.opt.Images.Blob(ctx, repository, d)
	if err != nil {
		return err
	}
	if blob.Size > maxBlob {
		return errBlobTooLarge
	}
	if in.blobBytes.Acquire(ctx, blob.Size) != nil {
		return errBusy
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
func (in *inspector) decodeBlob(ctx context.Context, repository string, d digest.Digest, v any) error {
	return in.withBlob(ctx, repository, d, func(content []byte) error { return decodeJSON(content, v, maxConfigEntries) })
}

// decodeJSON decodes content into v. It fails if the content has more than limit JSON values. Every
// error is a contentError, whose text can be shown to the viewer.
func decodeJSON(content []byte, v any, limit int) error {
	var syntax *json.SyntaxError
	switch err := jsonlimit.Unmarshal(content, v, limit); {
	case err == nil:
		return nil
	case errors.Is(err, jsonlimit.ErrTooManyValues):
		return contentError("it has more than " + humanize.Comma(int64(limit)) + " entries")
	case errors.As(err, &syntax):
		return contentError("it is not valid JSON")
	}
	return contentError("one of its fields has an invalid value")
}
