package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Attached is a signature, an SBOM or another referrer.
type Attached struct {
	Digest       digest.Digest `json:"digest"`
	Kind         string        `json:"kind"`
	ArtifactType string        `json:"artifact_type,omitempty"`
	Bytes        int64         `json:"bytes"`
	Created      string        `json:"created,omitempty"` // as its annotation says
	At           time.Time     `json:"-"`                 // Created, if it is a time
	// Documents are the SBOMs and the provenance in it.
	Documents []Document `json:"documents,omitempty"`
	// Signatures are in a signature or an attestation.
	Signatures []Signature `json:"signatures,omitempty"`
}

// maxAttached bounds the referrers on a page.
const maxAttached = 100

// attachments lists what refers to an index, and to the image of it that is shown. In
// its entries, BuildKit puts provenance and SBOMs beside the images.
func (h *Handler) attachments(ctx context.Context, t *target) (list []Attached, err error) {
	repository := t.repository
	add := func(a Attached) { // BuildKit's are also referrers
		if !slices.ContainsFunc(list, func(b Attached) bool { return a.Digest == b.Digest }) {
			list = append(list, a)
		}
	}
	for i := range t.parsed.Manifests {
		if e := &t.parsed.Manifests[i]; !isPlatform(e) && e.Annotations["vnd.docker.reference.digest"] == string(t.shown) && len(list) < maxAttached {
			add(Attached{Digest: e.Digest, ArtifactType: "BuildKit", Bytes: e.Size})
		}
	}
	subjects := slices.Compact([]digest.Digest{t.digest, t.shown})
	for _, subject := range subjects {
		if subject == "" {
			continue
		}
		referrers, _, err := h.opt.Images.Referrers(ctx, repository, subject, "", "", maxAttached)
		if err != nil {
			return nil, err
		}
		for _, x := range referrers {
			add(Attached{Digest: x.Digest, ArtifactType: x.ArtifactType, Bytes: x.Size, Created: x.Annotations[v1.AnnotationCreated]})
		}
		for _, name := range images.CosignTags(subject) {
			tag, err := h.opt.Images.Tag(ctx, repository, name)
			if errors.Is(err, images.ErrTagUnknown) {
				continue
			}
			if err != nil {
				return nil, err
			}
			add(Attached{Digest: tag.Digest, ArtifactType: "cosign", Created: tag.Set.UTC().Format(time.RFC3339)})
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for i := range list {
		list[i].At, _ = time.Parse(time.RFC3339, list[i].Created) // people write what they like
		g.Go(func() error {
			a, err := h.artifact(ctx, repository, list[i].Digest)
			list[i].Kind, list[i].Documents = cmp.Or(a.kind, kindArtifact), a.documents
			list[i].Signatures = signaturesOf(a.signatures, h.opt.Now(), t.digest, t.shown)
			if errors.Is(err, images.ErrManifestUnknown) { // it has just been deleted
				return nil
			}
			return err
		})
	}
	err = g.Wait()
	slices.SortStableFunc(list, func(a, b Attached) int { return b.At.Compare(a.At) })
	return list, err
}
