package mirror_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// refuses answers the requests whose path contains the given text with a registry's error.
func refuses(path string, status int, code string) fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, path) {
			return false
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"errors":[{"code":%q,"message":"it is vulnerable"}]}`, code)
		return true
	}
}

func TestRefusalIsPassedOn(t *testing.T) {
	t.Parallel()
	for code, status := range map[string]int{"DENIED": http.StatusForbidden, "PROJECTPOLICYVIOLATION": http.StatusPreconditionFailed} {
		o := newOrigin(t)
		platform := imagestest.PutImage(t, o.Store, "app", 1)
		index := imagestest.PutIndex(t, o.Store, "app", "1", platform)
		m := newMirror(t, o.url)
		paths := []string{"app/manifests/1", "app/manifests/" + string(index.Digest), "app/manifests/" + string(platform.Digest)}
		m.gets(paths[0], index.Content)
		m.gets(paths[2], platform.Content)

		o.setFault(refuses("/manifests/", status, code))
		for _, path := range paths {
			require.Contains(t, string(m.refused(path, http.StatusForbidden, "DENIED").body), "it is vulnerable")
		}
		o.setFault(respondsWith(http.StatusInternalServerError))
		for _, path := range paths {
			require.Equal(t, http.StatusBadGateway, m.do("GET", path).StatusCode, "an outage must not lift the refusal")
		}
		o.setFault(nil)
		m.gets(paths[0], index.Content)
	}
}

func TestRefusalOfAnUncachedTagCoversItsCachedImage(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	image := imagestest.PutImage(t, o.Store, "app", 1, "1")
	m := newMirror(t, o.url)
	byDigest := "app/manifests/" + string(image.Digest)
	m.gets(byDigest, image.Content)
	o.setFault(refuses("/manifests/", http.StatusForbidden, "DENIED"))
	m.refused("app/manifests/1", http.StatusForbidden, "DENIED")
	m.refused(byDigest, http.StatusForbidden, "DENIED")
}

func TestRefusalOfAMovedTagKeepsTheOldImage(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	old := imagestest.PutImage(t, o.Store, "app", 1, "1")
	m := newMirror(t, o.url)
	m.gets("app/manifests/1", old.Content)
	o.setFault(refuses("/manifests/1", http.StatusForbidden, "DENIED"))
	m.refused("app/manifests/1", http.StatusForbidden, "DENIED")
	o.setFault(respondsWith(http.StatusInternalServerError))
	m.gets("app/manifests/"+string(old.Digest), old.Content)
}

// ECR responds to every request with 403 DENIED once a password has expired.
func TestRejectedLoginIsAnOutage(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	image := imagestest.PutImage(t, o.Store, "app", 1, "1")
	m := newMirror(t, o.url)
	m.gets("app/manifests/1", image.Content)
	o.setFault(refuses("/v2/", http.StatusForbidden, "DENIED"))
	m.gets("app/manifests/1", image.Content)
}

// The cache may hold the only reachable copy, so it stays unless the login is known to work.
func TestUnconfirmedLoginIsAnOutage(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	image := imagestest.PutImage(t, o.Store, "app", 1, "1")
	m := newMirror(t, o.url)
	m.gets("app/manifests/1", image.Content)
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		return refuses("/manifests/", http.StatusForbidden, "DENIED")(w, r) || respondsWith(http.StatusInternalServerError)(w, r)
	})
	m.gets("app/manifests/1", image.Content)
}
