package s3

import (
	"net/http"
	"sync/atomic"
)

// KeepsVersions reports whether the bucket is known to have versioning, so that it still stores
// deleted content. The client learns this only when one of its deletions leaves a delete marker.
func KeepsVersions(c Client) bool {
	own, ok := c.(*client)
	return ok && own.versions.found.Load()
}

// versionDetector is an HTTP transport that detects whether a bucket has versioning. It looks for
// the delete-marker header in responses to DELETE requests, because minio-go discards that header.
// Unlike GetBucketVersioning, this method needs no additional permission.
type versionDetector struct {
	http.RoundTripper
	found atomic.Bool
}

func (d *versionDetector) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := d.RoundTripper.RoundTrip(r)
	if err == nil && r.Method == http.MethodDelete && response.Header.Get("X-Amz-Delete-Marker") == "true" {
		d.found.Store(true)
	}
	return response, err
}
