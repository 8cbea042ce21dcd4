package inspect

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// PlatformChange describes a platform of one or both of two compared images.
type PlatformChange struct {
	Name string `json:"name"` // as in the second image, unless that lacks the platform
	// A platform has changed if its manifests have different digests.
	Change string `json:"change" jsonschema:"enum=same,enum=changed,enum=added,enum=removed"`
}

// ComparePlatforms lists the platforms of to, and then those that only from has.
func ComparePlatforms(from, to []Platform) (changes []PlatformChange) {
	from = slices.Clone(from)
	for _, p := range to {
		change := "added"
		if i := slices.IndexFunc(from, p.hasSamePlatform); i >= 0 {
			change = "changed"
			if from[i].Digest == p.Digest {
				change = "same"
			}
			from = slices.Delete(from, i, i+1)
		}
		changes = append(changes, PlatformChange{p.Name, change})
	}
	for _, p := range from {
		changes = append(changes, PlatformChange{p.Name, "removed"})
	}
	return changes
}

func (p Platform) hasSamePlatform(other Platform) bool {
	return p.Name == other.Name || (p.spec.OS != "" && images.PlatformKey(&p.spec) == images.PlatformKey(&other.spec))
}

// CommonPlatform returns the platform that a comparison shows first, or "" if the images have none
// in common. It prefers a platform that has changed, and among equals linux/amd64.
func CommonPlatform(changes []PlatformChange) string {
	for _, change := range []string{"changed", "same"} {
		if usual := (PlatformChange{"linux/amd64", change}); slices.Contains(changes, usual) {
			return usual.Name
		}
		if i := slices.IndexFunc(changes, func(c PlatformChange) bool { return c.Change == change }); i >= 0 {
			return changes[i].Name
		}
	}
	return ""
}
