package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// smallBlob is the size up to which a blob is stored in one part, unless its
	// first download breaks.
	smallBlob = 1 << 20
	// partSize and the times bound a part, before which no client sees it. Parts
	// grow with the time that a download takes, since each costs a record.
	partSize     = 32 << 20
	partTime     = 200 * time.Millisecond
	partTimeMost = 5 * time.Second
	// retryTimeout is how long a download is tried that brings nothing, and resumeTime
	// how long one that had begun: the mirrored registry may be starting anew.
	retryTimeout = time.Second
	resumeTime   = 30 * time.Second
	// minRetryPause and maxRetryPause are between two requests that bring nothing.
	minRetryPause = 200 * time.Millisecond
	maxRetryPause = 3 * time.Second
	// wrongBlobTime and storageErrorTime are how long a blob is only passed on that had the
	// wrong bytes, or that the storage did not take. What was stored of it is
	// garbage, and should not become more with each pull.
	wrongBlobTime    = time.Hour
	storageErrorTime = time.Minute
	// begunTime is how long a download that broke off is continued.
	begunTime = 24 * time.Hour
)

// download fetches a blob as an upload of this registry, which can be read while
// it grows: clients wait neither for each other nor for the end, a slow one
// delays nobody, and a broken connection loses nothing.
type download struct {
	m          *Mirror
	repository string
	digest     digest.Digest
	size       int64 // negative: unknown

	mu      sync.Mutex
	news    chan struct{} // closed when a field below changes
	part    *images.Blob  // the part so far, or nil; its end is missing until verified
	blob    *images.Blob  // the whole blob
	err     error         // why there is no blob
	ended   bool
	first   int64     // bytes of the first part
	firstAt time.Time // when it came
}

// download returns the download of a blob, and starts it if necessary.
func (m *Mirror) download(repository string, d digest.Digest, size int64) *download {
	n := &download{m: m, repository: repository, digest: d, size: size, news: make(chan struct{})}
	key := n.key()
	m.mu.Lock()
	defer m.mu.Unlock()
	if at := m.downloads[key]; at != nil {
		return at
	}
	if m.closed {
		n.err, n.ended = context.Canceled, true
		return n
	}
	m.downloads[key] = n
	m.wg.Go(func() {
		blob, err := n.run(m.ctx)
		if err != nil {
			m.opt.Logger.Log(m.ctx, levelOf(err), "cannot fetch a blob", "repository", repository, "digest", d, "error", err)
		}
		m.mu.Lock()
		delete(m.downloads, key)
		m.mu.Unlock()
		n.publish(func() { n.blob, n.err, n.ended = blob, err, true })
	})
	return n
}

func (d *download) key() string { return d.repository + "@" + string(d.digest) }

func (d *download) publish(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
	close(d.news)
	d.news = make(chan struct{})
}

// run fetches the blob with as many requests as necessary.
func (d *download) run(ctx context.Context) (*images.Blob, error) {
	waiting, cancel := context.WithTimeout(ctx, newTagTimeout)
	defer cancel()
	if d.m.fetching.Acquire(waiting, 1) != nil {
		return nil, d.m.up.busy(ctx)
	}
	defer d.m.fetching.Release(1)
	if b, err := d.m.cache.blob(ctx, d.repository, d.digest); err == nil {
		return b, nil // it was stored meanwhile
	}
	u := d.begin(ctx)
	b, err := d.m.cache.whenSpace(ctx, d.repository, d.digest, d.size, func() (*images.Blob, error) { return u.requests(ctx) })
	var failed *Error
	switch {
	case err == nil, ctx.Err() != nil:
	case errors.Is(err, errNotFound), errors.As(err, &failed) && !errors.Is(err, errWrong):
		if u.have > 0 {
			d.m.brokenUploads.put(d.key(), u.id, begunTime)
		}
	default:
		last := storageErrorTime
		if failed != nil {
			last = d.m.wrongTime
		}
		d.m.notKept.put(d.key(), struct{}{}, last)
		if cancelled := d.m.cache.cancel(ctx, d.repository, u.id); cancelled != nil {
			d.m.opt.Logger.Debug("an incomplete blob stays until its upload expires", "digest", d.digest, "error", cancelled)
		}
	}
	return b, err
}

// upload is the part of a download that stores it.
type upload struct {
	*download
	id      string
	have    int64
	begun   time.Time
	careful bool // after a broken request: store any amount
}

// begin resumes the upload of a broken download, or starts a new one.
func (d *download) begin(ctx context.Context) *upload {
	u := &upload{download: d, begun: time.Now()}
	if id, ok := d.m.brokenUploads.get(d.key()); ok {
		if part, err := d.m.cache.uploaded(ctx, d.repository, id); err == nil {
			u.id, u.careful = id, true
			u.grown(part)
			return u
		}
	}
	u.id = images.NewUploadID()
	return u
}

// grown publishes the stored part to clients, except for the last one, which
// follows after verification.
func (u *upload) grown(part *images.Blob) {
	u.have = part.Size
	if u.size < 0 || u.have < u.size {
		u.publish(func() {
			if u.part = part; u.firstAt.IsZero() {
				u.first, u.firstAt = part.Size, time.Now()
			}
		})
	}
}

// requests sends requests until the blob is complete, or further ones seem
// useless.
func (u *upload) requests(ctx context.Context) (*images.Blob, error) {
	pause, since := minRetryPause, time.Time{}
	for {
		before := u.have
		b, err := u.request(ctx)
		var failed *Error
		if err == nil || !errors.As(err, &failed) || !failed.isTransient() || errors.Is(err, errWrong) || ctx.Err() != nil {
			return b, err
		}
		limit := retryTimeout
		if u.have > 0 {
			limit = u.m.resumeTime
		}
		if u.have > before || since.IsZero() {
			pause, since = minRetryPause, time.Now()
		}
		left := limit - time.Since(since)
		if left <= 0 {
			return nil, err
		}
		u.careful = true
		if sleep.For(ctx, min(pause, left)) != nil {
			return nil, ctx.Err()
		}
		pause = min(2*pause, maxRetryPause)
	}
}

// request sends a request, and stores the response.
func (u *upload) request(ctx context.Context) (*images.Blob, error) {
	if u.size < 0 || u.have < u.size {
		body, err := u.m.up.blob(ctx, u.repository, u.digest, u.have, 0)
		if err != nil {
			return nil, err
		}
		defer body.Close()
		expected := &expected{from: body, m: u.m, left: u.size - u.have}
		if !u.careful && u.size >= 0 && u.size <= smallBlob {
			return u.finish(ctx, expected)
		}
		if err := u.store(ctx, expected); err != nil {
			return nil, err
		}
	}
	return u.finish(ctx, nil)
}

// finish completes the blob with a last part if the digest matches.
func (u *upload) finish(ctx context.Context, rest io.Reader) (*images.Blob, error) {
	b, err := u.m.cache.finish(ctx, u.repository, u.id, u.have, rest, u.digest)
	if errors.Is(err, images.ErrDigestMismatch) {
		return nil, &Error{Upstream: u.m.up.url.Host, sent: "a blob that does not match its digest", Err: fmt.Errorf("%w: %w", errWrong, err)}
	}
	return b, err
}

// store stores the data of a reader in parts.
func (u *upload) store(ctx context.Context, r io.Reader) error {
	for {
		p := &part{r: r, left: partSize, until: time.Now().Add(min(max(time.Since(u.begun)/16, partTime), partTimeMost))}
		now, err := u.m.cache.add(ctx, u.repository, u.id, u.have, u.digest.Algorithm(), p)
		if now.Size > u.have {
			stored, err := u.m.cache.uploaded(ctx, u.repository, u.id)
			if err != nil {
				return err
			}
			u.grown(stored)
		}
		if err != nil || !p.full {
			return err
		}
	}
}

// part is a reader that ends after a number of bytes, or some time.
type part struct {
	r     io.Reader
	left  int64
	until time.Time
	some  bool
	full  bool // more data may follow
}

func (p *part) Read(b []byte) (int, error) {
	if p.full = p.left == 0 || p.some && !time.Now().Before(p.until); p.full {
		return 0, io.EOF
	}
	n, err := p.r.Read(b[:min(int64(len(b)), p.left)])
	p.left -= int64(n)
	p.some = p.some || n > 0
	return n, err
}

// expected reads exactly the rest of a blob, and counts the bytes. It returns an
// error if the rest is incomplete.
type expected struct {
	from io.Reader
	m    *Mirror
	left int64 // negative: unknown
}

func (e *expected) Read(p []byte) (int, error) {
	if e.left == 0 {
		return 0, io.EOF
	}
	if e.left > 0 {
		p = p[:min(int64(len(p)), e.left)]
	}
	n, err := e.from.Read(p)
	e.m.numbers.received.Add(uint64(n))
	if e.left > 0 {
		if e.left -= int64(n); e.left > 0 && errors.Is(err, io.EOF) {
			err = e.m.up.failed(io.ErrUnexpectedEOF)
		}
	}
	return n, err
}

// after waits until more than offset bytes are available, and returns them.
func (d *download) after(ctx context.Context, offset int64) (*images.Blob, error) {
	return d.await(ctx, offset, func(int64) bool { return false })
}

// errFar means that a client should not wait for the download.
var errFar = errors.New("the download has a long way to go there")

// soon is after for a client, which may need the whole blob. It fails with errFar.
func (d *download) soon(ctx context.Context, offset int64, whole bool) (*images.Blob, error) {
	return d.await(ctx, offset, func(have int64) bool {
		ahead, since := offset-have, have-d.first
		if ahead <= maxWaitAhead || !whole {
			return ahead > maxWaitAhead
		}
		return since > 0 && float64(ahead)/float64(since)*float64(time.Since(d.firstAt)) > float64(d.m.partWait)
	})
}

// await is after until isFar, which is called with the bytes that are available.
func (d *download) await(ctx context.Context, offset int64, isFar func(have int64) bool) (*images.Blob, error) {
	for {
		d.mu.Lock()
		part, news, have := d.part, d.news, int64(0)
		if part != nil {
			have = part.Size
		}
		blob, err, ended, far := d.blob, d.err, d.ended, isFar(have)
		d.mu.Unlock()
		switch {
		case blob != nil:
			return blob, nil
		case have > offset:
			return part, nil
		case far:
			return nil, errFar
		case ended:
			return nil, err
		}
		select {
		case <-news:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// whole waits for the whole blob.
func (d *download) whole(ctx context.Context) (*images.Blob, error) {
	const all = 1<<63 - 1
	return d.after(ctx, all)
}
