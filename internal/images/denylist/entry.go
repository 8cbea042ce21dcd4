package denylist

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/shell"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Entry is one block.
type Entry struct {
	// Image names the entry. For the kind Cache, it is REPOSITORY, REPOSITORY:TAG, or
	// REPOSITORY@DIGEST. The other kinds have reserved names, such as a result of ImageName.
	Image string
	// Digest is the manifest that the blocked tag pointed to in this registry when the block was
	// added, or "" if that is unknown. That manifest is also blocked.
	Digest digest.Digest
	// Parts lists what else the entry covers. For the kind Cache, these are the manifests that a
	// blocked index contains, including those in nested indexes.
	Parts  []digest.Digest
	Reason string // why the image is blocked; at most images.MaxReason bytes
	By     string
	// Since is when the image was blocked. images.Store.Block normally records the current time. It
	// keeps the caller's value only if that is a nonzero time in the past, and the entry is new.
	Since time.Time
}

// Kind says where an Entry applies, and what it covers.
type Kind int

// These are the kinds of entries. Only the first three are stored in db.BlocksList.
const (
	Cache    Kind = iota // keeps a repository, tag, manifest, or blob of an upstream out of the cache
	Copies               // refuses an image and its copies, or some layers, in every repository
	BuiltOn              // refuses the images that extend an image in every repository
	Followed             // refuses a manifest or layer in one repository, because its source blocks it
	Purged               // refuses a manifest or blob in one repository, because a newer copy of the registry has purged it
)

// Earlier versions accept the first two prefixes in the list and in its backups.
const (
	copiesPrefix   = "blocked.invalid@"
	builtOnPrefix  = "blocked.invalid/built-on@"
	followedPrefix = "blocked.invalid/followed/"
	purgedPrefix   = "blocked.invalid/purged/"
)

// ImageName returns the name of the entry for an image and its copies.
func ImageName(d digest.Digest) string { return copiesPrefix + string(d) }

// BuiltOnName returns the name of the entry for the images that extend an image.
func BuiltOnName(d digest.Digest) string { return builtOnPrefix + string(d) }

// FollowedName returns the name of an entry of the kind Followed.
func FollowedName(repository string, d digest.Digest) string {
	return followedPrefix + repository + "@" + string(d)
}

// PurgedName returns the name of an entry of the kind Purged.
func PurgedName(repository string, d digest.Digest) string {
	return purgedPrefix + repository + "@" + string(d)
}

// Kind returns the kind that the entry's name denotes.
func (e *Entry) Kind() Kind {
	switch {
	case strings.HasPrefix(e.Image, copiesPrefix):
		return Copies
	case strings.HasPrefix(e.Image, builtOnPrefix):
		return BuiltOn
	case strings.HasPrefix(e.Image, followedPrefix):
		return Followed
	case strings.HasPrefix(e.Image, purgedPrefix):
		return Purged
	}
	return Cache
}

// IsRegistryWide reports whether the entry applies in every repository.
func (e *Entry) IsRegistryWide() bool { return e.Kind() == Copies || e.IsBuiltOn() }

// IsBuiltOn reports whether the entry covers the descendants of the image that it names.
func (e *Entry) IsBuiltOn() bool { return e.Kind() == BuiltOn }

// IsOfCache reports whether the entry applies only in the cache.
func (e *Entry) IsOfCache() bool { return e.Kind() == Cache }

// Repository returns the repository in the entry's name.
func (e *Entry) Repository() string {
	name, _, _ := strings.Cut(e.Image, "@")
	repository, _, _ := strings.Cut(name, ":")
	if e.Kind() == Purged {
		return strings.TrimPrefix(repository, purgedPrefix)
	}
	return strings.TrimPrefix(repository, followedPrefix)
}

// Tag returns the tag in the entry's name, or "".
func (e *Entry) Tag() string {
	name, _, _ := strings.Cut(e.Image, "@")
	_, tag, _ := strings.Cut(name, ":")
	return tag
}

// Named returns the digest in the entry's name, or "".
func (e *Entry) Named() digest.Digest {
	_, d, _ := strings.Cut(e.Image, "@")
	return digest.Digest(d)
}

// Digests returns all digests that the entry covers, without its fingerprints and layers.
func (e *Entry) Digests() []digest.Digest {
	digests := slices.DeleteFunc(slices.Clone(e.Parts), func(part digest.Digest) bool { return !isDigest(part) })
	if own := cmp.Or(e.Named(), e.Digest); own != "" && !e.IsBuiltOn() {
		return slices.Insert(digests, 0, own)
	}
	return digests
}

// Incomplete is the part that marks an entry whose command could not find all that it should cover.
// Like a fingerprint, it has the form of a digest, so that backups and earlier versions keep it.
const Incomplete digest.Digest = "incomplete-v1:00000000000000000000000000000000"

// IsIncomplete reports whether the entry has the part Incomplete, or a Gap.
func (e *Entry) IsIncomplete() bool { return slices.ContainsFunc(e.Parts, MarksIncomplete) }

// String names what is blocked, for messages.
func (e *Entry) String() string {
	switch e.Kind() {
	case Cache:
		return e.Image
	case Copies:
		return string(e.Named())
	case BuiltOn:
		return "the images that are built on " + string(e.Named())
	default:
		return e.Repository() + "@" + string(e.Named())
	}
}

// Command returns the command that adds a stored entry.
func (e *Entry) Command() string {
	if e.IsOfCache() {
		return "mirror block " + e.Image
	}
	return "block add " + e.arguments() + " --reason " + shell.Word(cmp.Or(scan.CleanText(e.Reason), "unknown"))
}

// LiftCommand returns the command that lifts the entry.
func (e *Entry) LiftCommand() string {
	if e.IsOfCache() {
		return "mirror unblock " + e.Image
	}
	return "block rm " + e.arguments()
}

func (e *Entry) arguments() string {
	if e.IsBuiltOn() {
		return string(e.Named()) + " --built-on"
	}
	return string(e.Named())
}

// Refusal returns the error for a client that requests the blocked image. It names an image only
// for the kind Cache, because the client may not be allowed to see the image of another entry.
func (e *Entry) Refusal() *db.PolicyError {
	refusal := &db.PolicyError{Rule: "block", Blocked: true, Message: "the image " + db.ErrBlocked.Error()}
	if e.IsOfCache() {
		refusal.Rule = "mirror block"
		refusal.Message = e.Image + " " + db.ErrBlocked.Error()
	}
	if e.IsBuiltOn() {
		refusal.Message += ", because of its base"
	}
	if e.IsOfLayers() {
		refusal.Message += ", because of a layer"
	}
	return e.withReason(refusal)
}

func (e *Entry) withReason(refusal *db.PolicyError) *db.PolicyError {
	if e.Reason != "" {
		refusal.Message += ": " + scan.CleanText(e.Reason) // Clients print control characters unchanged.
	}
	return refusal
}
