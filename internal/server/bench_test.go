package server_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

// BenchmarkHandler serves small requests without a network, on an embedded node.
func BenchmarkHandler(b *testing.B) {
	r := configFile{}.start(b)
	image := pushImage(b, r.url, "", "app", "1")
	for name, path := range map[string]string{
		"base": "/v2/", "unknown": "/other", "digest": "/v2/app/manifests/" + image, "tag": "/v2/app/manifests/1", "health": "/livez", "page": "/ui/assets/style.css",
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				q := httptest.NewRequestWithContext(b.Context(), http.MethodGet, path, http.NoBody)
				q.Host = "localhost"
				w := httptest.NewRecorder()
				r.Handler().ServeHTTP(w, q)
				require.Less(b, w.Code, http.StatusInternalServerError)
			}
		})
	}
}
