package s3

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
)

// HasVersions reports whether the bucket stores a current or noncurrent version of an object whose
// key begins with prefix. It returns false for a server that has no versions.
func HasVersions(ctx context.Context, c Client, prefix string) (found bool, err error) {
	own, ok := c.(*client)
	if !ok {
		return false, nil
	}
	const permission = "s3:ListBucketVersions"
	err = own.backOff(ctx, func() error {
		watched, dog := startWatchdog(ctx, stallTimeout)
		defer dog.close()
		opt := minio.ListObjectsOptions{Prefix: own.location.key("") + prefix, Recursive: true, WithVersions: true}
		for o := range own.core.ListObjectsIter(watched, own.location.Bucket, opt) {
			switch {
			case minio.ToErrorResponse(o.Err).StatusCode == http.StatusNotImplemented:
				return nil
			case o.Err != nil:
				return own.explain(ctx, permission, prefix, o.Err)
			case !o.IsDeleteMarker:
				found = true
				return nil
			}
		}
		return own.explain(ctx, permission, prefix, watched.Err())
	})
	return found, err
}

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
