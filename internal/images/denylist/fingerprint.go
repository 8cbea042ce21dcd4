package denylist

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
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

// HasFiles reports whether any layer is not empty. Unrelated images have empty layers in common.
func (b *Build) HasFiles() bool {
	return slices.ContainsFunc(b.DiffIDs, func(id digest.Digest) bool { return !slices.Contains(emptyLayers, id) })
}

// A fingerprint has the form of a digest with an unknown algorithm. Earlier versions keep such a
// part, and it matches nothing there. The hashes are stored, so they must never change.
const (
	copyPrefix = "copy-v1:" // followed by the hash of the whole Build
	basePrefix = "base-v1:" // followed by the hashes of the layers and of the commands
	hashDigits = 32
)

// noCommands stands for the commands of an image without a history.
var noCommands = strings.Repeat("0", hashDigits)

func isFingerprint(part digest.Digest) bool {
	return strings.HasPrefix(string(part), copyPrefix) || strings.HasPrefix(string(part), basePrefix)
}

// CopyFingerprint returns the part that covers the later copies of an image, or "" without files.
func (b *Build) CopyFingerprint() digest.Digest {
	if !b.HasFiles() {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", b.Platform, b.DiffIDs, b.Commands, b.Settings))
	return digest.Digest(copyPrefix + hex.EncodeToString(sum[:]))
}

// BaseFingerprint returns the part that covers the later builds on an image, or "" without files.
func (b *Build) BaseFingerprint() digest.Digest {
	if !b.HasFiles() {
		return ""
	}
	commands := noCommands
	if len(b.Commands) > 0 {
		commands = prefixHashes(b.Commands)[len(b.Commands)-1]
	}
	return digest.Digest(basePrefix + prefixHashes(b.DiffIDs)[len(b.DiffIDs)-1] + commands)
}

// prefixHashes returns a hash of each prefix of a list, from the shortest to the whole list.
func prefixHashes[T ~string](list []T) (hashes []string) {
	h := sha256.New()
	for _, item := range list {
		fmt.Fprintf(h, "%d %s", len(item), item)
		hashes = append(hashes, hex.EncodeToString(h.Sum(nil))[:hashDigits])
	}
	return hashes
}

// base is a BaseFingerprint without the hash of its layers.
type base struct {
	commands string
	entry    *Entry
}

func (l *List) addFingerprints(e *Entry) {
	for _, part := range e.Parts {
		if strings.HasPrefix(string(part), copyPrefix) {
			l.copies[part] = e
		}
		if hashes, ok := strings.CutPrefix(string(part), basePrefix); ok && len(hashes) == 2*hashDigits {
			layers := hashes[:hashDigits]
			l.bases[layers] = append(l.bases[layers], base{hashes[hashDigits:], e})
		}
	}
}

// HasFingerprints reports whether OfBuild can refuse anything.
func (l *List) HasFingerprints() bool { return l != nil && len(l.copies)+len(l.bases) > 0 }

// OfBuild returns the entry whose fingerprint matches a pushed image, or nil. An image extends a
// base if it begins with the base's layers and commands, and has more of either. If one of them has
// no history, only further layers count.
func (l *List) OfBuild(b *Build) *Entry {
	if !l.HasFingerprints() {
		return nil
	}
	if e := l.copies[b.CopyFingerprint()]; e != nil {
		return e
	}
	commands := prefixHashes(b.Commands)
	for i, layers := range prefixHashes(b.DiffIDs) {
		hasMoreLayers := i+1 < len(b.DiffIDs)
		for _, base := range l.bases[layers] {
			last := slices.Index(commands, base.commands)
			hasMoreCommands := last >= 0 && last+1 < len(commands)
			mayBeginWithCommands := last >= 0 || len(commands) == 0 || base.commands == noCommands
			if hasMoreCommands || (hasMoreLayers && mayBeginWithCommands) {
				return base.entry
			}
		}
	}
	return nil
}
