package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

const (
	// stallTimeout limits how long a request may take without progress.
	stallTimeout = time.Minute
	// downloadTimeout replaces stallTimeout for a GET. It is shorter, because a pull may be waiting
	// for the download. The registry should answer that pull with an error before the pulling
	// client or a proxy times out.
	downloadTimeout = 20 * time.Second
	// slowestUpload is the lowest expected upload speed, in bytes per second. A request's deadline
	// is extended by the time that its body takes at this speed.
	slowestUpload = 8 << 10
	// attempts is the maximum number of times that one request is sent. The pauses between attempts
	// grow from 0.2 seconds to one second.
	attempts = 6
)

// client implements Client with minio-go.
type client struct {
	core        *minio.Core
	location    Location
	endpoint    string
	credentials string             // describes the source of the credentials
	encryption  encrypt.ServerSide // the encryption that uploads request; nil for the bucket's default
	versions    *versionDetector
	successes   atomic.Uint64 // tells throttled requests that others make progress

	downloadTimeout time.Duration
}

func (c *client) String() string { return c.location.String() }

// do calls send with the object's full key and with a deadline. size is the length of the request
// body in bytes, and a larger body gets more time. permission is the IAM action that error messages
// name.
func (c *client) do(ctx context.Context, permission, key string, size int, send func(ctx context.Context, key string) error) error {
	return c.backOff(ctx, func() error {
		limited, cancel := context.WithTimeout(ctx, stallTimeout+time.Duration(size/slowestUpload)*time.Second)
		defer cancel()
		return c.explain(ctx, permission, key, send(limited, c.location.key(key)))
	})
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

// contentMD5 returns the value of the Content-MD5 header. This header lets the server verify the
// request body, so the client sends no signed SHA-256 of the body. Buckets with Object Lock require
// the header anyway.
func contentMD5(content []byte) string {
	sum := md5.Sum(content)
	return base64.StdEncoding.EncodeToString(sum[:])
}

func (c *client) Put(ctx context.Context, key string, content []byte) error {
	return c.do(ctx, "s3:PutObject", key, len(content), func(ctx context.Context, key string) error {
		_, err := c.core.PutObject(ctx, c.location.Bucket, key, bytes.NewReader(content), int64(len(content)), contentMD5(content), "",
			minio.PutObjectOptions{DisableContentSha256: true, ServerSideEncryption: c.encryption})
		return err
	})
}

func (c *client) Get(ctx context.Context, key string, offset, length int64) (body io.ReadCloser, size int64, err error) {
	err = c.backOff(ctx, func() (err error) {
		body, size, err = c.get(ctx, key, offset, length)
		return err
	})
	return body, size, err
}

func (c *client) get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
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
	after := ""
	var stopped error // An error of f must not resume the listing, even if it is about throttling.
	err := c.backOff(ctx, func() error {
		return c.list(ctx, prefix, after, func(o Object) bool {
			c.countSuccess(ctx)
			after = c.location.key(o.Key)
			stopped = f(o)
			return stopped == nil
		})
	})
	return cmp.Or(stopped, err)
}

// list calls f for the objects whose full keys sort after the given one, until f returns false.
func (c *client) list(ctx context.Context, prefix, after string, f func(Object) bool) error {
	watched, dog := startWatchdog(ctx, stallTimeout)
	defer dog.close()
	root, noOwner := c.location.key(""), false
	opt := minio.ListObjectsOptions{Prefix: root + prefix, StartAfter: after, Recursive: true, FetchOwner: &noOwner}
	for o := range c.core.ListObjectsIter(watched, c.location.Bucket, opt) {
		if o.Err != nil {
			return c.explain(ctx, "s3:ListBucket", prefix, o.Err)
		}
		if strings.HasSuffix(o.Key, "/") { // Web consoles create such objects to represent folders.
			continue
		}
		dog.pause()
		if !f(Object{strings.TrimPrefix(o.Key, root), o.Size, o.LastModified}) {
			return nil
		}
		dog.resume()
	}
	// minio-go ends a canceled listing without an error, so a truncated listing would look
	// complete. Check the context to detect that case.
	return c.explain(ctx, "s3:ListBucket", prefix, watched.Err())
}

func (c *client) StartUpload(ctx context.Context, key string) (u Upload, err error) {
	u.Key = key
	err = c.do(ctx, "s3:PutObject", key, 0, func(ctx context.Context, key string) (err error) {
		u.ID, err = c.core.NewMultipartUpload(ctx, c.location.Bucket, key, minio.PutObjectOptions{ServerSideEncryption: c.encryption})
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
			if err != nil {
				return err
			}
			if !page.IsTruncated || page.NextPartNumberMarker <= marker {
				return nil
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
	// Allow one extra second for each part, because some servers copy all parts when they complete
	// an upload. c.do allows one second for every slowestUpload bytes, so pass that size per part.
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
		uploads = nil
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
