package remote_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// When a Client reports content as missing, its callers delete tags or skip the children of an
// index. No other failure may therefore look like missing content.
func TestClientReportsAbsenceOnlyWithProof(t *testing.T) {
	t.Parallel()
	var response atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, response.Load().(string), http.StatusNotFound)
	}))
	t.Cleanup(server.Close)
	d := digest.FromString("content")
	var loginErr error
	client, err := remote.NewClient(remote.ClientOptions{
		URL: server.URL, Credentials: func(context.Context, bool) (string, string, error) { return "", "", loginErr },
	})
	require.NoError(t, err)
	t.Cleanup(client.Close)
	check := func(absent bool) {
		t.Helper()
		_, err := client.Resolve(t.Context(), "app", "1.0")
		require.Error(t, err)
		require.Equal(t, absent, errors.Is(err, images.ErrManifestUnknown), err)
		_, _, err = client.Manifest(t.Context(), "app", d, 4<<20)
		require.Error(t, err)
		require.Equal(t, absent, errors.Is(err, fs.ErrNotExist), err)
	}
	for body, absent := range map[string]bool{
		`{"errors":[{"code":"MANIFEST_UNKNOWN"}]}`: true,
		`{"errors":[{"code":"NAME_UNKNOWN"}]}`:     false,
		`{"errors":[{"code":"TAG_EXPIRED"}]}`:      true,
		`{"errors":[{"code":"NOT_FOUND"}]}`:        false, // The repository cannot be listed either.
		"404 page not found":                       false,
	} {
		response.Store(body)
		check(absent)
	}
	loginErr = fmt.Errorf("the password file: %w", fs.ErrNotExist)
	check(false)
	_, err = client.Blob(t.Context(), "app", images.Reference{Digest: d}, 0)
	require.ErrorContains(t, err, "the password file")
	require.NotErrorIs(t, err, fs.ErrNotExist)
}

func TestSortByPushOrdersVersions(t *testing.T) {
	var want []remote.Tag
	for _, name := range []string{"1-rc", "1", "01.2", "1.2", "1.7.0-rc1", "1.7.0-rc2", "1.7.0", "1.10", "1.10.0", "9", "99999999999999999999", "latest", "v2", "v10"} {
		want = append(want, remote.Tag{Name: name})
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		tags := slices.Clone(want)
		random.Shuffle(len(tags), func(i, j int) { tags[i], tags[j] = tags[j], tags[i] })
		remote.SortByPush(tags)
		require.Equal(t, want, tags)
	}
}

func TestClientRedactsEchoedCredentials(t *testing.T) {
	t.Parallel()
	for _, echoing := range []string{"registry with passwords", "registry with tokens", "token server"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
			switch {
			case token == "":
				w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
				if echoing == "registry with passwords" {
					w.Header().Set("WWW-Authenticate", `Basic realm="r"`)
				}
				w.WriteHeader(http.StatusUnauthorized)
			case r.URL.Path == "/token" && echoing != "token server":
				fmt.Fprint(w, `{"token":"T0KEN"}`)
			default:
				w.WriteHeader(http.StatusForbidden)
				fmt.Fprintf(w, `{"errors":[{"code":"S3CRET","message":"bad %s\nof S3CRET"}]}`, token)
			}
		}))
		t.Cleanup(server.Close)
		client, err := remote.NewClient(remote.ClientOptions{
			URL: server.URL, Credentials: func(context.Context, bool) (string, string, error) { return "us", "S3CRET", nil },
		})
		require.NoError(t, err)
		t.Cleanup(client.Close)
		_, err = client.Tags(t.Context(), "app")
		require.ErrorContains(t, err, "bad [redacted] of [redacted]", echoing)
		require.NotContains(t, strings.ToUpper(err.Error()), "S3CRET", echoing)
	}
}

func TestSignedSchema1ManifestIsNamed(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"schemaVersion":1,"signatures":[{}]}`)
	}))
	t.Cleanup(server.Close)
	client, err := remote.NewClient(remote.ClientOptions{URL: server.URL})
	require.NoError(t, err)
	t.Cleanup(client.Close)
	_, _, err = client.Manifest(t.Context(), "app", digest.FromString(`{"schemaVersion":1}`), 4<<20)
	require.ErrorContains(t, err, "a schema 1 manifest")
}
