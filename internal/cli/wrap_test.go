package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestWrapKeepsWordsAndCommandsWhole(t *testing.T) {
	for text, want := range map[string][]string{
		"":                                nil,
		"übermäßig groß is too wide":      {"übermäßig groß", "is too wide"},
		`Then run "fsck --repair -q". Go`: {"Then run", `"fsck --repair -q".`, "Go"},
		`a lone " quote breaks`:           {`a lone " quote`, "breaks"},
	} {
		assert.Equal(t, want, wrapLines(text, 14), text)
	}
}
