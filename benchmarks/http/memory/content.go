package memory

import (
	"fmt"
	"hash"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"
)

// partSize is the allocation unit of content, in bytes.
const partSize = 1 << 20

// content is data in parts of partSize. The last part may be shorter.
type content struct {
	parts [][]byte
	size  int64
}

func (c *content) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		last := len(c.parts) - 1
		if last < 0 || len(c.parts[last]) == partSize {
			c.parts = append(c.parts, nil)
			last++
		}
		part := c.parts[last]
		n := min(len(rest), partSize-len(part))
		switch {
		case part == nil && last == 0 && n < partSize/8:
			part = make([]byte, 0, n) // allocate no more than needed, since there are many small blobs
		case cap(part) < len(part)+n:
			part = append(make([]byte, 0, partSize), part...)
		}
		c.parts[last] = append(part, rest[:n]...)
		rest = rest[n:]
	}
	c.size += int64(len(p))
	return len(p), nil
}

// reader returns a new reader that supports Seek, for http.ServeContent.
func (c *content) reader() io.ReadSeeker { return &reader{c: c} }

type reader struct {
	c  *content
	at int64
}

func (r *reader) Read(p []byte) (int, error) {
	if r.at >= r.c.size {
		return 0, io.EOF
	}
	n := copy(p, r.c.parts[r.at/partSize][r.at%partSize:])
	r.at += int64(n)
	return n, nil
}

// WriteTo writes the parts to w without copying them.
func (r *reader) WriteTo(w io.Writer) (total int64, err error) {
	for r.at < r.c.size {
		n, err := w.Write(r.c.parts[r.at/partSize][r.at%partSize:])
		r.at += int64(n)
		total += int64(n)
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

func (r *reader) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += r.at
	case io.SeekEnd:
		offset += r.c.size
	}
	if offset < 0 {
		return r.at, fmt.Errorf("cannot seek to the negative offset %d", offset)
	}
	r.at = offset
	return r.at, nil
}

// upload is an upload in progress.
type upload struct {
	content
	hash hash.Hash
	mu   sync.Mutex // serializes the requests
}

func newUpload() *upload { return &upload{hash: digest.Canonical.Hash()} }

func (u *upload) Write(p []byte) (int, error) {
	_, _ = u.hash.Write(p) // never fails
	return u.content.Write(p)
}

func (u *upload) digest() digest.Digest { return digest.NewDigest(digest.Canonical, u.hash) }
