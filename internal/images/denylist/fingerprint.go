package denylist

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Build holds what an image's configuration says about how the image was built. Unlike the
// configuration's digest, it survives a conversion to another format, and new labels.
type Build struct {
	Platform string
	DiffIDs  []digest.Digest
	Commands []string // of the steps in the history; builders rewrite their times
	// Settings encodes the entrypoint, command, environment, user, and working directory.
	Settings string
}

// emptyLayers are the diff_ids of an archive without entries: no bytes, the end marker, and the end
// marker with GNU tar's padding.
var emptyLayers = []digest.Digest{
	"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
	"sha256:5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef",
	"sha256:84ff92691f909a05b224e1c56abb4864f01b4f8e3c854e4bb4c7baf1d3f6d652",
}

// emptyGzipLayer is the digest of the compressed empty archive that Docker writes.
const emptyGzipLayer = "sha256:4f4fb700ef54461cfa02571ae0db9a0dc1e0cdb5577484a6d75e68dc38e8acc1"

// HasFiles reports whether any layer is not empty. Unrelated images have empty layers in common.
func (b *Build) HasFiles() bool {
	return slices.ContainsFunc(b.DiffIDs, func(id digest.Digest) bool { return !slices.Contains(emptyLayers, id) })
}

// A fingerprint has the form of a digest with an unknown algorithm. Earlier versions keep such a
// part, and it matches nothing there. The hashes are stored, so they must never change.
const (
	copyPrefix = "copy-v1:" // followed by the hash of a whole Build, or of an artifact
	basePrefix = "base-v1:" // followed by the hashes of the layers and of the commands
)

// shortHash is the first half of a SHA-256 hash.
type shortHash [16]byte

// noCommands stands for the commands of an image without a history.
var noCommands shortHash

// isDigest reports whether a part names a manifest or a configuration.
func isDigest(part digest.Digest) bool {
	isPrefix := func(prefix string) bool { return strings.HasPrefix(string(part), prefix) }
	return !MarksIncomplete(part) && !slices.ContainsFunc([]string{copyPrefix, basePrefix, layerPrefix, diffIDPrefix}, isPrefix)
}

// signatureTypes are parts of the media types of signatures and attestations.
var signatureTypes = []string{"cosign", "sigstore", "notary", "in-toto", "dsse"}

// ArtifactFingerprint returns the part that covers the manifests with the same type, configuration,
// and layers, whatever their annotations. It returns "" without content, and for an attachment,
// whose content may also be attached to other images.
func ArtifactFingerprint(doc *db.Document) digest.Digest {
	isSignature := func(layer v1.Descriptor) bool {
		return slices.ContainsFunc(signatureTypes, func(t string) bool { return strings.Contains(layer.MediaType, t) })
	}
	hasContent := func(layer v1.Descriptor) bool { return layer.Size > 0 && !IsEmptyLayer(layer.Digest) }
	if doc.Subject != "" || slices.ContainsFunc(doc.Layers, isSignature) || !slices.ContainsFunc(doc.Layers, hasContent) {
		return ""
	}
	var config digest.Digest
	if doc.Config != nil {
		config = doc.Config.Digest
	}
	h := sha256.New()
	fmt.Fprintf(h, "artifact %q %q", doc.ArtifactType, config)
	for _, layer := range doc.Layers {
		fmt.Fprintf(h, " %q", layer.Digest)
	}
	return digest.Digest(copyPrefix + hex.EncodeToString(h.Sum(nil)))
}

// CopyFingerprint returns the part that covers the copies of an image, or "" without files.
func (b *Build) CopyFingerprint() digest.Digest {
	if !b.HasFiles() {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", b.Platform, b.DiffIDs, b.Commands, b.Settings))
	return digest.Digest(copyPrefix + hex.EncodeToString(sum[:]))
}

// BaseFingerprint returns the part that covers the builds on an image, or "" without files.
func (b *Build) BaseFingerprint() digest.Digest {
	if !b.HasFiles() {
		return ""
	}
	commands := noCommands
	if len(b.Commands) > 0 {
		commands = prefixHashes(b.Commands)[len(b.Commands)-1]
	}
	return digest.Digest(fmt.Sprintf("%s%x%x", basePrefix, prefixHashes(b.DiffIDs)[len(b.DiffIDs)-1], commands))
}

// prefixHashes returns a hash of each prefix of a list, from the shortest to the whole list.
func prefixHashes[T ~string](list []T) []shortHash {
	hashes := make([]shortHash, len(list))
	h := sha256.New()
	for i, item := range list {
		fmt.Fprintf(h, "%d %s", len(item), item)
		hashes[i] = shortHash(h.Sum(nil))
	}
	return hashes
}

// Fingerprints holds all that a List needs to know of a Build. It is independent of the entries, so
// it can be cached by the digest of the configuration.
type Fingerprints struct {
	asCopy           digest.Digest
	layers, commands []shortHash // of each prefix
	diffIDs          []shortHash // of each layer
}

// Fingerprints hashes the Build.
func (b *Build) Fingerprints() *Fingerprints {
	f := &Fingerprints{asCopy: b.CopyFingerprint(), layers: prefixHashes(b.DiffIDs), commands: prefixHashes(b.Commands)}
	f.diffIDs = make([]shortHash, len(b.DiffIDs))
	for i, id := range b.DiffIDs {
		f.diffIDs[i] = hashOfDiffID(id)
	}
	return f
}

// Size estimates the bytes that f takes in a cache.
func (f *Fingerprints) Size() int {
	const overhead = 300
	return overhead + len(shortHash{})*(len(f.layers)+len(f.commands)+len(f.diffIDs))
}

// base is a BaseFingerprint without the hash of its layers.
type base struct {
	commands shortHash
	entry    *Entry
}

func (l *List) addFingerprints(e *Entry) {
	for _, part := range e.Parts {
		if strings.HasPrefix(string(part), copyPrefix) {
			l.copies[part] = append(l.copies[part], e)
		}
		digits, isBase := strings.CutPrefix(string(part), basePrefix)
		if !isBase {
			continue
		}
		const size = len(shortHash{})
		if hashes, err := hex.DecodeString(digits); err == nil && len(hashes) == 2*size {
			layers := shortHash(hashes[:size])
			l.bases[layers] = append(l.bases[layers], base{shortHash(hashes[size:]), e})
			l.variants[part] = true
		}
	}
}

// HasFingerprints reports whether an entry can cover a manifest whose digests it does not name.
func (l *List) HasFingerprints() bool { return l != nil && (l.needsConfigs() || len(l.layers) > 0) }

func (l *List) needsConfigs() bool { return len(l.copies)+len(l.bases)+len(l.diffIDs) > 0 }

// matching returns the entries of which an image is a copy, and then those whose diff_id it claims
// or whose base it extends. An image extends a base if it begins with the base's layers and
// commands, and has more of either. If one of them has no history, only further layers count.
func (l *List) matching(f *Fingerprints) []*Entry {
	entries := slices.Clone(l.copies[f.asCopy])
	for i, layers := range f.layers {
		entries = append(entries, l.diffIDs[f.diffIDs[i]]...)
		hasMoreLayers := i+1 < len(f.layers)
		for _, base := range l.bases[layers] {
			last := slices.Index(f.commands, base.commands)
			hasMoreCommands := last >= 0 && last+1 < len(f.commands)
			mayBeginWithCommands := last >= 0 || len(f.commands) == 0 || base.commands == noCommands
			if hasMoreCommands || (hasMoreLayers && mayBeginWithCommands) {
				entries = append(entries, base.entry)
			}
		}
	}
	return entries
}

// Relation says how an image derives from another one.
type Relation int

// These are the relations.
const (
	Unrelated  Relation = iota
	Copy                // was built in the same way, or is an artifact with the same content
	Variant             // differs only in its settings, so it may be the original; no entry covers it
	Descendant          // extends the image
)

// RelationOf returns the closest relation of a manifest to the images whose fingerprints l has.
func (l *List) RelationOf(doc *db.Document, b *Build) Relation {
	switch {
	case l.copies[b.CopyFingerprint()] != nil, l.copies[ArtifactFingerprint(doc)] != nil:
		return Copy
	case l.variants[b.BaseFingerprint()]:
		return Variant
	case len(l.matching(b.Fingerprints())) > 0:
		return Descendant
	}
	return Unrelated
}
