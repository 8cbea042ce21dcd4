package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

// incompleteTTL is how long after a refused pull an incomplete image counts as a problem.
const incompleteTTL = 24 * time.Hour

// refuseIncomplete returns the error for a pull of a delayed tag whose served image needs a
// manifest or blob that is missing. name is the repository's name in the storage. The pull is
// refused rather than given the tag's new image, or an attacker could end the delay by deleting the
// previous one.
func (m *Mirror) refuseIncomplete(name, tag string, served, missing digest.Digest) error {
	m.incomplete.Put(images.Name(name, tag, served), missing, incompleteTTL)
	what := "its previous image"
	if missing != served {
		what = "a part of its previous image that is not cached"
	}
	err := &images.PolicyError{Rule: "mirror delay", Message: fmt.Sprintf(
		"%s is delayed, and the upstream registry has deleted %s (to allow its current image: mirror release %[1]s)", name+":"+tag, what)}
	// Log the reason too, because containerd does not show the body of the response.
	m.opt.Logger.Warn("cannot serve a delayed tag", "missing", missing, "error", err)
	return err
}

// explainMissing returns the error for a manifest or blob that neither the cache nor upstream has.
// That is a refusal if a delayed tag has led the client to it, and otherwise the error unknown.
func (m *Mirror) explainMissing(ctx context.Context, repository string, d digest.Digest, unknown error) error {
	if m.opt.Delay == 0 || ctx.Value(otherRegistry{}) != nil {
		return unknown
	}
	name := m.cache.name(repository)
	// Check this first, so that a request for an arbitrary digest reads no manifests.
	if parent, err := m.Parent(ctx, name, d); err != nil || parent == "" {
		return unknown
	}
	tags, err := m.delayed.Waiting(ctx, name+":")
	if err != nil {
		return unknown
	}
	for _, t := range tags {
		// The cached tag lags behind the delay's state until the newer image is downloaded.
		roots := []digest.Digest{t.Current()}
		if cached, err := m.Tag(ctx, name, t.Name); err == nil {
			roots = append(roots, cached.Digest)
		}
		if m.refersTo(ctx, repository, roots, d) {
			return m.refuseIncomplete(name, t.Name, t.Current(), d)
		}
	}
	return unknown
}

// refersTo reports whether one of the cached manifests in level, or of their cached children,
// refers to d.
func (m *Mirror) refersTo(ctx context.Context, repository string, level []digest.Digest, d digest.Digest) bool {
	for range maxNesting + 1 {
		var children []digest.Digest
		slices.Sort(level)
		for _, parent := range slices.Compact(level) {
			manifest, err := m.cache.manifest(ctx, repository, parent)
			if err != nil {
				continue
			}
			if slices.ContainsFunc(blobsOf(manifest), func(b v1.Descriptor) bool { return b.Digest == d }) {
				return true
			}
			for _, e := range entriesOf(manifest) {
				children = append(children, e.digest)
			}
		}
		if slices.Contains(children, d) {
			return true
		}
		level = children
	}
	return false
}

// isIncomplete reports whether a pull of the image that a tag serves was recently refused, and the
// missing part has not been cached since.
func (m *Mirror) isIncomplete(ctx context.Context, t delay.Stored) bool {
	missing, ok := m.incomplete.Get(images.Name(t.Repository, t.Name, t.Current()))
	if !ok {
		return false
	}
	_, manifestErr := m.Store.Manifest(ctx, t.Repository, missing)
	_, blobErr := m.Blob(ctx, t.Repository, missing)
	return manifestErr != nil && blobErr != nil
}
