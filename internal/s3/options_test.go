package s3_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// recorder answers every request with success, without using the network.
type recorder struct {
	last   *http.Request
	header http.Header // of the responses
}

func (r *recorder) RoundTrip(request *http.Request) (*http.Response, error) {
	r.last = request
	w := httptest.NewRecorder()
	for name, values := range r.header {
		w.Header()[name] = values
	}
	switch {
	case request.Method == http.MethodDelete:
		w.WriteHeader(http.StatusNoContent)
	case request.URL.Query().Has("uploads"):
		w.WriteString("<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	}
	return w.Result(), nil
}

func (r *recorder) client(t *testing.T, opt s3.Options) s3.Client {
	c, err := s3.NewWithTransport(opt, r)
	require.NoError(t, err)
	return c
}

func useStaticKeys(t *testing.T) {
	s3.ClearEnvironment(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr3t")
}

func TestHosts(t *testing.T) {
	useStaticKeys(t)
	const private = "bucket.vpce-1a2b.s3.eu-west-1.vpce.amazonaws.com"
	for want, opt := range map[string]s3.Options{
		"images.s3.eu-west-1.amazonaws.com/a":           {Region: "eu-west-1"},
		"images.s3.eu-west-2.amazonaws.com/a":           {Endpoint: "https://s3.eu-west-2.amazonaws.com"},
		"images.s3.dualstack.eu-west-2.amazonaws.com/a": {Endpoint: "https://s3.dualstack.eu-west-2.amazonaws.com"},
		"images.s3.ap-southeast-99.amazonaws.com/a":     {Region: "ap-southeast-99"},
		"images.s3.eusc-de-east-1.amazonaws.eu/a":       {Region: "eusc-de-east-1"},
		"images.s3.cn-north-1.amazonaws.com.cn/a":       {Region: "cn-north-1"},
		"images.s3.us-gov-west-1.amazonaws.com/a":       {Region: "us-gov-west-1"},
		"images.s3-fips.us-east-2.amazonaws.com/a":      {Endpoint: "https://s3-fips.us-east-2.amazonaws.com", Region: "us-east-2"},
		"images." + private + "/a":                      {Endpoint: "https://" + private, Region: "eu-west-1"},
		"s3.eu-west-1.amazonaws.com/my.images/a":        {URL: "s3://my.images", Region: "eu-west-1"},
		"s3.eu-west-1.amazonaws.com/images/a":           {Region: "eu-west-1", Addressing: "path"},
		"s3.example.com/images/a":                       {Endpoint: "https://s3.example.com", Region: "eu-west-1"},
		"images.s3.example.com/a":                       {Endpoint: "https://s3.example.com", Region: "eu-west-1", Addressing: "virtual"},
	} {
		if opt.URL == "" {
			opt.URL = "s3://images"
		}
		r := new(recorder)
		require.NoError(t, r.client(t, opt).Put(t.Context(), "a", nil), want)
		require.Equal(t, "https://"+want, r.last.URL.String())
	}

	t.Setenv("AWS_USE_DUALSTACK_ENDPOINT", "true")
	r := new(recorder)
	require.NoError(t, r.client(t, s3.Options{URL: "s3://images", Region: "eu-west-1"}).Put(t.Context(), "a", nil))
	require.Equal(t, "images.s3.dualstack.eu-west-1.amazonaws.com", r.last.URL.Host)
}

// AWS expects the headers when an object or a multipart upload is created, and refuses them for a
// part.
func TestEncryptionHeaders(t *testing.T) {
	useStaticKeys(t)
	const key = "arn:aws:kms:eu-west-1:111122223333:key/1234"
	for setting, want := range map[string][2]string{"": {}, "AES256": {"AES256"}, "aws:kms": {"aws:kms"}, key: {"aws:kms", key}} {
		r := new(recorder)
		c := r.client(t, s3.Options{URL: "s3://images", Region: "eu-west-1", Encryption: setting})
		sent := func() [2]string {
			return [2]string{r.last.Header.Get("X-Amz-Server-Side-Encryption"), r.last.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id")}
		}
		require.NoError(t, c.Put(t.Context(), "a", nil))
		require.Equal(t, want, sent())
		u, err := c.StartUpload(t.Context(), "b")
		require.NoError(t, err)
		require.Equal(t, want, sent())
		_, err = c.PutPart(t.Context(), u, 1, []byte("x"))
		require.NoError(t, err)
		require.Zero(t, sent())
	}
	_, err := s3.New(s3.Options{URL: "s3://images", Encryption: "yes"})
	require.ErrorContains(t, err, "expected AES256")
}

func TestDeleteMarkerShowsVersioning(t *testing.T) {
	useStaticKeys(t)
	r := new(recorder)
	c := r.client(t, s3.Options{URL: "s3://images", Region: "eu-west-1"})
	require.NoError(t, c.Delete(t.Context(), "a"))
	require.False(t, s3.KeepsVersions(c))
	r.header = http.Header{"X-Amz-Delete-Marker": {"true"}}
	require.NoError(t, c.Delete(t.Context(), "a"))
	require.True(t, s3.KeepsVersions(c))
}
