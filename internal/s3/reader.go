package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// maxReopens limits how many consecutive attempts a read makes without receiving any data.
const maxReopens = 3

// Open returns a reader for an object, and the object's size in bytes. If the connection breaks,
// the reader continues with a ranged request, so the object must not change. The reader also
// implements io.Seeker, but supports only io.SeekStart.
func Open(ctx context.Context, c Client, key string) (io.ReadCloser, int64, error) {
	return OpenRange(ctx, c, key, 0, -1)
}

// OpenRange is like Open, but reads at most length bytes from offset. A negative length reads to
// the end. The returned size is that of the whole object.
func OpenRange(ctx context.Context, c Client, key string, offset, length int64) (io.ReadCloser, int64, error) {
	body, size, err := c.Get(ctx, key, offset, length)
	if err != nil {
		return nil, 0, err
	}
	r := &reader{ctx: ctx, client: c, key: key, offset: offset, end: size, body: body}
	if length >= 0 {
		r.end = min(size, offset+length)
	}
	return r, size, nil
}

type reader struct {
	ctx         context.Context //nolint:containedctx // Read has no context.
	client      Client
	key         string
	offset, end int64
	body        io.ReadCloser // nil if the next read needs a new request
}

func (r *reader) Read(b []byte) (n int, err error) {
	if r.offset >= r.end {
		return 0, io.EOF
	}
	b = b[:min(int64(len(b)), r.end-r.offset)]
	for range maxReopens {
		if r.body == nil {
			if r.body, _, err = r.client.Get(r.ctx, r.key, r.offset, r.end-r.offset); err != nil {
				return 0, err
			}
		}
		n, err = r.body.Read(b)
		r.offset += int64(n)
		if err != nil {
			_ = r.Close()
		}
		if n > 0 || err == nil {
			return n, nil
		}
	}
	return 0, &requestError{text: fmt.Sprintf("the download of %s/%s keeps breaking off: %v", r.client, r.key, err)}
}

func (r *reader) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart || offset < 0 {
		return 0, errors.New("s3: only offsets from the start are supported")
	}
	if offset != r.offset {
		_ = r.Close()
		r.offset = offset
	}
	return offset, nil
}

func (r *reader) Close() error {
	if r.body == nil {
		return nil
	}
	body := r.body
	r.body = nil
	return body.Close()
}
