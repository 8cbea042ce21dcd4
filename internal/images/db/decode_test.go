package db

import (
	stdjson "encoding/json"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

func jsonList(entry string, n int) string {
	return "[" + strings.Repeat(entry+",", n-1) + entry + "]"
}

func TestDecodersStopAtTheLimit(t *testing.T) {
	for field, entry := range map[string]string{"layers": "{}", "blobs": "null", "manifests": "{}"} {
		content := []byte(`{"schemaVersion":2,"` + field + `":` + jsonList(entry, 2*maxReferences) + `}`)
		var strict, lenient parsed
		require.ErrorIs(t, unmarshal(content, &strict), errTooManyReferences)
		require.NoError(t, unmarshalLeniently(content, &lenient))
		for _, p := range []parsed{strict, lenient} {
			require.Less(t, len(p.Layers)+len(p.Blobs)+len(p.Manifests), maxReferences+10)
		}
		_, err := ParseDocument(content, "")
		require.ErrorContains(t, err, errTooManyReferences.Error())
	}
}

func TestOnlyReferencesAreLimited(t *testing.T) {
	descriptor := `{"digest":"` + digest.FromString("").String() + `"}`
	start := `{"schemaVersion":2,"config":` + descriptor + `,"subject":` + descriptor
	tooMany := jsonList("{}", 2*maxReferences)

	content := start + `,"Layers":` + tooMany + `,"layers":` + jsonList(descriptor, maxReferences) + `}`
	doc, err := parse([]byte(content), v1.MediaTypeImageManifest, true, &Validation{})
	require.NoError(t, err)
	require.Len(t, doc.Layers, maxReferences)

	doc, err = ParseDocument([]byte(start+`,"layers":`+tooMany+`,"layers":[`+descriptor+`]}`), "")
	require.NoError(t, err)
	require.Len(t, doc.Layers, 1)
}

func FuzzLenientDecoderMatchesTheStandardOne(f *testing.F) {
	f.Add(`{"layers":[{"size":1},{}],"LAYERS":[{"digest":"a"}],"config":{}}`)
	f.Add(`{"manifests":[],"blobs":[null],"blobs":null,"fsLayers":[]}`)
	f.Add(`{"layers":[1]}`)
	f.Fuzz(func(t *testing.T, content string) {
		if strings.Count(content, ",") >= maxReferences {
			t.Skip()
		}
		var want, got parsed
		err := unmarshalLeniently([]byte(content), &got)
		require.Equal(t, stdjson.Unmarshal([]byte(content), &want) == nil, err == nil)
		if err == nil {
			require.Equal(t, want, got)
		}
	})
}
