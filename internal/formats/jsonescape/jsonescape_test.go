package jsonescape

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestControls(t *testing.T) {
	require.Equal(t, "[\n\t\"é\\u202e\\u2066\\u009b\"]", string(Controls([]byte("[\n\t\"é\u202e\u2066\u009b\"]"))))
}

func FuzzControlsKeepsTheValue(f *testing.F) {
	f.Add("a\\\u202e\"\x7f\n😀")
	f.Fuzz(func(t *testing.T, text string) {
		document, err := json.Marshal(text)
		require.NoError(t, err)
		escaped := string(Controls(document))
		require.JSONEq(t, string(document), escaped)
		require.NotContains(t, escaped, "\u202e")
	})
}
