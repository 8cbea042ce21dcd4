package s3_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
)

func TestObjectsStayBelowThePrefix(t *testing.T) {
	server, ctx := s3test.NewServer(t), t.Context()
	c := server.Client(t)
	server.Options.URL += "-2"
	require.NoError(t, server.Client(t).Put(ctx, "other", []byte("x")))
	require.NoError(t, c.Put(ctx, "a/b", []byte("content")))
	require.NoError(t, c.Put(ctx, "empty", nil))

	var keys []string
	require.NoError(t, c.List(ctx, "", func(o s3.Object) error { keys = append(keys, o.Key); return nil }))
	require.Equal(t, []string{"a/b", "empty"}, keys)
	content, err := s3.Read(ctx, c, "a/b", 7)
	require.NoError(t, err)
	require.Equal(t, "content", string(content))
	_, err = s3.Read(ctx, c, "a/b", 6)
	require.ErrorContains(t, err, "at most 6")

	require.NoError(t, c.Delete(ctx, "a/b"))
	require.NoError(t, c.Delete(ctx, "a/b"))
	_, err = s3.Read(ctx, c, "a/b", 7)
	require.ErrorIs(t, err, s3.ErrNotFound)
	require.NotErrorIs(t, err, s3.ErrUnavailable)
}

func TestCanceledListingFails(t *testing.T) {
	c := s3test.NewServer(t).Client(t)
	require.NoError(t, c.Put(t.Context(), "a", nil))
	ctx, cancel := context.WithCancel(t.Context())
	require.ErrorIs(t, c.List(ctx, "", func(s3.Object) error { cancel(); return nil }), context.Canceled)
}

func TestBrokenDownloadContinues(t *testing.T) {
	server := s3test.NewServer(t)
	c, content := server.Client(t), bytes.Repeat([]byte("0123456789"), 100)
	require.NoError(t, c.Put(t.Context(), "a", content))
	server.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Range") != "" {
			return false
		}
		w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		w.Header().Set("Content-Length", "1000")
		w.Write(content[:333])
		return true
	})
	r, _, err := s3.Open(t.Context(), c, "a")
	require.NoError(t, err)
	defer r.Close()
	got, err := io.ReadAll(r)
	require.NoError(t, err)
	require.Equal(t, content, got)
}

func TestHangingDownloadIsUnavailable(t *testing.T) {
	for name, sent := range map[string]int{"before the header": -1, "before the body": 0, "in the body": 1} {
		t.Run(name, func(t *testing.T) {
			server := s3test.NewServer(t)
			server.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
				if sent >= 0 {
					w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
					w.Header().Set("Content-Length", "1000")
					w.Header().Set("Content-Range", "bytes 0-999/1000")
					w.WriteHeader(http.StatusPartialContent)
					if r.Header.Get("Range") == "bytes=0-999" {
						w.Write(make([]byte, sent))
					}
					w.(http.Flusher).Flush()
				}
				<-r.Context().Done()
				return true
			})
			c := server.Client(t)
			s3.SetDownloadTimeout(c, 50*time.Millisecond)
			r, _, err := s3.OpenRange(t.Context(), c, "a", 0, 1000)
			if err == nil {
				defer r.Close()
				_, err = io.ReadAll(r)
			}
			require.ErrorIs(t, err, s3.ErrUnavailable)
		})
	}
}

func TestSlowReaderKeepsItsDownload(t *testing.T) {
	const timeout = time.Second
	c := s3test.NewServer(t).Client(t)
	content := make([]byte, 1<<20)
	require.NoError(t, c.Put(t.Context(), "a", content))
	s3.SetDownloadTimeout(c, timeout)
	body, _, err := c.Get(t.Context(), "a", 0, -1)
	require.NoError(t, err)
	defer body.Close()
	time.Sleep(timeout * 3 / 2)
	_, err = io.ReadFull(body, content)
	require.NoError(t, err)
}

// A range that exceeds the object ends early, and the size shows that the object is truncated.
func TestRanges(t *testing.T) {
	c := s3test.NewServer(t).Client(t)
	require.NoError(t, c.Put(t.Context(), "a", []byte("0123456789")))
	openRange := func(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
		return s3.OpenRange(ctx, c, key, offset, length)
	}
	for _, r := range []struct {
		offset, length, size int64
		want                 string
	}{
		{0, -1, 10, "0123456789"}, {0, 10, 10, "0123456789"}, {0, 1, 10, "0"}, {3, 4, 10, "3456"}, {7, -1, 10, "789"},
		{7, 100, 10, "789"}, {10, 1, 0, ""}, {20, -1, 0, ""},
	} {
		for _, open := range []func(context.Context, string, int64, int64) (io.ReadCloser, int64, error){c.Get, openRange} {
			body, size, err := open(t.Context(), "a", r.offset, r.length)
			require.NoError(t, err, r)
			got, err := io.ReadAll(body)
			require.NoError(t, errors.Join(err, body.Close()), r)
			require.Equal(t, r.want, string(got), r)
			require.Equal(t, r.size, size, r)
		}
	}
	_, _, err := openRange(t.Context(), "missing", 3, 4)
	require.ErrorIs(t, err, s3.ErrNotFound)
}

func TestBrokenRangeContinues(t *testing.T) {
	server := s3test.NewServer(t)
	c := server.Client(t)
	for object, want := range map[string]string{"0123456789": "234567", "012": ""} {
		require.NoError(t, c.Put(t.Context(), "a", []byte(object)))
		server.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
			server.Intercept(nil)
			w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
			w.Header().Set("Content-Range", "bytes 2-7/10")
			w.Header().Set("Content-Length", "6")
			w.WriteHeader(http.StatusPartialContent)
			w.Write([]byte("23"))
			return true
		})
		r, _, err := s3.OpenRange(t.Context(), c, "a", 2, 6)
		require.NoError(t, err)
		got, err := io.ReadAll(r)
		require.NoError(t, r.Close())
		if want == "" { // The object was truncated between the requests.
			require.ErrorIs(t, err, s3.ErrUnavailable)
		} else {
			require.NoError(t, err)
			require.Equal(t, want, string(got))
		}
	}
}

func TestIgnoredRangeIsUnavailable(t *testing.T) {
	server := s3test.NewServer(t)
	c := server.Client(t)
	require.NoError(t, c.Put(t.Context(), "a", []byte("0123456789")))
	server.Intercept(func(_ http.ResponseWriter, r *http.Request) bool { r.Header.Del("Range"); return false })
	_, _, err := c.Get(t.Context(), "a", 3, 4)
	require.ErrorIs(t, err, s3.ErrUnavailable)
	require.ErrorContains(t, err, "ignored a range")
}

func TestThrottledRequestIsRetried(t *testing.T) {
	server := s3test.NewServer(t)
	var requests atomic.Int32
	server.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		if requests.Add(1) > 2 {
			return false
		}
		http.Error(w, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
		return true
	})
	require.NoError(t, server.Client(t).Put(t.Context(), "a", []byte("x")))
	require.EqualValues(t, 3, requests.Load())
}

// The codes are those of the list of error codes in the API reference of Amazon S3.
func TestErrorsNameTheRemedy(t *testing.T) {
	for _, c := range []struct {
		status       int
		code, remedy string
	}{
		{404, "NoSuchBucket", `no bucket "images"; create it`},
		{403, "AccessDenied", "(refused by the test); correct that URL, or grant the permission s3:GetObject"},
		{413, "", "raise the limit of the proxy"},
		{403, "InvalidAccessKeyId", "does not know the access key"},
		{403, "SignatureDoesNotMatch", "rejects the secret key"},
		{403, "InvalidObjectState", "is archived"},
		{403, "RequestTimeTooSkewed", "synchronize both clocks"},
		{400, "AuthorizationHeaderMalformed", "bucket.region"},
		{400, "IllegalLocationConstraintException", "is in another region (refused by the test); set bucket.region or AWS_REGION"},
		{400, "InvalidRegionName", "is in another region (refused by the test); set bucket.region or AWS_REGION"},
		{400, "Whatever", "(refused by the test); check that the endpoint is the S3 interface"},
	} {
		server := s3test.NewServer(t)
		server.Refuse(c.status, c.code)
		_, err := s3.Read(t.Context(), server.Client(t), "a", 1)
		require.ErrorIs(t, err, s3.ErrUnavailable, c.code)
		require.NotErrorIs(t, err, s3.ErrNotFound, c.code)
		require.ErrorContains(t, err, c.remedy)
		require.NotContains(t, err.Error(), "\n")
	}
}

// A proxy's 404 page must not be taken for a missing object or a missing bucket.
func TestPlainNotFoundIsUnavailable(t *testing.T) {
	server := s3test.NewServer(t)
	server.Intercept(func(w http.ResponseWriter, r *http.Request) bool { http.NotFound(w, r); return true })
	_, err := s3.Read(t.Context(), server.Client(t), "a", 1)
	require.ErrorIs(t, err, s3.ErrUnavailable)
	require.ErrorContains(t, server.Client(t).List(t.Context(), "", nil), "not as an S3 server")
}

func TestWrongEndpoints(t *testing.T) {
	opt := s3test.NewServer(t).Options
	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	for endpoint, remedy := range map[string]string{
		strings.Replace(opt.Endpoint, "http", "https", 1): "begin the endpoint with http://",
		untrusted.URL: "AWS_CA_BUNDLE",
	} {
		opt.Endpoint = endpoint
		c, err := s3.New(opt)
		require.NoError(t, err)
		require.ErrorContains(t, c.Put(t.Context(), "a", nil), remedy)
	}
}

func TestEnvironment(t *testing.T) {
	server := s3test.NewServer(t)
	var authorization atomic.Value
	server.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		authorization.Store(r.Header.Get("Authorization"))
		return false
	})
	s3.ClearEnvironment(t)
	t.Setenv("AWS_ENDPOINT_URL", server.Options.Endpoint)
	t.Setenv("AWS_REGION", "eu-north-1")
	put := func() (string, error) {
		c, err := s3.New(s3.Options{URL: "s3://images"})
		if err != nil {
			return "", err
		}
		require.NoError(t, c.Put(t.Context(), "a", nil))
		return authorization.Load().(string), nil
	}
	_, err := put()
	require.ErrorContains(t, err, "no credentials for the bucket")

	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	require.NoError(t, os.WriteFile(file, []byte("S3CRET\n"), 0o600))
	_, err = put()
	require.ErrorContains(t, err, "has no section [default]")
	require.NotContains(t, err.Error(), "S3CRET")

	require.NoError(t, os.WriteFile(file, []byte("\uFEFF[backup]\r\naws_access_key_id=fromfile\r\naws_secret_access_key=x\r\n"), 0o600))
	t.Setenv("AWS_PROFILE", "backup")
	signed, err := put()
	require.NoError(t, err)
	require.Regexp(t, `Credential=fromfile/\d+/eu-north-1/`, signed)

	t.Setenv("AWS_ACCESS_KEY_ID", "fromenv")
	_, err = put()
	require.ErrorContains(t, err, "set both")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "x")
	signed, err = put()
	require.NoError(t, err)
	require.Contains(t, signed, "Credential=fromenv/")
}

func FuzzParseURL(f *testing.F) {
	for _, s := range []string{"s3://images", "S3://images/a/b/", "s3://key:S3CRET@images/a", "s3://images//a", "s3://images/../a", "https://images"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		l, err := s3.ParseURL(s)
		if err != nil {
			require.NotContains(t, err.Error(), "S3CRET")
			return
		}
		again, err := s3.ParseURL(l.String())
		require.NoError(t, err)
		require.Equal(t, l, again)
		require.NotContains(t, "/"+l.Prefix+"/", "/../")
	})
}
