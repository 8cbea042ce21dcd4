package blockadmin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

func nameOf(repository string, tags []string, d digest.Digest) string {
	if len(tags) > 0 {
		return images.Name(repository, tags[0], d)
	}
	return images.Name(repository, "", d)
}

// maxNames limits the names in one message.
const maxNames = 20

// names lists what the user may see, and counts the rest.
type names struct {
	shown  []string
	hidden int
}

func (n *names) add(name string, isVisible bool) {
	if isVisible {
		n.shown = append(n.shown, name)
	} else {
		n.hidden++
	}
}

func (n names) isEmpty() bool { return len(n.shown)+n.hidden == 0 }

func (n names) String() string {
	parts := slices.Clone(n.shown[:min(len(n.shown), maxNames)])
	if more := len(n.shown) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("%d more", more))
	}
	if n.hidden > 0 {
		parts = append(parts, fmt.Sprintf("%d that you may not pull", n.hidden))
	}
	return strings.Join(parts, ", ")
}
