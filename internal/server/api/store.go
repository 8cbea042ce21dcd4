package api

import (
	"context"
	"io"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// ImageStore is the part of *images.Store that the handlers use.
type ImageStore interface {
	RequestBlob(ctx context.Context, request images.BlobRequest) (*images.Blob, error)
	DeleteBlob(ctx context.Context, repository string, d digest.Digest) error
	Mount(ctx context.Context, repository, from string, d digest.Digest, by string) (*images.Blob, error)
	PutBlob(ctx context.Context, repository string, r io.Reader, d digest.Digest, by string) (*images.Blob, error)

	StartUpload(ctx context.Context, repository string) (id string, err error)
	Upload(ctx context.Context, repository, id string) (images.Upload, error)
	Append(ctx context.Context, repository, id string, offset int64, algorithm digest.Algorithm, r io.Reader) (images.Upload, error)
	Finish(ctx context.Context, repository, id string, offset int64, r io.Reader, d digest.Digest, by string) (*images.Blob, error)
	CancelUpload(ctx context.Context, repository, id string) error
	SharedSecret(ctx context.Context) ([]byte, error)

	Manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error)
	Tagged(ctx context.Context, repository, tag string) (*images.Manifest, error)
	Pulled(repository string, d digest.Digest)
	PutManifest(ctx context.Context, repository string, put images.PutManifest) (*images.Manifest, error)
	Gate(permit.Actor) *images.Gate
	DeletedTags(ctx context.Context, repository string, d digest.Digest) ([]string, error)

	Tags(ctx context.Context, repository, after string, n int) (page []string, more bool, err error)
	Repositories(ctx context.Context, after string, n int) (page []string, more bool, err error)
	Referrers(ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int) (page []v1.Descriptor, more bool, err error)
}

var _ ImageStore = (*images.Store)(nil)

// Proxy is an ImageStore that serves images of other registries.
type Proxy interface {
	ImageStore
	// Namespace returns a context that directs the store's methods to the upstream registry ns. The
	// value of ns is unvalidated client input. The second result is true if the store serves that
	// registry.
	Namespace(ctx context.Context, ns string) (_ context.Context, has bool)
	// CheckNamespace returns an error that wraps unknown if the store answers every such request
	// with "not found". ctx must be the context that Namespace returned. isByDigest is true for a
	// request for a blob, or for a manifest by its digest. Anonymous clients may see the error.
	CheckNamespace(ctx context.Context, repository string, isByDigest bool, unknown error) error
}

// Renamer is a Proxy that stores the images of other registries under longer names than clients
// use, such as docker.io/library/alpine for alpine.
type Renamer interface {
	Proxy
	// FullName returns the stored name of a repository. ctx must be the context that Namespace
	// returned.
	FullName(ctx context.Context, repository string) string
	// IsOwnHost reports whether the query parameter ns names this registry itself.
	IsOwnHost(ns string) bool
	// HasUpstream reports whether a repository is fetched from another registry. ctx is as above.
	HasUpstream(ctx context.Context, repository string) bool
}

// Completer is an ImageStore that fetches the rest of an image when a client pulls a part of it.
type Completer interface {
	// BlobPulled reports that a client has requested a whole blob. It does no I/O.
	BlobPulled(repository string, d digest.Digest)
}

// Warning is an error that accompanies a usable result, such as an incomplete list.
type Warning interface {
	error
	// Warning returns a one-line, human-readable message.
	Warning() string
}

// Failure is an error from another server that the registry depends on, such as an upstream
// registry. It determines the HTTP response that the registry's own client gets.
type Failure interface {
	error
	// Failure returns the HTTP status, the message, and the Retry-After header for the response.
	// retryAfter is "" if the header should be omitted.
	Failure() (status int, message, retryAfter string)
}
