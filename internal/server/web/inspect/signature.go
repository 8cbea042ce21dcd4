package inspect

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Signature describes the verdict on a signature.
type Signature struct {
	// The subject of the signing certificate. Like the issuer, it is empty for a signature with a
	// bare key.
	Identity string `json:"identity,omitempty"`
	Issuer   string `json:"issuer,omitempty"`
	// The file of the key or CA that verified it. Absent if it is not verified.
	Verified string `json:"verified,omitempty"`
	Signer   string `json:"signer,omitempty"`  // the name that pull rules use for that file
	Problem  string `json:"problem,omitempty"` // why it is not verified
}

// readSignatures verifies the signatures in a manifest, and stores the results in the artifact.
func (in *Inspector) readSignatures(ctx context.Context, repository string, m *images.Manifest, parsed *Manifest, a *Artifact) {
	a.Artifact = in.Verifier.Read(ctx, in.opt.Trust(), repository, m, parsed.Layers, parsed.Annotations)
	if a.Skipped > 0 {
		a.Notices.Add("Only %d of the %d signatures in %s were checked.", signatures.MaxPerArtifact, len(parsed.Layers), display.Short(m.Digest))
	}
	for i := range a.Signatures {
		if s := &a.Signatures[i]; s.Err != nil {
			in.LogStorageFailure(s.Err, repository, s.Layer)
			s.Problem = "it was not checked, because " + WhyUnreadable(s.Err)
		}
	}
}

// VerdictsOn reports, for each signature in the artifact, whether it validly signs subject at the
// given time. The Location says how the artifact is attached to subject: as a referrer, or by a
// cosign tag.
func (a *Artifact) VerdictsOn(now time.Time, subject digest.Digest, where signatures.Location) (list []Signature) {
	for _, s := range a.Verdicts(now, subject, where) {
		verdict := Signature{Identity: s.Identity, Issuer: s.Issuer, Verified: s.Verified, Problem: s.Problem}
		if s.Verified != "" {
			verdict.Signer = s.Signer
		}
		list = append(list, verdict)
	}
	return list
}

// SignaturesOn returns the distinct verification results of the signatures that are attached to
// subject, with the verified signatures first.
func SignaturesOn(subject digest.Digest, attached []Attached) (list []Signature) {
	for _, a := range attached {
		if a.Kind == label.Signature && a.Subject == subject {
			list = append(list, a.Signatures...)
		}
	}
	slices.SortFunc(list, func(a, b Signature) int {
		return cmp.Or(cmp.Compare(min(len(b.Verified), 1), min(len(a.Verified), 1)), cmp.Compare(a.Verified, b.Verified),
			cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Issuer, b.Issuer), cmp.Compare(a.Problem, b.Problem))
	})
	// Remove duplicates. A reproducible build produces the same digest on every run, so a pipeline
	// may sign that digest many times.
	return slices.Compact(list)
}
