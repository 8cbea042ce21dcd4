package untagged

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// Selection says which images to list.
type Selection struct {
	Repository   string `json:"repository"`
	DigestTagged bool   `json:"digest_tagged,omitempty"` // repeats the parameter
}

// Listing holds the untagged images of a repository. It is also the preview of a cleanup.
type Listing struct {
	Selection
	Images    []Image `json:"images"` // newest first
	Total     Amount  `json:"total"`
	Deletable Amount  `json:"deletable"`         // the images that are not spared
	Cleanup   string  `json:"cleanup"`           // the ID that limits a cleanup to the images that are untagged now
	Refused   string  `json:"refused,omitempty"` // why the repository allows no cleanup
}

// Image describes a manifest that has no tag, and is not a part of another.
type Image struct {
	Digest       digest.Digest `json:"digest"`
	MediaType    string        `json:"media_type"`
	ArtifactType string        `json:"artifact_type,omitempty"`
	Bytes        int64         `json:"bytes"` // includes the parts and shared layers
	Pushed       time.Time     `json:"pushed"`
	PushedBy     string        `json:"pushed_by,omitempty"`
	FormerTag    string        `json:"former_tag,omitempty"` // the tag with which it was last pushed, if known
	Spared       Reason        `json:"spared,omitempty"`     // why a cleanup keeps the image: running, recent, or referrer
	Parts        []Part        `json:"parts,omitempty"`
	Tags         []string      `json:"tags,omitempty"` // the attached tags that a cleanup deletes with the image
	// The number of visible tags whose image is built on this one. Only a server counts them.
	BuiltOnIt int  `json:"built_on_it,omitempty"`
	Blocked   bool `json:"blocked,omitempty"` // a block refuses the image
}

// Part describes a platform or a referrer of an untagged image.
type Part struct {
	Digest digest.Digest `json:"digest"`
	Kind   string        `json:"kind"`           // either platform or referrer
	Name   string        `json:"name,omitempty"` // the platform or the artifact type
	Bytes  int64         `json:"bytes"`
}

// These are the kinds of parts. Every part without a platform counts as a referrer.
const (
	KindPlatform = "platform"
	KindReferrer = "referrer"
)

// Reason says why a cleanup spares an image. It is "" for an image that a cleanup deletes.
type Reason string

// These are the reasons.
const (
	Running  Reason = "running"
	Recent   Reason = "recent"   // its tag or index may still arrive
	Referrer Reason = "referrer" // its subject may still arrive, or be in another repository
)

// Explain returns the reason as a clause that can follow "because".
func (r Reason) Explain() string {
	switch r {
	case Running:
		return "it is running, or is kept for a rollback"
	case Recent:
		return "it was pushed without a tag in the last 70 minutes"
	case Referrer:
		return "it is attached to an image that is not in this repository"
	}
	return string(r)
}

// List returns all untagged images of a repository. It reads the repository's tags and manifests,
// and fails with images.ErrNameUnknown if there are none.
func List(ctx context.Context, s *images.Store, selection Selection) (*Listing, error) {
	l, _, err := list(ctx, s, selection)
	if err != nil {
		return nil, err
	}
	err = s.Gate(permit.Actor{Way: permit.Cleanup}).CheckWritable(ctx, selection.Repository)
	if refusal, ok := errors.AsType[*images.PolicyError](err); ok {
		l.Refused = refusal.Error()
		return l, nil
	}
	return l, err
}

func list(ctx context.Context, s *images.Store, selection Selection) (*Listing, *graph, error) {
	repository := selection.Repository
	if err := images.CheckRepository(repository); err != nil {
		return nil, nil, err
	}
	manifests, tagList, err := s.DB().Lists(ctx, repository)
	if err != nil {
		return nil, nil, err
	}
	if manifests.Len()+tagList.Len() == 0 {
		return nil, nil, fmt.Errorf("%s: %w", repository, images.ErrNameUnknown)
	}
	l := &Listing{Selection: selection, Images: []Image{}, Cleanup: formatID(s.DB().Records().Now())}
	names, _ := tagList.Names("", tagList.Len())
	tags, err := s.ReadTags(ctx, repository, names)
	if err != nil {
		return nil, nil, err
	}
	g, err := readGraph(ctx, s, repository, manifests, tags, selection.DigestTagged)
	if err != nil {
		return nil, nil, err
	}
	isRunning, err := s.Gate(permit.Actor{Way: permit.Cleanup}).Spared(ctx, repository)
	if err != nil {
		return nil, nil, err
	}
	spared := make(map[digest.Digest]bool)
	for _, n := range g.untagged {
		image := g.describe(n, isRunning(n.Digest))
		l.Images = append(l.Images, image)
		spared[image.Digest] = image.Spared != ""
	}
	g.listDeletedTags(l.Images)
	l.Total = g.total()
	l.Deletable = g.amount(func(d digest.Digest) bool { return !spared[d] })
	return l, g, nil
}

// listDeletedTags sets Tags in each image, except for the tags of parts that a kept image shares.
func (g *graph) listDeletedTags(listed []Image) {
	kept := slices.Clone(g.tagged)
	for _, image := range listed {
		if image.Spared != "" {
			kept = append(kept, g.nodes[image.Digest])
		}
	}
	seen := make(map[digest.Digest]bool)
	for _, e := range g.withParts(kept...) {
		seen[e.to] = true
	}
	for i, image := range listed {
		for _, e := range g.withParts(g.nodes[image.Digest]) {
			if !seen[e.to] {
				seen[e.to] = true
				listed[i].Tags = append(listed[i].Tags, g.nodes[e.to].attachedTags...)
			}
		}
	}
}

func (g *graph) describe(n *node, isRunning bool) Image {
	image := Image{
		Digest: n.Digest, MediaType: n.MediaType, ArtifactType: n.ArtifactType, Bytes: sum(g.contents(n)),
		Pushed: n.Pushed.UTC(), PushedBy: n.By, FormerTag: n.formerTag,
	}
	for _, e := range g.withParts(n)[1:] {
		part := Part{Digest: e.to, Kind: KindPlatform, Name: e.platform, Bytes: g.nodes[e.to].ownBytes()}
		if e.platform == "" {
			part.Kind, part.Name = KindReferrer, g.nodes[e.to].ArtifactType
		}
		image.Parts = append(image.Parts, part)
	}
	switch {
	case isRunning:
		image.Spared = Running
	case n.Subject != "":
		image.Spared = Referrer
	case g.store.DB().Options().Now().Sub(n.byDigest) < db.PendingUseTimeout:
		image.Spared = Recent
	}
	return image
}

// ownBytes returns the size of a manifest and of its direct references.
func (n *node) ownBytes() int64 {
	bytes := n.Size
	for _, r := range n.references {
		bytes += r.Value().Size
	}
	return bytes
}
