package web

import (
	"context"
	"errors"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// verdictAccepted is the value of Assessment.Verdict for an image that violates no pull rule.
const verdictAccepted = "accepted"

// Assessment describes whether an image is signed, vulnerable, refused, and running. The fields
// mean the same as in TagLine. It is absent in a registry without scans, pull rules, trusted keys,
// and environments.
//
// All pages compute it with assessor.assess, so that they agree.
type Assessment struct {
	// A signature is attached. It may be invalid.
	Signed   bool `json:"signed,omitempty"`   // a signature is attached, from any signer
	Verified bool `json:"verified,omitempty"` // a trusted key or CA verifies a signature
	// No signature is verified, but some were not checked, for example because there are too many.
	Unchecked bool `json:"unchecked,omitempty"`
	// The combined scan status of all platforms of the image. It is absent for an artifact, and if
	// the registry has never scanned any image.
	Scan *inspect.ScanStatus `json:"scan,omitempty"`
	// The status of the first violation. Absent if the repository has no pull rules.
	Verdict string `json:"verdict,omitempty" jsonschema:"enum=accepted,enum=refused,enum=undecided,enum=upcoming,enum=reported"`
	// Violations lists the pull rules that the image violates now or will violate soon. It is
	// computed for a client that is not exempt from the rules.
	Violations   []pullrules.Violation `json:"violations,omitempty"`
	Environments []string              `json:"environments,omitempty"` // the environments in which the image runs
	Block        *BlockNotice          `json:"block,omitempty"`        // the block that covers the image
}

// IsRefused reports whether a block or a pull rule refuses the image to clients that are not
// exempt.
func (a Assessment) IsRefused() bool {
	return (a.Block != nil && !a.Block.Partial) || (len(a.Violations) > 0 && a.Violations[0].Refuses())
}

// imageRef names an image by its tag, by its digest, or by both.
type imageRef struct {
	repository, tag string
	digest          digest.Digest
}

// assessor computes an Assessment for each image on one page. It is safe for concurrent use.
type assessor struct {
	*Handler
	viewer       *access.Viewer
	hasScans     bool
	hasBlocks    bool
	running      *running.List
	hidesRunning bool // images run, but the viewer may not know which

	mu sync.Mutex
	// environments maps a repository to a memoized function that returns the environments in which
	// each of the repository's manifests runs.
	environments map[string]func() (map[digest.Digest][]string, error)
}

// newAssessor returns an assessor for one page. It makes two small storage reads, to learn whether
// any image has been scanned and which images are running. For an anonymous visitor, nothing runs,
// because environments are often named after internal hosts.
func (h *Handler) newAssessor(ctx context.Context, viewer *access.Viewer) (a *assessor, err error) {
	a = &assessor{Handler: h, viewer: viewer, environments: make(map[string]func() (map[digest.Digest][]string, error))}
	if a.hasScans, err = h.scanningBegan(ctx); err != nil {
		return nil, err
	}
	if a.running, err = h.opt.ReadRunning(ctx); err != nil {
		return nil, err
	}
	a.hasBlocks = !h.denylist(ctx).IsEmpty()
	h.seenEnvironments.Store(!a.running.Empty())
	if viewer.IsVisitor() {
		a.hidesRunning = !a.running.Empty()
		a.running = nil
	}
	return a, nil
}

// noteHiddenRunning keeps a visitor from concluding that none of a page's images runs.
func (a *assessor) noteHiddenRunning(notices *display.Notices) {
	if a.hidesRunning {
		notices.Add("Running images are neither counted nor marked, because that needs a login.")
	}
}

// isNeeded reports whether there is anything to assess, that is, whether the registry has scans,
// blocks, pull rules, trusted keys, or reports of running images. If it has none of these, pages
// skip the assessment to save storage reads.
func (a *assessor) isNeeded() bool {
	return a.hasScans || a.hasBlocks || a.hasPullRules() || !a.opt.Trust().IsEmpty() || !a.running.Empty()
}

// runningIn returns the environments in which a repository's manifests run, by manifest digest.
func (a *assessor) runningIn(ctx context.Context, repository string) (map[digest.Digest][]string, error) {
	if a.running.Empty() {
		return nil, nil
	}
	a.mu.Lock()
	read, known := a.environments[repository]
	if !known {
		read = sync.OnceValues(func() (map[digest.Digest][]string, error) { return a.running.Images(ctx, repository) })
		a.environments[repository] = read
	}
	a.mu.Unlock()
	return read()
}

// assess returns the Assessment of an image. image.digest must be set. If the caller knows that the
// image has no cosign signature tag (sha256-HEX.sig), it passes false for mayHaveSignatureTag,
// which saves a read.
func (a *assessor) assess(ctx context.Context, image imageRef, mayHaveSignatureTag bool) (v Assessment, err error) {
	if err := a.markSigned(ctx, image, &v, mayHaveSignatureTag); err != nil {
		return v, err
	}
	if a.hasScans {
		summary, err := a.inspector.Artifact(ctx, image.repository, image.digest)
		if err != nil {
			return v, err
		}
		if v.Scan, err = a.inspector.CombinedStatus(ctx, image.repository, summary.Scannable); err != nil {
			return v, err
		}
	}
	if len(a.pullRules(image.repository)) > 0 {
		if v.Violations, err = a.violations(ctx, image); err != nil {
			return v, err
		}
		v.Verdict = verdictAccepted
		if len(v.Violations) > 0 {
			v.Verdict = string(v.Violations[0].Status)
		}
	}
	if v.Block, err = a.noticeFor(ctx, a.viewer, image); err != nil {
		return v, err
	}
	environments, err := a.runningIn(ctx, image.repository)
	v.Environments = environments[image.digest]
	return v, err
}

// assessAll returns the Assessment of each image in rows, which may belong to different
// repositories. If a row has a tag, assessAll first sets the row's digest to the tag's current
// digest.
//
// A row's assessment is nil if the row has neither a tag nor a digest, or if isNeeded is false. It
// is also nil if the image cannot be read, so that one damaged image does not break the list.
func (a *assessor) assessAll(ctx context.Context, rows []imageRef, notices *display.Notices) []*Assessment {
	list := make([]*Assessment, len(rows))
	if !a.isNeeded() {
		return list
	}
	var g errgroup.Group
	g.SetLimit(16)
	for i := range rows {
		g.Go(func() (err error) {
			list[i], err = a.assessRow(ctx, &rows[i])
			if errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown) {
				return nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		a.opt.Logger.Warn("cannot assess an image for a page", "error", err)
		notices.Add("The signatures, findings, and verdicts of some images are missing, because %s.", inspect.WhyUnreadable(err))
	}
	return list
}

func (a *assessor) assessRow(ctx context.Context, row *imageRef) (*Assessment, error) {
	if row.tag != "" {
		tag, err := a.opt.Images.Tag(ctx, row.repository, row.tag)
		if err != nil {
			return nil, err
		}
		row.digest = tag.Digest
	}
	if row.digest == "" {
		return nil, nil
	}
	v, err := a.assess(ctx, *row, true)
	if err != nil {
		return nil, err
	}
	return &v, nil
}

// maxRowSignatures limits the signature artifacts that are verified for one row of a list.
const maxRowSignatures = 16

// markSigned searches for the signatures of an image, and sets v.Signed, v.Verified, and
// v.Unchecked. If the caller knows that the image has no cosign signature tag (sha256-HEX.sig), it
// passes false for mayHaveTag, which saves a read.
func (h *Handler) markSigned(ctx context.Context, image imageRef, v *Assessment, mayHaveTag bool) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	found, err := h.inspector.Verifier.Search(ctx, signatures.Query{
		Trust: h.opt.Trust(), Repository: image.repository, Subject: image.digest, NoTag: !mayHaveTag, MaxReferrers: inspect.MaxAttached, MaxReads: maxRowSignatures,
	})
	v.Signed = found.Found
	v.Verified = found.Verified
	v.Unchecked = found.Incomplete != nil
	return err
}
