package denylist

import (
	"fmt"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestRefusalHasNoControlCharacters(t *testing.T) {
	e := Entry{Image: "app", Reason: "one\ntwo\x1b[2J"}
	require.Equal(t, "app is blocked in this registry: one two [2J", e.Refusal().Message)
}

func TestFingerprintsAgreeWithTheirDefinition(t *testing.T) {
	words := rapid.SampledFrom([]string{"a", "b"})
	layers := rapid.SampledFrom([]digest.Digest{"sha256:a", "sha256:b", emptyLayers[1]})
	builds := rapid.Custom(func(t *rapid.T) *Build {
		return &Build{
			Platform: words.Draw(t, "platform"), Settings: words.Draw(t, "settings"),
			DiffIDs: rapid.SliceOfN(layers, 0, 3).Draw(t, "layers"), Commands: rapid.SliceOfN(words, 0, 3).Draw(t, "commands"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		blocked := builds.Draw(t, "blocked")
		copies := New(Entry{Image: ImageName("sha256:1"), Parts: []digest.Digest{blocked.CopyFingerprint()}})
		builtOn := New(Entry{Image: BuiltOnName("sha256:1"), Parts: []digest.Digest{blocked.BaseFingerprint()}})
		for _, b := range append(rapid.SliceOfN(builds, 20, 20).Draw(t, "pushed"), blocked) {
			require.Equal(t, blocked.HasFiles() && fmt.Sprint(b) == fmt.Sprint(blocked), copies.matching(b.Fingerprints()) != nil)
			hasMoreLayers := len(b.DiffIDs) > len(blocked.DiffIDs)
			extends := hasMoreLayers
			if len(b.Commands) > 0 && len(blocked.Commands) > 0 {
				extends = hasPrefix(b.Commands, blocked.Commands) && (hasMoreLayers || len(b.Commands) > len(blocked.Commands))
			}
			require.Equal(t, blocked.HasFiles() && hasPrefix(b.DiffIDs, blocked.DiffIDs) && extends, builtOn.matching(b.Fingerprints()) != nil)
		}
	})
}

// Entries of earlier releases must keep matching.
func TestFingerprintsNeverChange(t *testing.T) {
	b := &Build{Platform: "linux/amd64/v1", DiffIDs: []digest.Digest{"sha256:a"}, Commands: []string{"ADD a"}, Settings: "none"}
	require.EqualValues(t, "copy-v1:41a18cd9087d848439c50c03737bb0b793d65f2a1263167e7f471e186c9cba7b", b.CopyFingerprint())
	require.EqualValues(t, "base-v1:eae50a75ecf9dd1a0934ec6dbf292a4e31f7e5fc9eb0bf2502a74847c2e4008d", b.BaseFingerprint())
}

func hasPrefix[T comparable](list, prefix []T) bool {
	return len(list) >= len(prefix) && slices.Equal(list[:len(prefix)], prefix)
}
