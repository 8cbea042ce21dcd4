package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// smallBlob is the size in bytes up to which a blob is stored with a single write, without
	// making partial data available. If the first request for such a blob fails, the retry stores
	// it in parts like a large blob.
	smallBlob = 1 << 20
	// A download is stored in parts, and clients can read a part only once it is complete. A part
	// ends after partSize bytes or at a time limit, whichever comes first. The time limit grows
	// from minPartTime to maxPartTime as the download goes on. That keeps the number of parts
	// small, which matters because each part needs its own record in the storage.
	partSize    = 32 << 20
	minPartTime = 200 * time.Millisecond
	maxPartTime = 5 * time.Second
	// firstPartSize lets a client begin at once. That many bytes arrive in TCP's first round trip,
	// overflow the HTTP server's buffer, and fit into the upload's record, so they need no chunk.
	firstPartSize = 8 << 10
	// retryTimeout is how long a download is retried if it has not received any data yet. Once data
	// has arrived, resumeTimeout applies instead, which is long enough for upstream to restart.
	retryTimeout  = time.Second
	resumeTimeout = 30 * time.Second
	// minRetryPause and maxRetryPause limit the exponential backoff between requests that make no
	// progress.
	minRetryPause = 200 * time.Millisecond
	maxRetryPause = 3 * time.Second
	// mismatchTTL is how long a blob is proxied without being stored after a digest mismatch.
	// storageErrorTTL is how long it is proxied after a storage error. Without these periods, each
	// pull would leave another partial copy as garbage.
	mismatchTTL     = time.Hour
	storageErrorTTL = time.Minute
)

// download fetches a blob into an upload of this registry, and clients read that upload while it
// grows. Clients therefore wait neither for each other nor for the end of the download, and a
// broken connection loses no data.
type download struct {
	m          *Mirror
	repository string
	digest     digest.Digest
	// size is in bytes, and negative if upstream does not state it. Other goroutines than the
	// download's own must use confirmedSize.
	size         int64
	confirmed    chan struct{} // closed once upstream has shown that the repository has the blob
	done         chan struct{} // closed once the download has ended
	answered     chan struct{} // closed once upstream has begun to send the blob
	markAnswered func()        // closes answered
	waiters      *waiters
	// isSubstitute is true if the download has replaced a leader. It is guarded by Mirror.mu.
	isSubstitute bool

	mu      sync.Mutex
	changed chan struct{} // closed when a field below changes
	part    *images.Blob  // the unverified data received so far; nil if there is none yet
	blob    *images.Blob  // the complete, verified blob
	err     error         // why the download failed
	ended   bool
	first   int64     // the size of the first large part in bytes, for estimating the speed
	firstAt time.Time // when that part was stored
}

// unconfirmed is the size of a download that starts before upstream has answered for the blob.
const unconfirmed = math.MinInt64

// download returns the download of a blob, and starts it if necessary.
func (m *Mirror) download(repository string, d digest.Digest, size int64) *download {
	n := &download{m: m, repository: repository, digest: d, size: size, changed: make(chan struct{})}
	n.confirmed = make(chan struct{})
	n.done = make(chan struct{})
	n.answered = make(chan struct{})
	n.markAnswered = sync.OnceFunc(func() { close(n.answered) })
	if size != unconfirmed {
		close(n.confirmed)
	}
	key := n.key()
	m.mu.Lock()
	defer m.mu.Unlock()
	if at := m.downloads[key]; at != nil {
		return at
	}
	ctx, stop := context.WithCancelCause(m.ctx)
	n.waiters = newWaiters(func() {
		select {
		case <-n.answered:
		default:
			stop(m.up.Failed(errAbandoned))
		}
	})
	if m.closed {
		n.err, n.ended = context.Canceled, true
		close(n.done)
		return n
	}
	m.downloads[key] = n
	m.wg.Go(func() {
		defer close(n.done)
		defer stop(nil)
		blob, err := n.run(ctx)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil && n.size != unconfirmed {
			m.opt.Logger.Log(m.ctx, levelOf(err), "cannot fetch a blob", "repository", repository, "digest", d, "error", err)
		}
		m.mu.Lock()
		delete(m.downloads, key)
		if m.leaders[d] == n {
			delete(m.leaders, d)
		}
		m.mu.Unlock()
		n.publish(func() {
			n.blob = blob
			n.err = err
			n.ended = true
		})
	})
	return n
}

func (d *download) key() string { return blobKey(d.repository, d.digest) }

func blobKey(repository string, d digest.Digest) string { return repository + "@" + string(d) }

// confirm records upstream's first answer.
func (d *download) confirm(size int64) {
	if d.size == unconfirmed {
		d.size = size
		close(d.confirmed)
	}
}

// confirmedSize waits until upstream has shown that the repository has the blob. Until then, the
// download proves nothing, and a client must not get the blob from another repository.
func (d *download) confirmedSize(ctx context.Context) (int64, error) {
	defer d.waiters.add()()
	select {
	case <-d.confirmed:
	case <-d.done:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if d.size == unconfirmed {
		return 0, d.err
	}
	return d.size, nil
}

func (d *download) publish(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
	close(d.changed)
	d.changed = make(chan struct{})
}

// publishPart makes unverified data available to the waiting clients.
func (d *download) publishPart(part *images.Blob) {
	d.publish(func() {
		d.part = part
		if d.first <= firstPartSize { // The first round trips say little about the speed.
			d.first, d.firstAt = part.Size, time.Now()
		}
	})
}

// received returns the number of bytes that clients can read.
func (d *download) received() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.part == nil {
		return 0
	}
	return d.part.Size
}

// isVerified reports whether data from a download is the complete blob, rather than a part.
func isVerified(data *images.Blob) bool { return data.Digest != "" }

// run fetches the blob with as many requests as necessary.
func (d *download) run(ctx context.Context) (*images.Blob, error) {
	waiting, cancel := context.WithTimeout(ctx, newTagTimeout)
	defer cancel()
	if d.m.downloadSlots.Acquire(waiting, 1) != nil {
		return nil, d.m.up.busy(ctx)
	}
	defer d.m.downloadSlots.Release(1)
	if b, err := d.m.cache.blob(ctx, d.repository, d.digest); err == nil {
		d.confirm(b.Size)
		return b, nil // Another download has just stored the blob.
	}
	if b := d.share(ctx); b != nil {
		return b, nil
	}
	relayed := d.part
	u := &upload{download: d, id: images.NewUploadID(), started: time.Now()}
	defer u.closeFirst()
	if d.size == unconfirmed {
		size, err := u.openFirst(ctx)
		if err != nil {
			return nil, err
		}
		d.confirm(size)
	}
	if relayed == nil {
		u.resume(ctx)
	}
	b, err := d.withReservation(ctx, func() (*images.Blob, error) {
		if relayed != nil {
			if err := u.inherit(ctx, relayed); err != nil {
				return nil, err
			}
		}
		return u.requests(ctx)
	})
	var failed *remote.Error
	switch {
	case err == nil, ctx.Err() != nil:
	case errors.Is(err, remote.ErrNotFound), errors.As(err, &failed) && !isWrongContent(err):
		if u.have > 0 {
			d.m.resumable.Put(d.key(), u.id, resumableTTL)
		}
	default:
		last := storageErrorTTL
		if failed != nil && relayed == nil { // A mismatch may be the fault of the relayed data.
			last = d.m.mismatchTTL
		}
		d.m.proxyOnly.Put(d.key(), struct{}{}, last)
		if u.have == 0 && errors.Is(err, mirrorcache.ErrNoSpace) {
			break // The upload has not begun, so its ID can be used later.
		}
		if cancelled := d.m.cache.cancel(ctx, d.repository, u.id); cancelled != nil {
			d.m.opt.Logger.Debug("an incomplete blob stays until its upload expires", "digest", d.digest, "error", cancelled)
		}
	}
	return b, err
}

// upload is the state of the goroutine that stores a download.
type upload struct {
	*download
	id           string
	have         int64
	started      time.Time
	storePartial bool          // store even a small blob in several parts, because a request has failed
	opened       io.ReadCloser // the response to openFirst, until request takes it
}

// openFirst sends the first request of an unconfirmed download, and returns its size. It only asks
// for the size if the download resumes, or if a quick failure deserves a retry.
func (u *upload) openFirst(ctx context.Context) (size int64, err error) {
	if _, isResumable := u.m.resumable.Get(u.key()); isResumable {
		return u.m.requestSize(ctx, u.repository, u.digest)
	}
	u.opened, size, err = u.m.plainGet(ctx, u.repository, u.digest)
	failed, isFailure := errors.AsType[*remote.Error](err)
	if isFailure && failed.IsTransient() && time.Since(u.started) < retryTimeout {
		return u.m.requestSize(ctx, u.repository, u.digest)
	}
	if err != nil {
		return 0, err
	}
	u.markAnswered()
	if size <= 0 {
		// Never send a second GET, which Harbor refuses or answers with another whole download.
		return u.m.headSize(ctx, u.repository, u.digest), nil
	}
	return size, nil
}

func (u *upload) closeFirst() {
	if u.opened != nil {
		u.opened.Close()
		u.opened = nil
	}
}

// open returns the bytes that are still missing.
func (u *upload) open(ctx context.Context) (body io.ReadCloser, err error) {
	body, u.opened = u.opened, nil
	if body == nil {
		body, _, err = u.m.up.Download(ctx, u.repository, u.digest, u.have)
	}
	if err == nil {
		u.markAnswered()
	}
	return body, err
}

// grown is called when another part of the blob has been stored. It makes the data stored so far
// available to the waiting clients. It withholds the last part, which clients may read only after
// the digest has been verified.
func (u *upload) grown(part *images.Blob) {
	u.have = part.Size
	if u.size < 0 || u.have < u.size {
		u.publishPart(part)
	}
}

// requests sends upstream requests until the blob is complete, a permanent error occurs, or the
// retries time out.
func (u *upload) requests(ctx context.Context) (*images.Blob, error) {
	pause, since := minRetryPause, time.Time{}
	for {
		before := u.have
		b, err := u.request(ctx)
		var failed *remote.Error
		if err == nil || !errors.As(err, &failed) || !failed.IsTransient() || isWrongContent(err) || ctx.Err() != nil {
			return b, err
		}
		limit := retryTimeout
		if u.have > 0 {
			limit = u.m.resumeTimeout
		}
		if u.have > before || since.IsZero() {
			pause, since = minRetryPause, time.Now()
		}
		left := limit - time.Since(since)
		if left <= 0 {
			return nil, err
		}
		u.storePartial = true
		if sleep.For(ctx, min(pause, left)) != nil {
			return nil, ctx.Err()
		}
		pause = min(2*pause, maxRetryPause)
	}
}

// request downloads the bytes that are still missing, stores them, and completes the blob.
func (u *upload) request(ctx context.Context) (*images.Blob, error) {
	if u.size < 0 || u.have < u.size {
		body, err := u.open(ctx)
		if err != nil {
			return nil, err
		}
		defer body.Close()
		expected := &exactReader{from: body, m: u.m, left: u.size - u.have}
		if !u.storePartial && u.size >= 0 && u.size <= smallBlob {
			return u.finish(ctx, expected)
		}
		if err := u.store(ctx, u.limitLength(ctx, expected)); err != nil {
			return nil, err
		}
	}
	return u.finish(ctx, nil)
}

// finish stores the last part and completes the blob, provided that the digest matches.
func (u *upload) finish(ctx context.Context, rest io.Reader) (*images.Blob, error) {
	b, err := u.m.cache.finish(ctx, u.repository, u.id, u.have, rest, u.digest)
	if errors.Is(err, images.ErrDigestMismatch) {
		u.m.up.BlameRanges(u.digest)
		return nil, &remote.Error{Upstream: u.m.up.URL.Host, Sent: "a blob that does not match its digest", Err: fmt.Errorf("%w: %w", errDigestMismatch, err)}
	}
	return b, err
}

// store reads r to its end, and appends the data to the upload one part at a time, so that clients
// can read each finished part.
func (u *upload) store(ctx context.Context, r io.Reader) error {
	for {
		p := &part{r: r, left: partSize, until: time.Now().Add(min(max(time.Since(u.started)/16, minPartTime), maxPartTime))}
		if u.have == 0 {
			p.left = firstPartSize
		}
		now, err := u.m.cache.appendUpload(ctx, u.repository, u.id, u.have, u.digest.Algorithm(), p)
		if now.Size > u.have {
			stored, err := u.m.cache.uploaded(ctx, u.repository, u.id)
			if err != nil {
				return err
			}
			u.grown(stored)
		}
		if err != nil {
			return err
		}
		if !p.full {
			return nil
		}
	}
}

// part is a reader for one part of a download. It ends after a given number of bytes, or at a
// deadline.
type part struct {
	r        io.Reader
	left     int64
	until    time.Time
	nonEmpty bool
	full     bool // the part ended at its size limit or deadline, so more data may follow
}

func (p *part) Read(b []byte) (int, error) {
	p.full = p.left == 0 || p.nonEmpty && !time.Now().Before(p.until)
	if p.full {
		return 0, io.EOF
	}
	n, err := p.r.Read(b[:min(int64(len(b)), p.left)])
	p.left -= int64(n)
	p.nonEmpty = p.nonEmpty || n > 0
	return n, err
}

// exactReader reads the remaining bytes of a blob from a response, and adds their number to the
// mirror's statistics. It ignores any excess data, and fails if the response ends early.
type exactReader struct {
	from io.Reader
	m    *Mirror
	left int64 // the number of bytes still expected; negative if unknown
}

func (e *exactReader) Read(p []byte) (int, error) {
	if e.left == 0 {
		return 0, io.EOF
	}
	if e.left > 0 {
		p = p[:min(int64(len(p)), e.left)]
	}
	n, err := e.from.Read(p)
	e.m.counters.received.Add(uint64(n))
	if e.left > 0 {
		e.left -= int64(n)
		if e.left > 0 && errors.Is(err, io.EOF) {
			err = e.m.up.Failed(io.ErrUnexpectedEOF)
		}
	}
	return n, err
}

// after waits until the download has passed the given offset, and returns a blob with the data
// received so far.
func (d *download) after(ctx context.Context, offset int64) (*images.Blob, error) {
	return d.await(ctx, offset, func(int64) bool { return false })
}

// errTooFarAhead means that a client should read from upstream instead of waiting for the download.
var errTooFarAhead = errors.New("the range is too far ahead of the download")

// afterIfNear waits until the download has passed the given offset, and returns the data received
// so far. It returns errTooFarAhead instead if the offset is more than maxWaitAhead bytes ahead of
// the download.
//
// whole means that the client needs the entire blob, and can therefore wait longer. Such a client
// gets errTooFarAhead only if, in addition, the estimated wait exceeds maxPartWait.
func (d *download) afterIfNear(ctx context.Context, offset int64, whole bool) (*images.Blob, error) {
	return d.await(ctx, offset, func(have int64) bool {
		ahead, since := offset-have, have-d.first
		if ahead <= maxWaitAhead || !whole {
			return ahead > maxWaitAhead
		}
		return since > 0 && float64(ahead)/float64(since)*float64(time.Since(d.firstAt)) > float64(d.m.partWait)
	})
}

// await waits until the download has passed the given offset, and returns the data received so far.
// While it waits, it calls isFar with the number of bytes available. If isFar returns true, await
// gives up with errTooFarAhead.
func (d *download) await(ctx context.Context, offset int64, isFar func(have int64) bool) (*images.Blob, error) {
	defer d.waiters.add()()
	for {
		d.mu.Lock()
		part := d.part
		changed := d.changed
		have := int64(0)
		if part != nil {
			have = part.Size
		}
		blob := d.blob
		err := d.err
		ended := d.ended
		far := isFar(have)
		d.mu.Unlock()
		switch {
		case blob != nil:
			return blob, nil
		case have > offset:
			return part, nil
		case far:
			return nil, errTooFarAhead
		case ended:
			return nil, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// whole waits until the download is complete, and returns the blob.
func (d *download) whole(ctx context.Context) (*images.Blob, error) {
	const all = 1<<63 - 1
	return d.after(ctx, all)
}

// errDigestMismatch means that content does not match its digest. A retry would not help.
var errDigestMismatch = errors.New("the content does not match its digest")

// isWrongContent reports whether the data of a failed download must be discarded.
func isWrongContent(err error) bool {
	return errors.Is(err, errDigestMismatch) || errors.Is(err, errEndless)
}

// busy returns the error for a download that timed out waiting for a download slot.
func (u *upstream) busy(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return &remote.Error{Upstream: u.URL.Host, Status: http.StatusServiceUnavailable, RetryAfter: "5", Err: errors.New("too many concurrent downloads from this upstream registry")}
}
