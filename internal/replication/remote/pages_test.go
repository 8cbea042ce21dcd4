package remote

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOtherJSONIsNotAnEmptyTagList(t *testing.T) {
	for content, want := range map[string][]string{`{"name":"app","tags":["v1"]}`: {"v1"}, `{"tags":null}`: nil, `{"name":"app"}`: nil} {
		tags, err := parseTagList([]byte(content))
		require.NoError(t, err, content)
		require.Equal(t, want, tags, content)
	}
	for _, content := range []string{`{"status":"maintenance"}`, `{}`, `null`, `[]`, `{"tags":1}`} {
		_, err := parseTagList([]byte(content))
		require.Error(t, err, content)
	}
}

func TestLongTagListLosesOnlyItsManifests(t *testing.T) {
	manifests := strings.Repeat(`"sha256:0":{"tag":[]},`, 1000)
	short, err := withoutManifests(strings.NewReader(`{"child":["a"],"manifest":{`+manifests+`"":{}},"tags":["v1"]}`), 100)
	require.NoError(t, err)
	require.JSONEq(t, `{"child":["a"],"tags":["v1"]}`, string(short))
	long := `"` + strings.Repeat("x", 1000) + `"`
	for _, content := range []string{`{"manifest":{` + manifests, `{"manifest":{"a":` + long + `}}`, `{"tags":[` + long + `]}`, `{"manifest":[]}`, `<html>`} {
		_, err := withoutManifests(strings.NewReader(content), 100)
		require.Error(t, err, content)
	}
}
