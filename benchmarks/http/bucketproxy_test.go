package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSkippedDayAgesOnlyExistingObjects(t *testing.T) {
	const listing = "<LastModified>%s</LastModified><LastModified>2999-01-01T00:00:00.000Z</LastModified>"
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, listing, "2001-01-02T12:00:00.000Z")
	}))
	defer bucket.Close()
	endpoint, err := url.Parse(bucket.URL)
	require.NoError(t, err)
	proxy := newBucketProxy(endpoint)
	get := func(path string) string {
		response := httptest.NewRecorder()
		proxy.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		return response.Body.String()
	}

	original := get("/bucket/?list-type=2")
	proxy.skipDay()
	require.Equal(t, fmt.Sprintf(listing, "2001-01-01T12:00:00Z"), get("/bucket/?list-type=2"))
	require.Equal(t, original, get("/bucket/object"))
}
