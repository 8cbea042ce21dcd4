package images

import (
	"cmp"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// Problem describes an item that cannot be backed up.
//
// It describes a repository, tag, or manifest that an import, an export, or a conversion has
// skipped, and why. If Tag and Digest are empty, an entire repository was skipped. If Repository is
// empty, the problem concerns the entire input or registry.
type Problem struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest,omitempty"`
	Reason     string        `json:"reason"`
}

// DamagedList returns the Problem of a copy of the registry that may lack entries of a list.
func DamagedList(name string) Problem {
	if name == store.AnyList {
		return Problem{Reason: store.ErrLossPending.Error()}
	}
	return Problem{Reason: fmt.Sprintf("the list %q is damaged, so entries may be missing; run %q", name, schema.Of(name).Remedy())}
}

func (p Problem) String() string {
	if p.Repository == "" {
		return p.Reason
	}
	return Name(p.Repository, p.Tag, p.Digest) + ": " + p.Reason
}

// Compare orders problems by repository, tag, and digest.
func (p Problem) Compare(q Problem) int {
	return cmp.Or(cmp.Compare(p.Repository, q.Repository), cmp.Compare(p.Tag, q.Tag), cmp.Compare(p.Digest, q.Digest))
}

// Name returns REPOSITORY[:TAG][@DIGEST]. An empty tag or digest is left out.
func Name(repository, tag string, d digest.Digest) string {
	if tag != "" {
		repository += ":" + tag
	}
	if d != "" {
		repository += "@" + string(d)
	}
	return repository
}

// ImageRef names a repository, a tag, or a manifest. Tag and Digest may be empty.
type ImageRef struct {
	Repository string
	Tag        string
	Digest     digest.Digest
}

// String returns REPOSITORY[:TAG][@DIGEST].
func (r ImageRef) String() string { return Name(r.Repository, r.Tag, r.Digest) }
