package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Options select a bucket, and the server that has it. Empty fields fall back to the standard
// environment variables of AWS.
type Options struct {
	// URL is s3://BUCKET or s3://BUCKET/PREFIX.
	URL string
	// Endpoint is the URL of the server. Default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or AWS.
	Endpoint string
	// Region defaults to AWS_REGION, AWS_DEFAULT_REGION, or the region that the server names.
	Region string
	// Credentials is the path of an AWS credentials file, or CloudRole. Default: AWS_ACCESS_KEY_ID
	// and AWS_SECRET_ACCESS_KEY, AWS_SHARED_CREDENTIALS_FILE, or ~/.aws/credentials.
	Credentials string
}

const (
	// stallTimeout limits how long a request may take without progress.
	stallTimeout = time.Minute
	// downloadTimeout replaces stallTimeout for a GET, so that a client that waits for an evicted
	// layer gets an answer before its own timeout, or that of a proxy.
	downloadTimeout = 20 * time.Second
	// slowestUpload, in bytes per second, extends the deadline of a request that has a body.
	slowestUpload = 8 << 10
	// attempts limits how often a request is sent. The pauses grow from 0.2 seconds to one second.
	attempts = 6
)

// New returns a Client. It reads the credentials, but contacts no server.
func New(opt Options) (Client, error) {
	location, err := ParseURL(opt.URL)
	if err != nil {
		return nil, err
	}
	endpoint, err := ParseEndpoint(cmp.Or(opt.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil {
		return nil, fmt.Errorf("the bucket's endpoint: %w", err)
	}
	creds, source, err := findCredentials(opt.Credentials)
	if err != nil {
		return nil, err
	}
	transport, err := newTransport()
	if err != nil {
		return nil, err
	}
	core, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds: creds, Secure: endpoint.Scheme == "https", Transport: transport, MaxRetries: attempts,
		Region: cmp.Or(opt.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
	})
	if err != nil {
		return nil, fmt.Errorf("the bucket's endpoint: %w", err)
	}
	return &client{core: core, location: location, endpoint: endpoint.String(), credentials: source, downloadTimeout: downloadTimeout}, nil
}

func newTransport() (*http.Transport, error) {
	t, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	t.MaxIdleConnsPerHost = 64 // Uploads of small blobs use this many connections.
	if file := os.Getenv("AWS_CA_BUNDLE"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
		}
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %s contains no certificate in PEM format", file)
		}
	}
	return t, nil
}

// client implements Client with minio-go.
type client struct {
	core        *minio.Core
	location    Location
	endpoint    string
	credentials string // describes the source of the credentials

	downloadTimeout time.Duration
}

func (c *client) String() string { return c.location.String() }

// do sends a request with a deadline that allows for a body of the given size in bytes.
func (c *client) do(ctx context.Context, permission, key string, size int, send func(ctx context.Context, key string) error) error {
	limited, cancel := context.WithTimeout(ctx, stallTimeout+time.Duration(size/slowestUpload)*time.Second)
	defer cancel()
	return c.explain(ctx, permission, key, send(limited, c.location.key(key)))
}

// watchdog cancels a request that waits for the server for longer than a timeout. It is paused
// while the caller processes a part of the response, because a slow caller is not a stalled server.
type watchdog struct {
	timer   *time.Timer
	timeout time.Duration
	cancel  context.CancelFunc
}

func startWatchdog(parent context.Context, timeout time.Duration) (context.Context, watchdog) {
	ctx, cancel := context.WithCancel(parent)
	return ctx, watchdog{time.AfterFunc(timeout, cancel), timeout, cancel}
}

func (w watchdog) pause()  { w.timer.Stop() }
func (w watchdog) resume() { w.timer.Reset(w.timeout) }
func (w watchdog) close()  { w.pause(); w.cancel() }

// contentMD5 returns the header that lets the server verify a body. It replaces the signed SHA-256,
// and buckets with Object Lock require it.
func contentMD5(content []byte) string {
	sum := md5.Sum(content)
	return base64.StdEncoding.EncodeToString(sum[:])
}

func (c *client) Put(ctx context.Context, key string, content []byte) error {
	return c.do(ctx, "s3:PutObject", key, len(content), func(ctx context.Context, key string) error {
		_, err := c.core.PutObject(ctx, c.location.Bucket, key, bytes.NewReader(content), int64(len(content)), contentMD5(content), "",
			minio.PutObjectOptions{DisableContentSha256: true})
		return err
	})
}

func (c *client) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	var opt minio.GetObjectOptions
	if length >= 0 {
		opt.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	} else if offset > 0 {
		opt.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	watched, dog := startWatchdog(ctx, c.downloadTimeout)
	body, info, header, err := c.core.GetObject(watched, c.location.Bucket, c.location.key(key), opt)
	if err != nil {
		dog.close()
		if minio.ToErrorResponse(err).Code == "InvalidRange" { // The object ends before the offset.
			return http.NoBody, 0, nil
		}
		return nil, 0, c.explain(ctx, "s3:GetObject", key, err)
	}
	dog.pause()
	b := &watchedBody{body, dog}
	size := info.Size
	if offset > 0 || length >= 0 {
		_, total, _ := strings.Cut(header.Get("Content-Range"), "/")
		size, err = strconv.ParseInt(total, 10, 64)
	}
	if size < 0 || err != nil {
		_ = b.Close()
		return nil, 0, &requestError{text: c.endpoint + " sent no length, or ignored a range; check the proxies in front of it"}
	}
	return b, size, nil
}

type watchedBody struct {
	io.ReadCloser
	dog watchdog
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.dog.resume()
	defer b.dog.pause()
	return b.ReadCloser.Read(p)
}

func (b *watchedBody) Close() error {
	defer b.dog.close()
	return b.ReadCloser.Close()
}

func (c *client) Delete(ctx context.Context, key string) error {
	return ignoreNotFound(c.do(ctx, "s3:DeleteObject", key, 0, func(ctx context.Context, key string) error {
		return c.core.RemoveObject(ctx, c.location.Bucket, key, minio.RemoveObjectOptions{})
	}))
}

func ignoreNotFound(err error) error {
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

func (c *client) List(ctx context.Context, prefix string, f func(Object) error) error {
	watched, dog := startWatchdog(ctx, stallTimeout)
	defer dog.close()
	root, noOwner := c.location.key(""), false
	opt := minio.ListObjectsOptions{Prefix: root + prefix, Recursive: true, FetchOwner: &noOwner}
	for o := range c.core.ListObjectsIter(watched, c.location.Bucket, opt) {
		if o.Err != nil {
			return c.explain(ctx, "s3:ListBucket", prefix, o.Err)
		}
		if strings.HasSuffix(o.Key, "/") { // Consoles create such objects to represent folders.
			continue
		}
		dog.pause()
		if err := f(Object{strings.TrimPrefix(o.Key, root), o.Size, o.LastModified}); err != nil {
			return err
		}
		dog.resume()
	}
	// The library ends a canceled listing without an error, which would look like missing objects.
	return c.explain(ctx, "s3:ListBucket", prefix, watched.Err())
}

func (c *client) StartUpload(ctx context.Context, key string) (u Upload, err error) {
	u.Key = key
	err = c.do(ctx, "s3:PutObject", key, 0, func(ctx context.Context, key string) (err error) {
		u.ID, err = c.core.NewMultipartUpload(ctx, c.location.Bucket, key, minio.PutObjectOptions{})
		return err
	})
	return u, err
}

func (c *client) PutPart(ctx context.Context, u Upload, number int, content []byte) (etag string, err error) {
	err = c.do(ctx, "s3:PutObject", u.Key, len(content), func(ctx context.Context, key string) error {
		part, err := c.core.PutObjectPart(ctx, c.location.Bucket, key, u.ID, number, bytes.NewReader(content), int64(len(content)),
			minio.PutObjectPartOptions{Md5Base64: contentMD5(content), DisableContentSha256: true})
		etag = part.ETag
		return err
	})
	return etag, err
}

func (c *client) Parts(ctx context.Context, u Upload) (map[int]string, error) {
	etags := make(map[int]string)
	return etags, c.do(ctx, "s3:ListMultipartUploadParts", u.Key, 0, func(ctx context.Context, key string) error {
		for marker := 0; ; {
			page, err := c.core.ListObjectParts(ctx, c.location.Bucket, key, u.ID, marker, 1000)
			for _, p := range page.ObjectParts {
				etags[p.PartNumber] = strings.Trim(p.ETag, `"`)
			}
			if err != nil || !page.IsTruncated || page.NextPartNumberMarker <= marker {
				return err
			}
			marker = page.NextPartNumberMarker
		}
	})
}

func (c *client) FinishUpload(ctx context.Context, u Upload, etags []string) error {
	parts := make([]minio.CompletePart, len(etags))
	for i, etag := range etags {
		parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: etag}
	}
	// Some servers copy the parts now, so allow a second for each part.
	return c.do(ctx, "s3:PutObject", u.Key, len(parts)*slowestUpload, func(ctx context.Context, key string) error {
		_, err := c.core.CompleteMultipartUpload(ctx, c.location.Bucket, key, u.ID, parts, minio.PutObjectOptions{})
		return err
	})
}

func (c *client) AbortUpload(ctx context.Context, u Upload) error {
	return ignoreNotFound(c.do(ctx, "s3:AbortMultipartUpload", u.Key, 0, func(ctx context.Context, key string) error {
		return c.core.AbortMultipartUpload(ctx, c.location.Bucket, key, u.ID)
	}))
}

func (c *client) Uploads(ctx context.Context) (uploads []Upload, err error) {
	err = c.do(ctx, "s3:ListBucketMultipartUploads", "", 0, func(ctx context.Context, root string) error {
		var page minio.ListMultipartUploadsResult
		for first := true; first || page.IsTruncated && len(page.Uploads) > 0; first = false {
			if page, err = c.core.ListMultipartUploads(ctx, c.location.Bucket, root, page.NextKeyMarker, page.NextUploadIDMarker, "", 1000); err != nil {
				return err
			}
			for _, u := range page.Uploads {
				uploads = append(uploads, Upload{strings.TrimPrefix(u.Key, root), u.UploadID, u.Initiated})
			}
		}
		return nil
	})
	return uploads, ignoreNotFound(err) // Some servers answer NoSuchUpload instead of an empty list.
}
