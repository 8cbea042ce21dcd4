// Package distpath builds and parses the paths of blobs, links, tags and uploads in the storage
// layout of CNCF Distribution. The comment on pathFor in Distribution's package storage documents
// that layout. A link is a small file that contains a digest. Links record the layers, manifests,
// and tags of a repository.
package distpath

import (
	"path"
	"strings"
)

// The top-level directories.
const (
	Repositories = "/docker/registry/v2/repositories"
	Blobs        = "/docker/registry/v2/blobs"
)

// These are the fixed names that appear in paths. A repository's name may have any number of
// components, but none of them starts with an underscore. The first component that starts with one
// therefore marks the end of the repository's name.
const (
	Layers    = "_layers"    // a repository's subdirectory with a link file for each layer
	Manifests = "_manifests" // a repository's subdirectory with its manifests and tags
	Uploads   = "_uploads"   // a repository's subdirectory with its uploads in progress
	Link      = "link"       // the file that holds a digest
	Data      = "data"       // the file that holds the content of a blob or an upload

	// CurrentLink is the path of a tag's link within the tag's directory.
	CurrentLink = current + "/" + Link

	revisions = "revisions"
	tags      = "tags"
	current   = "current"
)

// Digest is a digest split into the two components that paths use.
type Digest struct{ Algorithm, Hex string }

// ParseDigest parses algorithm:hex. It ignores surrounding white space, which link files may
// contain.
func ParseDigest(s string) (d Digest, ok bool) {
	d.Algorithm, d.Hex, ok = strings.Cut(strings.TrimSpace(s), ":")
	return d, ok && d.Algorithm != "" && len(d.Hex) > 2 && !strings.ContainsAny(s, "/.")
}

func (d Digest) String() string { return d.Algorithm + ":" + d.Hex }

// BlobData returns the path of the file with a blob's content. It is the only file in the blob's
// directory.
func BlobData(d Digest) string { return path.Join(Blobs, d.Algorithm, d.Hex[:2], d.Hex, Data) }

// LayerLink returns the path of the file that links a layer to a repository.
func LayerLink(repository string, d Digest) string {
	return path.Join(Repositories, repository, Layers, d.Algorithm, d.Hex, Link)
}

// ManifestLink returns the path of the file that links a manifest to a repository.
func ManifestLink(repository string, d Digest) string {
	return path.Join(Repositories, repository, Manifests, revisions, d.Algorithm, d.Hex, Link)
}

// TagLink returns the path of the file that holds the digest that a tag points to.
func TagLink(repository, tag string) string {
	return path.Join(Tags(repository), tag, current, Link)
}

// TagIndex returns the directory that holds a tag's history: a link file for each manifest that the
// tag has pointed to.
func TagIndex(repository, tag string) string { return path.Join(Tags(repository), tag, "index") }

// Revisions returns the directory that contains a repository's manifests, in one subdirectory for
// each digest algorithm.
func Revisions(repository string) string {
	return path.Join(Repositories, repository, Manifests, revisions)
}

// Tags returns the directory of a repository's tags.
func Tags(repository string) string { return path.Join(Repositories, repository, Manifests, tags) }

// Kind says what a path belongs to, such as a blob, a tag, or an upload.
type Kind int

const (
	Other Kind = iota
	Blob
	Layer
	Manifest
	Tag
	InUpload
)

// Path is a parsed path.
type Path struct {
	Kind       Kind
	Repository string // set unless Kind is Blob or Other
	Digest     Digest // set if Kind is Blob, Layer, or Manifest
	Tag        string // the tag's name; set if Kind is Tag
	// File is true if the path names the object's main file. That is the data file of a Blob, the
	// link file of a Layer or a Manifest, or the file current/link of a Tag. If File is false, the
	// path is the directory of that file or, for a Tag, any other path in the tag's directory.
	File bool
}

// Parse parses a path. It recognizes blobs, links of layers and manifests, tags, uploads, and the
// directories of these files. Any other path has the kind Other.
func Parse(p string) Path {
	if rest, ok := strings.CutPrefix(p, Blobs+"/"); ok {
		c := strings.Split(rest, "/")
		if len(c) < 3 || !strings.HasPrefix(c[2], c[1]) {
			return Path{}
		}
		return ending(Path{Kind: Blob, Digest: Digest{c[0], c[2]}}, c[3:], Data)
	}
	rest, ok := strings.CutPrefix(p, Repositories+"/")
	if !ok {
		return Path{}
	}
	repository, rest, ok := strings.Cut(rest, "/_")
	if !ok {
		return Path{}
	}
	c := strings.Split("_"+rest, "/")
	at := func(i int) string {
		if i < len(c) {
			return c[i]
		}
		return ""
	}
	switch {
	case c[0] == Layers && len(c) >= 3:
		return ending(Path{Kind: Layer, Repository: repository, Digest: Digest{c[1], c[2]}}, c[3:], Link)
	case c[0] == Manifests && at(1) == revisions && len(c) >= 4:
		return ending(Path{Kind: Manifest, Repository: repository, Digest: Digest{c[2], c[3]}}, c[4:], Link)
	case c[0] == Manifests && at(1) == tags && len(c) >= 3:
		return Path{Kind: Tag, Repository: repository, Tag: c[2], File: len(c) == 5 && c[3] == current && c[4] == Link}
	case c[0] == Uploads && len(c) >= 2:
		return Path{Kind: InUpload, Repository: repository}
	}
	return Path{}
}

// LinkDigest returns the digest in the path of a link of a layer, a manifest, or a tag's history.
func LinkDigest(p string) (d Digest, ok bool) {
	switch at := Parse(p); at.Kind {
	case Layer, Manifest:
		return at.Digest, at.File
	case Tag:
		rest, inIndex := strings.CutPrefix(p, TagIndex(at.Repository, at.Tag)+"/")
		if c := strings.Split(rest, "/"); inIndex && len(c) == 3 && c[2] == Link {
			return Digest{c[0], c[1]}, true
		}
	}
	return Digest{}, false
}

// ending parses the end of a blob's or a link's path. rest holds the path components after the
// digest. The result is:
//   - p, if rest is empty, so that the path names the digest's directory;
//   - p with File set, if rest is just the given file name;
//   - the zero Path, whose kind is Other, in all other cases.
func ending(p Path, rest []string, file string) Path {
	switch {
	case len(rest) == 0:
		return p
	case len(rest) == 1 && rest[0] == file:
		p.File = true
		return p
	}
	return Path{}
}
