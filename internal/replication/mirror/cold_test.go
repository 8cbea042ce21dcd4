package mirror_test

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// blobMethods returns the methods of upstream's requests for blobs since the last call.
func (o *origin) blobMethods() (methods []string) {
	for _, request := range o.takeRequests() {
		if method, path, _ := strings.Cut(request, " "); strings.Contains(path, "/blobs/") {
			methods = append(methods, method)
		}
	}
	return methods
}

func TestColdPullSendsHeadOnlyIfNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		content := imagestest.Random(1000, 1)
		path := "/blobs/" + o.blob(t, "app", content).Digest.String()
		o.blob(t, "other", content)

		require.Equal(t, http.StatusOK, c.do("HEAD", "app"+path).StatusCode)
		require.Equal(t, []string{"HEAD"}, o.blobMethods(), "a HEAD downloads nothing")
		c.gets("app"+path, content)
		require.Equal(t, []string{"GET"}, o.blobMethods())
		c.gets("other"+path, content)
		require.Equal(t, []string{"HEAD"}, o.blobMethods(), "the blob is mounted")

		content = imagestest.Random(1000, 2)
		o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodGet {
				w.(http.Flusher).Flush()
				w.Write(content)
			}
			return r.Method == http.MethodGet
		})
		c.gets("app/blobs/"+o.blob(t, "app", content).Digest.String(), content)
		require.Equal(t, []string{"GET", "HEAD"}, o.blobMethods(), "the response has no length")
	})
}

// While upstream has not answered a GET, its download must not let other requests mount the blob.
func TestUnansweredDownloadConfirmsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, c := virtualProxy(t)
		content := imagestest.Random(1000, 1)
		path := "/blobs/" + o.blob(t, "private", content).Digest.String()
		o.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.Contains(r.URL.Path, "/public/") {
				time.Sleep(10 * time.Second)
			}
			return false
		})
		var clients sync.WaitGroup
		isRefused := func(method string) {
			clients.Go(func() { assert.Equal(t, http.StatusNotFound, c.do(method, "public"+path).StatusCode) })
			time.Sleep(time.Second)
		}
		isRefused("GET")
		c.gets("private"+path, content)
		isRefused("GET")
		isRefused("HEAD")
		clients.Wait()
		require.False(t, slices.Contains(o.blobMethods(), "HEAD"), "the later requests have waited for the download")
	})
}
