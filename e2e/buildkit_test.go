//go:build e2e

package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// step is a recorded BuildKit request with its response.
type step struct {
	Method, Path, Accept, Type string
	Text, Base64               string // the body, in one of the two encodings
	Status                     int
	// Answer is a placeholder for the upload location that the response returns. Later recorded
	// requests use this placeholder in their paths.
	Answer string
}

func (s step) body(t *testing.T) []byte {
	t.Helper()
	if s.Base64 == "" {
		return []byte(s.Text)
	}
	b, err := base64.StdEncoding.DecodeString(s.Base64)
	require.NoError(t, err)
	return b
}

// replay repeats recorded requests. Each response must have the recorded status, and its content
// must match either its digest or the content of an earlier step.
type replay struct {
	t       *testing.T
	p       *process
	uploads map[string]*url.URL
	put     map[string][]byte // by path
}

var (
	uploadPath = regexp.MustCompile(`^(\{upload \d+\})(?:\?(.*))?$`)
	inPath     = regexp.MustCompile(`sha256:[0-9a-f]{64}$`)
)

func (r *replay) address(s step) string {
	m := uploadPath.FindStringSubmatch(s.Path)
	if m == nil {
		return r.p.url(s.Path)
	}
	at := r.uploads[m[1]]
	require.NotNil(r.t, at, "%s has not begun", m[1])
	l := *at
	if m[2] != "" {
		l.RawQuery = strings.TrimPrefix(l.RawQuery+"&"+m[2], "&")
	}
	return l.String()
}

func (r *replay) do(s step) {
	r.t.Helper()
	body := s.body(r.t)
	resp, err := registrytest.New(r.t, "").TryExpect(s.Status, s.Method, r.address(s), bytes.NewReader(body), "Accept", s.Accept, "Content-Type", s.Type)
	require.NoError(r.t, err)
	got := resp.Content
	switch {
	case s.Answer != "":
		r.uploads[s.Answer], err = resp.Location()
		require.NoError(r.t, err)
	case s.Method == http.MethodPut:
		r.put[s.Path] = body
	case s.Method == http.MethodGet && s.Status == http.StatusOK:
		if digest := inPath.FindString(s.Path); digest != "" {
			require.Equal(r.t, digest, fmt.Sprintf("sha256:%x", sha256.Sum256(got)))
		}
		if want, ok := r.put[s.Path]; ok {
			require.Equal(r.t, string(want), string(got))
		}
	}
}

// A BuildKit cache is either an index whose entries are layers, or a manifest with a custom config
// type. The file testdata/buildkit-cache.json contains recorded requests: BuildKit 0.34 exports
// both kinds of cache after a build, and then a fresh BuildKit imports them.
func TestBuildKitCache(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/buildkit-cache.json")
	require.NoError(t, err)
	var captures []struct {
		Name  string
		Steps []step
	}
	require.NoError(t, json.Unmarshal(text, &captures))
	require.NotEmpty(t, captures)
	p := serve(t, "--data", t.TempDir())
	for _, c := range captures {
		t.Run(c.Name, func(t *testing.T) {
			r := replay{t: t, p: p, uploads: map[string]*url.URL{}, put: map[string][]byte{}}
			for _, s := range c.Steps {
				r.do(s)
			}
		})
	}
}
