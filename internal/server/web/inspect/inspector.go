package inspect

import (
	"context"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Images is the part of images.Store that an Inspector reads.
type Images interface {
	signatures.Images
	ManifestEvenIfDeleted(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error)
}

// Options configure an Inspector. All fields are required.
type Options struct {
	Images Images
	Scans  *scans.Store
	Trust  func() *signature.TrustStore // returns the current keys and CAs, or nil
	Now    func() time.Time
	Logger *slog.Logger
	// IsCached reports whether a repository belongs to the pull-through cache.
	IsCached func(repository string) bool
	// CheckLayer fails for a blocked layer, whose content may still be in the Inspector's caches.
	CheckLayer func(ctx context.Context, repository string, d digest.Digest) error
}

// Inspector reads pushed content within limits on memory. It is safe for concurrent use.
type Inspector struct {
	Verifier *signatures.Verifier

	opt       Options
	artifacts memo.Cache[artifactKey, Artifact]
	abouts    memo.Cache[string, About] // by REPOSITORY@DIGEST
	readmes   memo.Cache[readmeKey, Readme]

	// To rule out deadlocks, a goroutine must acquire these semaphores in the order of the fields.
	summaries *semaphore.Weighted // limits how many manifests are summarized at once
	documents *semaphore.Weighted // limits how many SBOMs, provenance files, and READMEs are parsed at once
	blobBytes *semaphore.Weighted // limits the bytes of configuration blobs in memory
	manifests *semaphore.Weighted // limits how many manifests are decoded at once
}

// New returns an Inspector with empty caches.
func New(opt Options) *Inspector {
	in := &Inspector{
		Verifier: signatures.NewVerifier(opt.Images, opt.Now), opt: opt,
		summaries: semaphore.NewWeighted(16), documents: semaphore.NewWeighted(2),
		blobBytes: semaphore.NewWeighted(4 * MaxBlob), manifests: semaphore.NewWeighted(2),
	}
	in.artifacts.Capacity = maxArtifacts
	in.abouts.Capacity = maxAbouts
	in.readmes.Capacity = maxReadmes
	return in
}
