package inspect

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/markdown"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Readme is a rendered README. HTML is empty if there is none.
type Readme = markdown.Rendered

const (
	maxReadmes         = 4 << 10 // the capacity of the cache, in KiB
	maxReadmeReferrers = 20
	maxUnpacked        = 16 << 20 // in bytes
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
	kind    readmeKind
	digest  digest.Digest
	packing packing
}

// packing is the format of a layer that holds a README.
type packing int

const (
	plainFile packing = iota
	plainTar
	gzipTar
	unsupportedTar
)

func packingOf(mediaType string) packing {
	_, compression, isTar := strings.Cut(mediaType, ".tar")
	// The media types of other artifacts say "tar" even for a plain file.
	isReliable := mediaType == chartArchive || label.OfType(mediaType) == label.Model
	switch {
	case !isTar, !isReliable:
		return plainFile
	case compression == "":
		return plainTar
	case compression == "+gzip":
		return gzipTar
	}
	return unsupportedTar
}

type readmeKey struct {
	repository string
	file       readmeFile
}

// readmeIn returns the layer that is the best README. It also looks at file names, because ORAS
// declares every file as a tar archive by default.
func readmeIn(m *Manifest) (best readmeFile) {
	for _, layer := range m.Layers {
		name := strings.ToLower(path.Base(fileName(layer)))
		kind := noReadme
		switch {
		case layer.MediaType == chartArchive:
			kind = insideChart
		case name == "readme.md", name == "readme.markdown":
			kind = namedReadme
		case path.Ext(name) == ".md", path.Ext(name) == ".markdown", layer.MediaType == "text/markdown":
			kind = otherMarkdown
		}
		if kind > best.kind {
			best = readmeFile{kind: kind, digest: layer.Digest, packing: packingOf(layer.MediaType)}
		}
	}
	return best
}

// Readme returns the README that a manifest contains, or that is attached to it.
func (in *Inspector) Readme(ctx context.Context, repository string, d digest.Digest) (Readme, error) {
	ctx, cancel := context.WithTimeout(ctx, readmeTimeout)
	defer cancel()
	file, err := in.findReadme(ctx, repository, d)
	if err != nil {
		in.LogStorageFailure(err, repository, d)
		return Readme{}, err
	}
	if file.kind == noReadme {
		return Readme{}, nil
	}
	if err := in.opt.CheckLayer(ctx, repository, file.digest); err != nil {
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
		if file.packing != plainFile {
			if source, err = file.unpack(source); err != nil {
				return err
			}
		}
		readme = markdown.Render(source)
		return nil
	})
	return readme, err
}

var errBadArchive = contentError(fmt.Sprintf("its archive is invalid, or unpacks to more than %d MiB", maxUnpacked>>20))

// unpack returns the start of the README in an archive, or nil if it has none. It skips subcharts.
// A model's layer holds only one file.
func (f readmeFile) unpack(layer []byte) (_ []byte, err error) {
	var unpacked io.Reader = bytes.NewReader(layer)
	switch f.packing {
	case unsupportedTar:
		return nil, contentError("its compression is not supported")
	case gzipTar:
		unpacked, err = gzip.NewReader(unpacked)
		if err != nil {
			return nil, errBadArchive
		}
	}
	limited := &io.LimitedReader{R: unpacked, N: maxUnpacked}
	archive := tar.NewReader(limited)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) && limited.N > 0 {
			return nil, nil
		}
		if err != nil {
			return nil, errBadArchive
		}
		_, nameInChart, _ := strings.Cut(header.Name, "/")
		isWanted := f.kind != insideChart || strings.EqualFold(nameInChart, "README.md")
		if isWanted && header.Typeflag == tar.TypeReg {
			break
		}
	}
	source, err := io.ReadAll(io.LimitReader(archive, markdown.MaxBytes+1))
	if err != nil {
		return nil, errBadArchive
	}
	return source, nil
}
