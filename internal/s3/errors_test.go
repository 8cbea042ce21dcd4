package s3

import (
	"net"
	"net/http"
	"net/url"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"
)

func TestAdviceNamesTheSetting(t *testing.T) {
	c := &client{location: Location{Bucket: "images"}, endpoint: "https://images.example.test"}
	unknown := func(host string) string {
		return c.explainNetwork(&url.Error{Op: "Get", Err: &net.DNSError{Name: host, IsNotFound: true}})
	}
	require.Contains(t, unknown("images.images.example.test"), "set bucket.addressing to path")
	require.NotContains(t, unknown("images.example.test"), "bucket.addressing")

	for _, code := range []string{"KMS.NotFoundException", "kms:KeyNotFound"} { // from AWS and MinIO
		response := &minio.ErrorResponse{StatusCode: http.StatusBadRequest, Code: code}
		require.Contains(t, c.explainResponse("s3:PutObject", response), "check bucket.encryption")
	}
}
