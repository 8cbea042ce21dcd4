package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

func TestAccessThatRequestsNeed(t *testing.T) {
	var asked []Access
	g := newRegistry(t, func(o *Options) {
		o.Authorize = func(_ *http.Request, access []Access) (Grant, error) {
			asked = slices.Clone(access)
			return Grant{User: "me"}, nil
		}
	})
	d := digest.FromString("x").String()
	for request, want := range map[string]string{
		"GET /v2/":                                         "[]",
		"GET /v2/_catalog":                                 "[{registry catalog *}]",
		"GET /v2/a/b/tags/list":                            "[{repository a/b pull}]",
		"HEAD /v2/a/b/manifests/v":                         "[{repository a/b pull}]",
		"GET /v2/a/b/blobs/" + d:                           "[{repository a/b pull}]",
		"GET /v2/a/b/referrers/" + d:                       "[{repository a/b pull}]",
		"PUT /v2/a/b/manifests/v":                          "[{repository a/b pull} {repository a/b push}]",
		"DELETE /v2/a/b/manifests/v":                       "[{repository a/b delete}]",
		"DELETE /v2/a/b/blobs/" + d:                        "[{repository a/b delete}]",
		"POST /v2/a/b/blobs/uploads/":                      "[{repository a/b pull} {repository a/b push}]",
		"GET /v2/a/b/blobs/uploads/x":                      "[{repository a/b pull} {repository a/b push}]",
		"DELETE /v2/a/b/blobs/uploads/x":                   "[{repository a/b pull} {repository a/b push}]",
		"POST /v2/a/b/blobs/uploads/?mount=" + d:           "[{registry blobs pull}]",
		"POST /v2/a/b/blobs/uploads/?from=c&mount=" + d:    "[{repository a/b pull} {repository a/b push} {repository c pull}]",
		"POST /v2/a/b/blobs/uploads/?from=%3F&mount=" + d:  "[{repository a/b pull} {repository a/b push}]",
		"POST /v2/a/b/blobs/uploads/?from=c":               "[{repository a/b pull} {repository a/b push}]",
		"GET /v2/a/b/tags/list?from=c&mount=sha256:not-it": "[{repository a/b pull}]",
	} {
		method, path, _ := strings.Cut(request, " ")
		asked = []Access{{Type: "nothing", Name: "was", Action: "asked"}}
		g.do(method, path, nil)
		require.Equal(t, want, strings.ReplaceAll(fmt.Sprint(asked), "  false}", "}"), request)
	}
}

func TestEveryChangeNeedsItsPermission(t *testing.T) {
	var missing string
	g := newRegistry(t, func(o *Options) {
		o.Authorize = func(_ *http.Request, access []Access) (Grant, error) {
			if slices.Contains(access, Access{Type: "repository", Name: "a", Action: missing}) {
				return Grant{}, &Refusal{Status: http.StatusForbidden}
			}
			return Grant{}, nil
		}
	})
	paths := map[kind]string{
		kindManifest: "manifests/v", kindBlob: "blobs/" + g.blob("a", "x").String(), kindUploads: "blobs/uploads/", kindUpload: "blobs/uploads/x",
	}
	for endpoint, supported := range methods {
		for _, method := range supported {
			if method == http.MethodGet || method == http.MethodHead {
				continue
			}
			require.Contains(t, paths, endpoint)
			missing = "push"
			if method == http.MethodDelete && endpoint != kindUpload {
				missing = "delete"
			}
			g.refuses(g.do(method, "/v2/a/"+paths[endpoint], nil), http.StatusForbidden, "DENIED")
		}
	}
}

func TestRefusals(t *testing.T) {
	var refuse func(access []Access) error
	g := newRegistry(t, func(o *Options) {
		o.Authorize = func(_ *http.Request, access []Access) (Grant, error) { return Grant{}, refuse(access) }
	})
	refuse = func([]Access) error { return nil }
	d := g.blob("secret", "layer").String()
	for _, test := range []struct {
		refusal error
		status  int
		code    string
	}{
		{&Refusal{Header: http.Header{"WWW-Authenticate": {`Basic realm="r"`}}}, 401, "UNAUTHORIZED"},
		{fmt.Errorf("wrapped: %w", &Refusal{Status: 403, Message: "not you"}), 403, "DENIED"},
		{&Refusal{Status: 429, Header: http.Header{"Retry-After": {"9"}}, Message: "too fast"}, 429, "TOOMANYREQUESTS"},
		{errors.New("the file of passwords is gone"), 500, "UNKNOWN"},
		{errUnreachable, 503, "UNAVAILABLE"},
	} {
		refuse = func([]Access) error { return test.refusal }
		for _, path := range []string{"/v2/", "/v2/_catalog", "/v2/secret/blobs/" + d, "/v2/secret/tags/list"} {
			a := g.do("GET", path, nil)
			g.refuses(a, test.status, test.code)
			if test.status == 401 {
				require.Equal(t, `Basic realm="r"`, a.Header.Get("WWW-Authenticate"))
			}
			require.NotContains(t, a.Text(), "file of passwords")
		}
		// Authorization comes before the digest is validated.
		g.refuses(g.do("GET", "/v2/secret/blobs/sha256:x", nil), test.status, test.code)
	}
	// A mount from a repository that the user may not pull from falls back to an upload.
	refuse = func(access []Access) error {
		if slices.Contains(access, Access{Type: "repository", Name: "secret", Action: "pull"}) || slices.Contains(access, PullAny) {
			return &Refusal{}
		}
		return nil
	}
	require.Equal(t, http.StatusAccepted, g.do("POST", "/v2/a/blobs/uploads/?mount="+d+"&from=secret", nil).StatusCode)
	require.Equal(t, http.StatusAccepted, g.do("POST", "/v2/a/blobs/uploads/?mount="+d, nil).StatusCode)
	g.refuses(g.do("GET", "/v2/a/blobs/"+d, nil), http.StatusNotFound, "BLOB_UNKNOWN")
	// A user who may not push is denied only once, so that the audit log has one entry.
	denied := 0
	refuse = func([]Access) error {
		denied++
		return &Refusal{Status: http.StatusForbidden}
	}
	g.refuses(g.do("POST", "/v2/a/blobs/uploads/?mount="+d+"&from=secret", nil), http.StatusForbidden, "DENIED")
	require.Equal(t, 1, denied)
}

func TestReadOnlyAndWithoutDeletion(t *testing.T) {
	d := digest.FromString("x").String()
	changes := []string{"PUT /v2/a/manifests/v", "POST /v2/a/blobs/uploads/", "PATCH /v2/a/blobs/uploads/x", "PUT /v2/a/blobs/uploads/x", "DELETE /v2/a/blobs/uploads/x"}
	deletions := []string{"DELETE /v2/a/manifests/v", "DELETE /v2/a/manifests/" + d, "DELETE /v2/a/blobs/" + d}
	readOnly := newRegistry(t, func(o *Options) {
		o.WhyRefused = func(policy.Action) string { return "this registry is read-only" }
	})
	noDelete := newRegistry(t, func(o *Options) {
		o.WhyRefused = func(a policy.Action) string {
			return map[policy.Action]string{policy.Delete: "deletion is disabled"}[a]
		}
	})
	for _, request := range append(changes, deletions...) {
		method, path, _ := strings.Cut(request, " ")
		a := readOnly.do(method, path, nil)
		readOnly.refuses(a, http.StatusMethodNotAllowed, "UNSUPPORTED")
		require.NotContains(t, a.Header.Get("Allow"), method)
		if slices.Contains(deletions, request) {
			a = noDelete.do(method, path, nil)
			noDelete.refuses(a, http.StatusMethodNotAllowed, "UNSUPPORTED")
			require.NotContains(t, a.Header.Get("Allow"), method)
		}
	}
	require.Equal(t, http.StatusOK, readOnly.do("GET", "/v2/", nil).StatusCode)
	require.Equal(t, http.StatusNoContent, noDelete.do("DELETE", noDelete.start("a", ""), nil).StatusCode, "uploads can be cancelled")
}

func TestEvents(t *testing.T) {
	g := newRegistry(t, func(o *Options) {
		o.Authorize = func(*http.Request, []Access) (Grant, error) { return Grant{User: "me"}, nil }
	})
	expect := func(want ...Event) {
		t.Helper()
		g.mu.Lock()
		defer g.mu.Unlock()
		for i := range want {
			want[i].Repository, want[i].User = "a", "me"
		}
		require.Equal(t, want, g.events)
		g.events = nil
	}
	config := digest.FromString("{}")
	content := g.image("a")
	expect(Event{Action: ActionPush, Digest: config, Size: 2, Blob: true, MediaType: blobType})
	d := g.push("a", "v", content, v1.MediaTypeImageManifest)
	manifest := Event{Action: ActionPush, Digest: d, Tags: []string{"v"}, Size: int64(len(content)), MediaType: v1.MediaTypeImageManifest}
	expect(manifest)
	g.do("GET", "/v2/a/manifests/v", nil)
	manifest.Action = ActionPull
	expect(manifest)
	g.do("HEAD", "/v2/a/manifests/"+d.String(), nil)
	manifest.Tags = nil
	expect(manifest)
	g.do("GET", "/v2/a/blobs/"+config.String(), nil)
	expect(Event{Action: ActionPull, Digest: config, Size: 2, Blob: true, MediaType: blobType})
	g.do("GET", "/v2/a/manifests/none", nil)
	g.do("DELETE", "/v2/a/blobs/"+config.String(), nil)
	expect() // a refused request causes no event
	g.do("DELETE", "/v2/a/manifests/v", nil)
	expect(Event{Action: ActionDelete, Digest: d, Tags: []string{"v"}})
	g.do("DELETE", "/v2/a/manifests/"+d.String(), nil)
	expect(Event{Action: ActionDelete, Digest: d})
	signature := "sha256-" + d.Encoded() + ".sig" // deleted together with its image
	for _, tag := range []string{"w", "v", signature} {
		g.push("a", tag, content, v1.MediaTypeImageManifest)
	}
	g.do("DELETE", "/v2/a/manifests/w", nil)
	g.events = nil
	require.Equal(t, http.StatusAccepted, g.do("DELETE", "/v2/a/manifests/"+d.String(), nil).StatusCode)
	expect(Event{Action: ActionDelete, Digest: d}, Event{Action: ActionDelete, Digest: d, Tags: []string{signature, "v"}})
}

func TestErrorsHaveTheirCodes(t *testing.T) {
	g := newRegistry(t)
	for _, test := range []struct {
		err    error
		status int
		code   string
	}{
		{images.ErrNameInvalid, 400, "NAME_INVALID"},
		{images.ErrNameUnknown, 404, "NAME_UNKNOWN"},
		{images.ErrTagInvalid, 400, "MANIFEST_INVALID"},
		{images.ErrTagUnknown, 404, "MANIFEST_UNKNOWN"},
		{images.ErrManifestUnknown, 404, "MANIFEST_UNKNOWN"},
		{images.ErrManifestInvalid, 400, "MANIFEST_INVALID"},
		{images.ErrTooLarge, 413, "MANIFEST_INVALID"},
		{images.ErrBlobUnknown, 404, "BLOB_UNKNOWN"},
		{images.ErrUploadUnknown, 404, "BLOB_UPLOAD_UNKNOWN"},
		{images.ErrDigestInvalid, 400, "DIGEST_INVALID"},
		{images.ErrDigestMismatch, 400, "DIGEST_INVALID"},
		{images.ErrPrecondition, 412, "DENIED"},
		{images.ErrDenied, 403, "DENIED"},
		{images.ErrBeingDeleted, 503, "UNAVAILABLE"},
		{&images.InUseError{User: images.UnfinishedPush}, 503, "UNAVAILABLE"},
		{errUnreachable, 503, "UNAVAILABLE"},
		{errors.New("a bug"), 500, "UNKNOWN"},
		{context.DeadlineExceeded, 503, "UNAVAILABLE"},
	} {
		g.store.fail = fmt.Errorf("around: %w\nand below", test.err)
		for _, request := range []string{"GET /v2/a/tags/list", "GET /v2/a/blobs/" + digest.FromString("x").String(), "PUT /v2/a/manifests/v"} {
			method, path, _ := strings.Cut(request, " ")
			a := g.do(method, path, strings.NewReader("{}"))
			require.NotNil(t, g.refuses(a, test.status, test.code), "the name is in the detail")
			require.NotContains(t, a.Text(), "10.0.0.1")
			if test.status == 503 {
				require.Equal(t, "5", a.Header.Get("Retry-After"))
			}
		}
	}
	require.Contains(t, g.log.String(), "a bug")
	require.Contains(t, g.log.String(), "path=/v2/a/tags/list")
}

func TestPanicsAreLoggedWithTheirRequest(t *testing.T) {
	g := newRegistry(t, func(o *Options) {
		o.Event = func(*http.Request, Event) { panic("a mistake") }
	})
	a := g.do("POST", "/v2/a/blobs/uploads/?digest="+digest.FromString("x").String(), strings.NewReader("x"))
	g.refuses(a, http.StatusInternalServerError, "UNKNOWN")
	require.NotContains(t, a.Text(), "a mistake")
	require.Empty(t, a.Header.Get("Location"))
	for _, want := range []string{"a mistake", "level=ERROR", "path=/v2/a/blobs/uploads/", "hooks_test.go"} {
		require.Contains(t, g.log.String(), want)
	}
	// If the response has already started, the connection is closed.
	_, err := g.client.Get(g.url + "/v2/a/blobs/" + digest.FromString("x").String())
	require.Error(t, err)
}
