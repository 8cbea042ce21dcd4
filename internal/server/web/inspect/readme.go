package inspect

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"html/template"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/markdown"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Readme is a rendered README. HTML is empty if there is none.
type Readme struct {
	HTML template.HTML
	Cut  bool // the end is missing, because the file is too long or too complex
}

const (
	maxReadmes         = 4 << 10 // the capacity of the cache, in KiB
	maxReadmeReferrers = 20
	maxUnpackedChart   = 16 << 20 // in bytes
	// readmeTimeout keeps a slow bucket or a busy registry from holding up the list of tags.
	readmeTimeout = 5 * time.Second
)

// readmeKind says how a blob holds a README. A higher value is preferred.
type readmeKind int

const (
	noReadme readmeKind = iota
	otherMarkdown
	insideChart
	namedReadme
)

type readmeFile struct {
	kind   readmeKind
	digest digest.Digest
}

type readmeKey struct {
	repository string
	file       readmeFile
}

// readmeIn returns the layer that is the best README. It also looks at file names, because ORAS
// declares every file as a tar archive by default.
func readmeIn(m *Manifest) (best readmeFile) {
	for _, layer := range m.Layers {
		name := strings.ToLower(path.Base(layer.Annotations[v1.AnnotationTitle]))
		kind := noReadme
		switch {
		case layer.MediaType == chartArchive:
			kind = insideChart
		case name == "readme.md":
			kind = namedReadme
		case path.Ext(name) == ".md", layer.MediaType == "text/markdown":
			kind = otherMarkdown
		}
		if kind > best.kind {
			best = readmeFile{kind, layer.Digest}
		}
	}
	return best
}

// Readme returns the README that a manifest contains, or that is attached to it.
func (in *Inspector) Readme(ctx context.Context, repository string, d digest.Digest) (Readme, error) {
	ctx, cancel := context.WithTimeout(ctx, readmeTimeout)
	defer cancel()
	file, err := in.findReadme(ctx, repository, d)
	if err != nil || file.kind == noReadme {
		in.LogStorageFailure(err, repository, d)
		return Readme{}, err
	}
	key := readmeKey{repository, file}
	if readme, ok := in.readmes.Get(key); ok {
		return readme, nil
	}
	readme, err := route.WithSemaphore(ctx, in.documents, 1, func() (Readme, error) { return in.renderReadme(ctx, repository, file) })
	if err == nil {
		in.readmes.Put(key, readme, 1+len(readme.HTML)>>10)
	}
	return readme, err
}

// findReadme returns the best README of a manifest and its referrers, and among equals the newest.
func (in *Inspector) findReadme(ctx context.Context, repository string, d digest.Digest) (best readmeFile, err error) {
	isGeneric := func(artifactType string) bool { return label.OfType(artifactType) == label.Artifact }
	referrers, _, err := in.opt.Images.ReferrerSummaries(ctx, repository, d, "", maxReadmeReferrers, isGeneric)
	if err != nil {
		return readmeFile{}, err
	}
	slices.SortStableFunc(referrers, func(a, b images.Referrer) int { return strings.Compare(b.Created, a.Created) })
	for _, candidate := range append(referrers, images.Referrer{Digest: d}) {
		a, err := in.Artifact(ctx, repository, candidate.Digest)
		if err != nil {
			return readmeFile{}, err
		}
		if a.readme.kind > best.kind {
			best = a.readme
		}
	}
	return best, nil
}

func (in *Inspector) renderReadme(ctx context.Context, repository string, file readmeFile) (readme Readme, err error) {
	err = in.withBlob(ctx, repository, file.digest, func(source []byte) (err error) {
		if file.kind == insideChart {
			if source, err = unpackReadme(source); err != nil {
				return err
			}
		}
		html, complete := markdown.Render(source)
		readme = Readme{HTML: html, Cut: !complete}
		return nil
	})
	return readme, err
}

var errChartUnreadable = contentError(fmt.Sprintf("the chart is invalid, or unpacks to more than %d MiB", maxUnpackedChart>>20))

// unpackReadme returns the start of a chart's README, or nil if it has none. It skips subcharts.
func unpackReadme(chart []byte) ([]byte, error) {
	unpacked, err := gzip.NewReader(bytes.NewReader(chart))
	if err != nil {
		return nil, errChartUnreadable
	}
	limited := &io.LimitedReader{R: unpacked, N: maxUnpackedChart}
	archive := tar.NewReader(limited)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) && limited.N > 0 {
			return nil, nil
		}
		if err != nil {
			return nil, errChartUnreadable
		}
		if _, name, _ := strings.Cut(header.Name, "/"); strings.EqualFold(name, "README.md") {
			break
		}
	}
	source, err := io.ReadAll(io.LimitReader(archive, markdown.MaxBytes+1))
	if err != nil {
		return nil, errChartUnreadable
	}
	return source, nil
}
