package layout

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// linesSuffix ends the keys of objects in JSON Lines format, compressed with Zstandard. The first
// line of such an object holds only the version. Zstandard's checksum reveals damage.
const linesSuffix = ".jsonl.zst"

// maxLine limits the length of a line, in bytes. It is enough for a 4 MiB manifest even if JSON
// escapes every character.
const maxLine = 32 << 20

const zstdWindow = 1 << 20

// encoders holds unused *zstd.Encoder values, because each allocates megabytes. Decoders and
// EncodeAll use channels, which testing/synctest ties to one test, so they must not be shared.
var encoders sync.Pool

// smallContent is the size in bytes below which the compression takes only milliseconds.
const smallContent = zstdWindow

// compressingSmall lets the parts of a small snapshot, which are uploaded in parallel, take turns
// with one encoder. Large parts are still compressed in parallel.
var compressingSmall sync.Mutex

// compress returns the content as one Zstandard frame.
func compress(content []byte) (_ []byte, err error) {
	if len(content) < smallContent {
		compressingSmall.Lock()
		defer compressingSmall.Unlock()
	}
	e, _ := encoders.Get().(*zstd.Encoder)
	if e == nil {
		e, err = zstd.NewWriter(nil, zstd.WithWindowSize(zstdWindow), zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true))
		if err != nil {
			return nil, err
		}
	}
	defer encoders.Put(e)
	var frame bytes.Buffer
	e.ResetContentSize(&frame, int64(len(content)))
	if _, err := e.Write(content); err != nil {
		return nil, err
	}
	if err := e.Close(); err != nil {
		return nil, err
	}
	return frame.Bytes(), nil
}

// writeLines stores lines that each end with a newline, and returns the object's size in bytes.
func (b *Bucket) writeLines(ctx context.Context, key string, lines []byte) (int64, error) {
	content, err := compress(append(fmt.Appendf(nil, "{\"version\":%d}\n", Version), lines...))
	if err != nil {
		return 0, err
	}
	return int64(len(content)), b.Put(ctx, key, content)
}

// readLines decodes an object in JSON Lines format, and calls f for each line after the version
// line. Damage may be detected only at the end, so the caller can trust the lines only if readLines
// succeeds.
func readLines[T any](ctx context.Context, b *Bucket, key string, f func(*T) error) error {
	body, _, err := s3.Open(ctx, b, key)
	if err != nil {
		return b.damaged(ctx, key, err)
	}
	defer body.Close()
	d, err := zstd.NewReader(body, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8*zstdWindow))
	if err != nil {
		return b.damaged(ctx, key, err)
	}
	defer d.Close()
	lines := bufio.NewScanner(d)
	lines.Buffer(nil, maxLine)
	// After a read error, the scanner yields a truncated line. Report the read error instead of the
	// resulting parse error.
	invalid := func(err error) error {
		if lines.Err() != nil {
			err = lines.Err()
		}
		return b.damaged(ctx, key, err)
	}
	var first struct{ Version int }
	if !lines.Scan() || json.Unmarshal(lines.Bytes(), &first) != nil {
		return invalid(errors.New("it has no format version"))
	}
	if err := b.checkVersion(key, first.Version); err != nil {
		return invalid(err)
	}
	for lines.Scan() {
		var line T
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			return invalid(err)
		}
		if err := f(&line); err != nil {
			return err
		}
	}
	return invalid(nil)
}
