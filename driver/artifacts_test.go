//go:build full

package driver_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// artifact is a manifest or an index, with everything that a client sends for it.
type artifact struct {
	name     string
	doc      document
	blobs    map[digest.Digest][]byte
	children []*artifact
}

func newImage(name string, layer []byte) *artifact {
	config := fmt.Appendf(nil, `{"author":%q}`, name)
	return &artifact{
		name:  name,
		blobs: map[digest.Digest][]byte{digest.FromBytes(config): config, digest.FromBytes(layer): layer},
		doc: document{
			MediaType: v1.MediaTypeImageManifest,
			Config:    new(describe(v1.MediaTypeImageConfig, config)), Layers: []v1.Descriptor{describe(v1.MediaTypeImageLayer, layer)},
		},
	}
}

func newIndex(name string, children ...*artifact) *artifact {
	a := &artifact{name: name, children: children, doc: document{MediaType: v1.MediaTypeImageIndex}}
	for _, child := range children {
		a.doc.Manifests = append(a.doc.Manifests, child.descriptor())
	}
	return a
}

func newReferrer(name string, subject *artifact) *artifact {
	a := newImage(name, []byte("a signature"))
	a.doc.Subject = new(subject.descriptor())
	return a
}

// newSHA512Image returns an image that names its layer by SHA-512.
func newSHA512Image(name string, layer []byte) *artifact {
	a := newImage(name, layer)
	delete(a.blobs, a.doc.Layers[0].Digest)
	a.doc.Layers[0].Digest = digest.SHA512.FromBytes(layer)
	a.blobs[a.doc.Layers[0].Digest] = layer
	return a
}

// withForeignLayer adds a layer that the client does not send.
func (a *artifact) withForeignLayer(layer []byte) *artifact {
	foreign := describe("application/vnd.oci.image.layer.nondistributable.v1.tar", layer)
	foreign.URLs = []string{"https://layers.invalid/1"}
	a.doc.Layers = append(a.doc.Layers, foreign)
	return a
}

func (a *artifact) descriptor() v1.Descriptor { return describe(a.doc.MediaType, encode(a.doc)) }
func (a *artifact) digest() digest.Digest     { return a.descriptor().Digest }
func (a *artifact) in(repository string) ref  { return ref{repository, a.digest().String()} }

func (a *artifact) contains(d digest.Digest) bool {
	return a.digest() == d || a.blobs[d] != nil || slices.ContainsFunc(a.children, func(child *artifact) bool { return child.contains(d) })
}

// style is how a client sends the parts of an artifact.
type style string

const (
	asking    style = "asking"    // It skips the blobs and platforms that a HEAD finds.
	uploading style = "uploading" // It sends everything.
	mounting  style = "mounting"  // It tries to mount each blob from "app".
	trusting  style = "trusting"  // It sends only the topmost manifest.
)

// send pushes an artifact, and records in s.contents what it has tried to link.
func (s *site) send(a *artifact, r ref, how style) bool {
	finds := func(target string) bool {
		return how == trusting || (how == asking && s.request(http.MethodHead, target, "", nil).Code == http.StatusOK)
	}
	for _, child := range a.children {
		if below := child.in(r.repository); !finds(below.String()) && !s.send(child, below, how) {
			return false
		}
	}
	for _, blob := range a.blobDescriptors() {
		if !finds("/v2/"+r.repository+"/blobs/"+blob.Digest.String()) && !s.sendBlob(r.repository, blob.Digest, a.blobs[blob.Digest], how) {
			return false
		}
	}
	return s.pushManifest(r, encode(a.doc))
}

func (a *artifact) blobDescriptors() []v1.Descriptor {
	if a.doc.Config == nil {
		return nil
	}
	return []v1.Descriptor{a.doc.Layers[0], *a.doc.Config}
}

func (s *site) sendBlob(repository string, d digest.Digest, content []byte, how style) bool {
	s.contents[d] = content
	target := "/v2/" + repository + "/blobs/uploads/"
	if how == mounting {
		target += "?from=app&mount=" + d.String()
	}
	w := s.request(http.MethodPost, target, "", nil)
	if w.Code == http.StatusAccepted {
		w = s.request(http.MethodPut, w.Header().Get("Location")+"&digest="+d.String(), "application/octet-stream", content)
	}
	return w.Code == http.StatusCreated
}

// lacks returns the first part of an artifact that cannot be pulled, or "".
func (s *site) lacks(a *artifact, r ref) string {
	if !bytes.Equal(s.get(r.String()).Body.Bytes(), encode(a.doc)) {
		return "the manifest of " + a.name
	}
	for d, content := range a.blobs {
		if !bytes.Equal(s.get("/v2/"+r.repository+"/blobs/"+d.String()).Body.Bytes(), content) {
			return "a blob of " + a.name
		}
	}
	if subject := a.doc.Subject; subject != nil {
		if !strings.Contains(s.get("/v2/"+r.repository+"/referrers/"+subject.Digest.String()).Body.String(), a.digest().String()) {
			return "the referrer record of " + a.name
		}
	}
	for _, child := range a.children {
		if part := s.lacks(child, child.in(r.repository)); part != "" {
			return part
		}
	}
	return ""
}

// storeAsAlias stores the layer of a result of newSHA512Image as Distribution 3.1.5 did.
func (s *site) storeAsAlias(repository string, a *artifact) {
	alias := a.doc.Layers[0].Digest
	canonical := digest.FromBytes(a.blobs[alias])
	require.True(s.t, s.pushBlob(repository, a.blobs[alias], 1))
	require.NoError(s.t, s.host.PutContent(s.t.Context(), distpath.LayerLink(repository, digestOf(alias)), []byte(canonical)))
}

// tryCollect runs the collector of "elliptics-registry garbage-collect".
func (s *site) tryCollect(opt distgc.Options) (report distgc.Report, p *process, err error) {
	p = s.withStore(crash{}, func(records *store.Records) { report, err = distgc.Collect(s.t.Context(), records, opt) })
	return report, p, err
}

// collect runs a confirmed collection, and then lets a day pass.
func (s *site) collect(deletesUntagged bool) distgc.Report {
	s.t.Helper()
	report, _, err := s.tryCollect(distgc.Options{DeleteUntagged: deletesUntagged, Confirmed: true})
	require.NoError(s.t, err)
	time.Sleep(24 * time.Hour)
	return report
}

func emptyTrashNow(records *store.Records) error {
	_, err := records.EmptyTrashNow(context.Background(), distpath.IsUpload)
	return err
}

// files returns the newest versions of the blobs and links that exist, except those of tags.
func (s *site) files() (files []*format.Record) {
	var keys []string
	for _, g := range s.groups.Groups() {
		keys = append(keys, s.groups.Keys(g, "file:/")...)
	}
	slices.Sort(keys)
	s.withStore(crash{}, func(records *store.Records) {
		for _, key := range slices.Compact(keys) {
			p := strings.TrimPrefix(key, "file:")
			_, isLink := distpath.LinkDigest(p)
			_, _, isRecord := distpath.ParseReferrerRecord(p)
			rec, err := records.ReadEverywhere(s.t.Context(), p)
			require.NoError(s.t, err)
			if rec.Exists() && (isLink || isRecord || distpath.Parse(p).Kind == distpath.Blob) {
				files = append(files, rec)
			}
		}
	})
	return files
}

func (s *site) paths() (paths []string) {
	for _, rec := range s.files() {
		paths = append(paths, rec.Name)
	}
	return paths
}
