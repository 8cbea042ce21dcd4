package inspect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Attached describes a signature, an SBOM, or another artifact that refers to an image.
type Attached struct {
	Digest digest.Digest `json:"digest"`
	// Subject is the manifest that this artifact is attached to. On the page of an index, that is
	// either the index itself or the image of the selected platform.
	Subject      digest.Digest `json:"subject"`
	Kind         string        `json:"kind"`
	ArtifactType string        `json:"artifact_type,omitempty"`
	Bytes        int64         `json:"bytes"`
	Created      string        `json:"created,omitempty"` // the unchecked value of its annotation
	At           time.Time     `json:"-"`                 // the field Created, parsed; zero if it is not a valid time
	// Documents are the SBOMs and the provenance that this artifact contains.
	Documents []Document `json:"documents,omitempty"`
	// The results of verifying this artifact against its subject. They are empty unless this
	// artifact is a signature or an attestation.
	Signatures []Signature `json:"signatures,omitempty"`

	location signatures.Location
}

// MaxAttached limits how many referrers of one manifest are read.
const MaxAttached = 100

// Attachments reads the artifacts that are attached to the manifest t, such as signatures and
// SBOMs, newest first. If t is an index, the result also includes the artifacts that are attached
// to the image of the selected platform.
func (in *Inspector) Attachments(ctx context.Context, t *Target) ([]Attached, display.Notices, error) {
	list, notices, err := in.findAttachments(ctx, t)
	if err != nil {
		return nil, nil, err
	}
	omissions := make([]display.Notices, len(list))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for i := range list {
		item := &list[i]
		// The annotation can be any text. If it is not a valid time, At stays zero.
		item.At, _ = time.Parse(time.RFC3339, item.Created)
		g.Go(func() error {
			a, err := in.Artifact(ctx, t.Repository, item.Digest)
			item.Kind = cmp.Or(a.Kind, label.Artifact)
			item.Documents = a.documents
			omissions[i] = a.Notices
			item.Signatures = a.VerdictsOn(in.opt.Now(), item.Subject, item.location)
			if errors.Is(err, images.ErrManifestUnknown) {
				omissions[i].Add("The attachment %s was not read, because it is not stored in this registry.", display.Short(item.Digest))
				return nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, nil, err
	}
	notices.Merge(slices.Concat(omissions...))
	slices.SortStableFunc(list, func(a, b Attached) int { return b.At.Compare(a.At) })
	return list, notices, nil
}

// findAttachments lists the artifacts that are attached to t. It looks in the three places that
// tools use: the entries of the index (BuildKit), the referrers, and cosign's tags, such as
// sha256-HEX.sig.
func (in *Inspector) findAttachments(ctx context.Context, t *Target) (list []Attached, notices display.Notices, err error) {
	add := func(a Attached) {
		if i := slices.IndexFunc(list, func(b Attached) bool { return a.Digest == b.Digest && a.Subject == b.Subject }); i >= 0 {
			list[i].location |= a.location
		} else {
			list = append(list, a)
		}
	}
	cut := false
	isPlatform := ociindex.PlatformTest(t.Parsed.Manifests)
	for i := range t.Parsed.Manifests {
		e := &t.Parsed.Manifests[i]
		if isPlatform(*e) || t.Shown == "" || ociindex.Subject(*e) != t.Shown {
			continue
		}
		cut = len(list) == MaxAttached
		if cut {
			break
		}
		add(Attached{Digest: e.Digest, Subject: t.Shown, ArtifactType: "BuildKit", Bytes: e.Size})
	}
	for _, subject := range slices.Compact([]digest.Digest{t.Digest, t.Shown}) {
		if subject == "" {
			continue
		}
		// Cached rebuilds share a platform. The index has listed its own build's attestations.
		wanted := func(artifactType string) bool {
			return subject == t.Digest || artifactType != images.TypeBuildKitAttestation
		}
		referrers, more, err := in.opt.Images.ReferrerSummaries(ctx, t.Repository, subject, "", MaxAttached, wanted)
		if err != nil {
			return nil, nil, err
		}
		cut = cut || more
		for _, x := range referrers {
			add(Attached{Digest: x.Digest, Subject: subject, ArtifactType: x.ArtifactType, Bytes: x.Size, Created: x.Created, location: signatures.InReferrers})
		}
		for _, name := range images.CosignTags(subject) {
			tag, err := in.opt.Images.Tag(ctx, t.Repository, name)
			if errors.Is(err, images.ErrTagUnknown) {
				continue
			}
			if err != nil {
				return nil, nil, err
			}
			add(Attached{Digest: tag.Digest, Subject: subject, ArtifactType: "cosign", Created: tag.Set.UTC().Format(time.RFC3339), location: signatures.LocationOfTag(name)})
		}
	}
	if cut {
		notices.Add("Only %d attachments were read. The others may contain signatures, SBOMs, or provenance.", MaxAttached)
	}
	return list, notices, nil
}
