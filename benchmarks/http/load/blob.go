package load

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
)

// period is the number of bytes after which a Blob's content repeats. If a registry sent data from
// an offset that is wrong by a multiple of period, verification would not notice. To make that
// unlikely, period is a prime, which does not divide any common chunk or buffer size.
const period = 1<<20 - 3

// Blob is incompressible, reproducible content. Its memory use does not depend on the size of the
// content.
type Blob struct {
	Digest string
	Size   int64

	unit []byte // the content is this slice, repeated
}

// NewBlob returns content with the given size in bytes. The same seed gives the same content.
func NewBlob(seed string, size int64) *Blob {
	b := &Blob{Size: size, unit: make([]byte, min(size, period))}
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(seed))).Read(b.unit) // never fails
	b.sum()
	return b
}

// textBlob returns a blob with the given content, such as a configuration.
func textBlob(text []byte) *Blob {
	b := &Blob{Size: int64(len(text)), unit: text}
	b.sum()
	return b
}

func (b *Blob) sum() {
	h := sha256.New()
	_, _ = b.Reader(0, b.Size).WriteTo(h) // a hash never fails
	b.Digest = "sha256:" + hex.EncodeToString(h.Sum(nil))
}

// Bytes returns the whole content.
func (b *Blob) Bytes() []byte {
	content, _ := io.ReadAll(b.Reader(0, b.Size)) // never fails
	return content
}

// next returns a slice of the blob's content that begins at the given offset. The slice stops at
// the end of b.unit or at the end of the blob, whichever comes first.
func (b *Blob) next(at int64) []byte {
	piece := b.unit[at%int64(len(b.unit)):]
	return piece[:min(int64(len(piece)), b.Size-at)]
}

// Reader returns a reader for the given number of bytes, starting at an offset.
func (b *Blob) Reader(offset, length int64) *Reader {
	return &Reader{b: b, at: offset, end: min(offset+length, b.Size)}
}

// Reader reads a part of a Blob.
type Reader struct {
	b       *Blob
	at, end int64
}

func (r *Reader) piece() []byte {
	piece := r.b.next(r.at)
	return piece[:min(int64(len(piece)), r.end-r.at)]
}

func (r *Reader) Read(p []byte) (int, error) {
	if r.at >= r.end {
		return 0, io.EOF
	}
	n := copy(p, r.piece())
	r.at += int64(n)
	return n, nil
}

// WriteTo writes the remaining content to w, without an intermediate copy.
func (r *Reader) WriteTo(w io.Writer) (total int64, err error) {
	for r.at < r.end {
		n, err := w.Write(r.piece())
		r.at += int64(n)
		total += int64(n)
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// These are the sizes of the buffers for verifying content. A read from a TLS connection returns at
// most one record.
const (
	largeBuffer = 256 << 10
	tlsRecord   = 16 << 10
)

// Check reads length bytes from r, and compares them with the part of the blob that begins at
// offset. If wantEOF is set, r must end after those bytes.
func (b *Blob) Check(r io.Reader, offset, length int64, wantEOF bool) error {
	return b.check(r, offset, length, wantEOF, largeBuffer)
}

// check is like Check, with a buffer of at most bufferSize+1 bytes.
func (b *Blob) check(r io.Reader, offset, length int64, wantEOF bool, bufferSize int64) error {
	buffer := make([]byte, min(length, bufferSize)+1)
	for at, end := offset, offset+length; ; {
		want := buffer
		if left := end - at; left == 0 && !wantEOF {
			return nil
		} else if left < int64(len(buffer)) {
			want = buffer[:left+1] // Try to read one more byte, which must not exist.
			if !wantEOF {
				want = buffer[:left]
			}
		}
		n, err := r.Read(want)
		if at+int64(n) > end {
			return fmt.Errorf("received more than the %d bytes that were requested", length)
		}
		for got := want[:n]; len(got) > 0; {
			piece := b.next(at)
			piece = piece[:min(len(piece), len(got))]
			if !bytes.Equal(piece, got[:len(piece)]) {
				return fmt.Errorf("received wrong bytes between %d and %d", at, at+int64(len(piece)))
			}
			got = got[len(piece):]
			at += int64(len(piece))
		}
		switch {
		case errors.Is(err, io.EOF) && at == end:
			return nil
		case errors.Is(err, io.EOF):
			return fmt.Errorf("received only %d of %d bytes: %w", at-offset, length, io.ErrUnexpectedEOF)
		case err != nil:
			return fmt.Errorf("after %d of %d bytes: %w", at-offset, length, err)
		}
	}
}
