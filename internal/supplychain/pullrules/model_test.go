package pullrules

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// node is what the model knows of a manifest. It knows how the manifest was made, and never looks
// at its content or at the storage.
type node struct {
	*images.Manifest
	name         string
	deleted      bool
	isAttachment bool    // for an index, see model.isAttachment
	isIndex      bool    // it may have no children
	children     []*node // the entries of an index
	signs        *node   // the manifest that it signs with the key of release, or nil
	refersTo     *node   // the subject of a bundle
}

type model struct {
	nodes         []*node
	signatureTags map[*node]*node // the target of each manifest's tag sha256-HEX.sig
}

func (m *model) isSigned(n *node) bool {
	return slices.ContainsFunc(m.nodes, func(other *node) bool {
		isItsSignature := other.signs == n && (other.refersTo == n || m.signatureTags[n] == other)
		return !other.deleted && (isItsSignature || slices.Contains(other.children, n) && m.isSigned(other))
	})
}

func (m *model) isAttachment(n *node) bool {
	return n.isAttachment || n.isIndex && !slices.ContainsFunc(n.children, func(child *node) bool { return !m.isAttachment(child) })
}

func pick[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// change applies one random change to the registry and to the model.
func (m *model) change(r *rand.Rand, f *fixture) {
	live := slices.DeleteFunc(slices.Clone(m.nodes), func(n *node) bool { return n.deleted })
	if len(live) == 0 {
		m.nodes = append(m.nodes, &node{Manifest: f.image(), name: "image"})
		return
	}
	target := pick(r, live...)
	attachedTo, signer := pick(r, target, target, target, pick(r, live...)), pick(r, f.release, f.release, f.staging)
	n := &node{}
	switch r.IntN(12) {
	case 0:
		n.name, n.Manifest = "image", f.image()
	case 1, 2:
		s := pick(r, shapes...)
		n.name, n.isAttachment, n.Manifest = s.name, s.isAttachment, f.put(s.build(f, target.Manifest))
	case 3, 4, 5:
		var entries []*images.Manifest
		for range r.IntN(4) {
			child := pick(r, live...)
			n.children, entries = append(n.children, child), append(entries, child.Manifest)
		}
		n.name, n.isIndex, n.Manifest = "index", true, f.index(entries...)
	case 6, 7:
		n.name, n.isAttachment, n.refersTo = "bundle", true, attachedTo
		n.Manifest = f.attachBundle(attachedTo.Manifest, signer.Bundle(imagestest.PointTo(target.Manifest)))
		if signer == f.release {
			n.signs = target
		}
	case 8:
		suffix := pick(r, ".sig", ".sig", ".att")
		signers := pick(r, []*signaturetest.Signer{signer}, []*signaturetest.Signer{f.staging, signer})
		n.name, n.isAttachment, n.Manifest = "legacy"+suffix, true, f.signLegacy(target.Manifest, images.DigestTag(attachedTo.Digest)+suffix, signers...)
		if signer == f.release {
			n.signs = target
		}
		if suffix == ".sig" {
			m.signatureTags[attachedTo] = n
		}
	case 9:
		if r.IntN(2) == 0 {
			n.name, n.isAttachment = "attestation", true
			n.Manifest = f.attachBundle(target.Manifest, f.release.Attestation(imagestest.PointTo(target.Manifest), "https://slsa.dev/provenance/v1"))
			break
		}
		// This image gets a back-reference from the target, although it does not list the target.
		n.name, n.Manifest = "image with a manifest as its layer", f.put(f.manifest(nil, "", f.config(), f.blob(v1.MediaTypeImageLayer, target.Content)))
	default:
		var inUse *images.InUseError
		if err := imagestest.DeleteManifest(f.t.Context(), f.images, repository, target.Digest, ""); !errors.As(err, &inUse) {
			require.NoError(f.t, err)
			target.deleted = true
			maps.DeleteFunc(m.signatureTags, func(subject, _ *node) bool { return subject == target })
		}
		return
	}
	m.nodes = append(m.nodes, n)
}

// The verdicts on random graphs of images, indexes, and signatures equal those of the model,
// whatever the caches hold. In particular, only the key of release can make an image or a chart
// pullable.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	outcomes := make(map[string]int)
	for seed := range seedtest.Range(t, 0, 40) {
		r, f, m := rand.New(rand.NewPCG(seed, 0)), newFixture(t), &model{signatureTags: make(map[*node]*node)}
		for step := range 30 {
			m.change(r, f)
			if r.IntN(15) == 0 {
				f.restart(f.images)
			}
			for i, n := range m.nodes {
				if n.deleted {
					continue
				}
				tag := pick(r, "", "latest", signatureTag(n.Manifest), images.DigestTag(n.Digest))
				mayPush := r.IntN(2) == 0
				signed, exempt := m.isSigned(n), tag != "latest" && m.isAttachment(n) || mayPush && tag == "" && n.name == realChart
				violations := f.Check(t.Context(), Pull{Repository: repository, Tag: tag, Manifest: n.Manifest, MayPush: mayPush})
				where := fmt.Sprintf("seed %d, step %d, node %d (%s), tag %q: %v", seed, step, i, n.name, tag, violations)
				require.Equal(t, signed || exempt, len(violations) == 0, where)
				if len(violations) > 0 {
					require.Equal(t, Refused, violations[0].Status, where)
				}
				outcomes[fmt.Sprint(signed, exempt, n.isIndex)]++
			}
		}
	}
	if seedtest.IsDefault() {
		require.Len(t, outcomes, 8, "every combination must occur: %v", outcomes)
	}
}
