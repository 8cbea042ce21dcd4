package bucket_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// simBucket is the state of a simulated S3 server.
type simBucket struct {
	keys     []string // in order
	objects  map[string]simObject
	uploads  map[string]*simUpload // by ID
	ever     map[string][]byte     // the content that each key has ever had
	skew     time.Duration         // of the server's clock
	late     []lateRequest
	pageSize int // the keys in a page of a listing; by default, very few

	// changes counts all writes and deletions, and dataChanges those outside of snapshots/.
	changes, dataChanges int
}

type simObject struct {
	content  []byte
	modified time.Time
}

type simUpload struct {
	s3.Upload
	parts map[int][]byte
}

// lateRequest is a request that the server executes after its sender has stopped waiting.
type lateRequest struct {
	due     time.Time
	execute func()
}

func (b *simBucket) put(key string, o simObject) {
	if i, exists := slices.BinarySearch(b.keys, key); !exists {
		b.keys = slices.Insert(b.keys, i, key)
	}
	b.objects[key] = o
	b.countChange(key)
}

func (b *simBucket) remove(key string) {
	if i, exists := slices.BinarySearch(b.keys, key); exists {
		b.keys = slices.Delete(b.keys, i, i+1)
	}
	delete(b.objects, key)
	b.countChange(key)
}

func (b *simBucket) countChange(key string) {
	b.changes++
	if !strings.HasPrefix(key, "snapshots/") {
		b.dataChanges++
	}
}

// below returns the keys with a prefix, in order.
func (b *simBucket) below(prefix string) []string {
	from, _ := slices.BinarySearch(b.keys, prefix)
	to, _ := slices.BinarySearch(b.keys, prefix+"\xff")
	return b.keys[from:to]
}

// simClient implements s3.Client for one registry, or for the checks if registry is nil. Only the
// requests of a registry suffer faults and pauses.
type simClient struct {
	*sim
	registry *simRegistry
}

var errInjected = fmt.Errorf("injected fault: %w", s3.ErrUnavailable)

func (c simClient) String() string { return "s3://simulation" }

// send executes a request, which may be lost, lose its response, or arrive up to maxDelay late. The
// sender may be paused before and after it.
func (c simClient) send(ctx context.Context, request string, maxDelay time.Duration, execute func() error) error {
	if c.registry == nil {
		return execute()
	}
	if c.pause(ctx, request); ctx.Err() != nil {
		return ctx.Err()
	}
	if maxDelay > 0 && !c.registry.mayWrite {
		c.failf("%s must not write to the bucket, but sends %s", c.registry, request)
	}
	later := func() {
		due := c.now.Add(time.Duration(c.rand.Int64N(int64(maxDelay))))
		c.bucket.late = append(c.bucket.late, lateRequest{due, func() { c.logf("late: %s", request); _ = execute() }})
	}
	switch fault := c.drawFault(maxDelay > 0); {
	case fault == 0:
		return errInjected
	case fault == 1:
		_ = execute()
		return errInjected
	case fault == 2 && maxDelay > 0, fault >= 30 && strings.HasPrefix(request, "DELETE blobs/"):
		later()
		return errInjected
	case fault == 3 && maxDelay > 0:
		later()
	}
	err := execute()
	if maxDelay > 0 {
		c.logf("%s: %s", c.registry, request)
		c.pause(ctx, request)
	}
	return err
}

// drawing guards the random source, because a push checks its evicted blobs concurrently.
var drawing sync.Mutex

// drawFault returns a number below 40 that selects the fault of a request, or -1 for no fault.
func (c simClient) drawFault(isWrite bool) int {
	drawing.Lock()
	defer drawing.Unlock()
	if c.faulty && (isWrite || c.chance(10)) {
		return c.rand.IntN(40)
	}
	return -1
}

// These are the longest delays of requests.
const (
	writeDelay  = time.Hour
	deleteDelay = 100 * time.Hour
)

func (c simClient) Put(ctx context.Context, key string, content []byte) error {
	content = slices.Clone(content)
	return c.send(ctx, "PUT "+key, writeDelay, func() error {
		c.store(c.registry, key, simObject{content, c.now.Add(c.bucket.skew)})
		return nil
	})
}

func (c simClient) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	var content []byte
	var size int64
	err := c.send(ctx, "GET "+key, 0, func() error {
		o, ok := c.bucket.objects[key]
		if !ok || c.registry != nil && operationOf(ctx).wrongBucket {
			return s3.ErrNotFound
		}
		size = int64(len(o.content))
		if content = o.content[min(offset, size):]; length >= 0 {
			content = content[:min(length, int64(len(content)))]
		}
		return nil
	})
	return io.NopCloser(bytes.NewReader(content)), size, err
}

func (c simClient) Delete(ctx context.Context, key string) error {
	op := operationOf(ctx)
	c.checkDeletionAllowed(op, key)
	return c.send(ctx, "DELETE "+key, deleteDelay, func() error { c.delete(op, key); return nil })
}

// List sends a request for each page, so that a listing is not atomic.
func (c simClient) List(ctx context.Context, prefix string, f func(s3.Object) error) error {
	pageSize := 30
	if prefix == "sweeps/" {
		pageSize = 1
	}
	pageSize = cmp.Or(c.bucket.pageSize, pageSize)
	for after := ""; ; {
		var page []s3.Object
		more := false
		err := c.send(ctx, "LIST "+prefix, 0, func() error {
			keys := c.bucket.below(prefix)
			if c.registry != nil && operationOf(ctx).wrongBucket {
				keys = nil
			}
			from, _ := slices.BinarySearch(keys, after+"\x00")
			more = len(keys)-from > pageSize
			keys = keys[from:min(len(keys), from+pageSize)]
			page = make([]s3.Object, 0, len(keys))
			for _, key := range keys {
				o := c.bucket.objects[key]
				page, after = append(page, s3.Object{Key: key, Size: int64(len(o.content)), Modified: o.modified}), key
			}
			return nil
		})
		for i := 0; i < len(page) && err == nil; i++ {
			err = f(page[i])
		}
		if err != nil || !more {
			return err
		}
	}
}

func (c simClient) StartUpload(ctx context.Context, key string) (u s3.Upload, err error) {
	err = c.send(ctx, "START "+key, writeDelay, func() error {
		started := s3.Upload{Key: key, ID: c.newID(), Started: c.now.Add(c.bucket.skew)}
		c.bucket.uploads[started.ID], u = &simUpload{started, make(map[int][]byte)}, started
		return nil
	})
	return u, err
}

// withUpload sends a request that fails if the upload does not exist.
func (c simClient) withUpload(ctx context.Context, request string, u s3.Upload, maxDelay time.Duration, execute func(*simUpload) error) error {
	return c.send(ctx, request+" "+u.Key, maxDelay, func() error {
		if c.bucket.uploads[u.ID] == nil {
			return s3.ErrNotFound
		}
		return execute(c.bucket.uploads[u.ID])
	})
}

func etag(content []byte) string { return fmt.Sprintf("%x", md5.Sum(content)) }

func (c simClient) PutPart(ctx context.Context, u s3.Upload, number int, content []byte) (string, error) {
	content = slices.Clone(content)
	return etag(content), c.withUpload(ctx, "PART", u, writeDelay, func(u *simUpload) error { u.parts[number] = content; return nil })
}

func (c simClient) Parts(ctx context.Context, u s3.Upload) (map[int]string, error) {
	etags := make(map[int]string)
	return etags, c.withUpload(ctx, "PARTS", u, 0, func(u *simUpload) error {
		for number, content := range u.parts {
			etags[number] = etag(content)
		}
		return nil
	})
}

func (c simClient) FinishUpload(ctx context.Context, u s3.Upload, etags []string) error {
	return c.withUpload(ctx, "FINISH", u, writeDelay, func(u *simUpload) error {
		var content []byte
		for i, want := range etags {
			if etag(u.parts[i+1]) != want {
				return errInjected
			}
			content = append(content, u.parts[i+1]...)
		}
		delete(c.bucket.uploads, u.ID)
		c.store(c.registry, u.Key, simObject{content, u.Started}) // AWS dates the object by the start of its upload.
		return nil
	})
}

func (c simClient) AbortUpload(ctx context.Context, u s3.Upload) error {
	return c.send(ctx, "ABORT "+u.Key, deleteDelay, func() error { delete(c.bucket.uploads, u.ID); return nil })
}

func (c simClient) Uploads(ctx context.Context) (uploads []s3.Upload, err error) {
	err = c.send(ctx, "UPLOADS", 0, func() error {
		for _, id := range slices.Sorted(maps.Keys(c.bucket.uploads)) {
			uploads = append(uploads, c.bucket.uploads[id].Upload)
		}
		return nil
	})
	return uploads, err
}
