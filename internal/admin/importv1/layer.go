package importv1

import (
	"archive/tar"
	"bufio"
	"compress/bzip2"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/opencontainers/go-digest"
	"github.com/ulikunitz/xz"
)

// gzipLevel is the compression level for layers that were stored without gzip. Higher levels reduce
// the size of a typical layer by up to 10%, but take up to three times as long, and compression
// limits the speed of an import.
const gzipLevel = gzip.BestSpeed

// copyBuffer is the buffer size between the steps of a conversion, in bytes.
const copyBuffer = 128 << 10

// contents holds the sizes and the digest that were measured while a layer was read.
type contents struct {
	stored  int64         // size in the old registry, in bytes
	diffID  digest.Digest // digest of the uncompressed tar
	tarSize int64
	entries int // number of entries in the tar
	// files is the total size of the layer's files in bytes. most is the largest total that an
	// image builder could have recorded for the same files. The two differ if the layer has hard or
	// symbolic links, because some builders counted those too; see sizeFits.
	files, most int64
}

// errContent marks invalid layer contents, as opposed to an I/O error while reading or writing the
// layer.
type errContent struct{ err error }

func (e errContent) Error() string { return e.err.Error() }
func (e errContent) Unwrap() error { return e.err }

// convert reads a stored layer and writes it as a blob. A layer that is compressed with gzip is
// copied unchanged; any other layer is compressed with gzip. Errors in the layer's contents are
// returned as errContent.
func convert(source io.Reader, blob io.Writer) (contents, error) {
	in := &counter{r: source}
	out := &guarded{w: blob}
	c, err := convertChecked(in, out)
	c.stored = in.n
	switch {
	case in.err != nil:
		err = in.err
	case out.err != nil:
		err = out.err
	case err != nil:
		err = errContent{err}
	}
	return c, err
}

func convertChecked(in *counter, out io.Writer) (contents, error) {
	buffered := bufio.NewReaderSize(in, copyBuffer)
	magic, err := buffered.Peek(6)
	if err != nil && !errors.Is(err, io.EOF) {
		return contents{}, err
	}
	var plain io.Reader
	switch compressionOf(magic) {
	case "gzip":
		// The layer is already compressed with gzip, so copy its bytes to the blob unchanged.
		// Decompress them only to examine the tar archive.
		kept := bufio.NewReaderSize(io.TeeReader(buffered, out), copyBuffer)
		unzip, err := gzip.NewReader(kept)
		if err != nil {
			return contents{}, fmt.Errorf("gzip: %w", err)
		}
		return readTar(named{unzip, "gzip"})
	case "bzip2":
		plain = named{bzip2.NewReader(buffered), "bzip2"}
	case "xz":
		if err := checkXZ(buffered); err != nil {
			return contents{}, err
		}
		unpack, err := xz.NewReader(buffered)
		if err != nil {
			return contents{}, fmt.Errorf("xz: %w", err)
		}
		plain = named{unpack, "xz"}
	default:
		plain = buffered
	}
	zip, err := gzip.NewWriterLevel(out, gzipLevel)
	if err != nil {
		return contents{}, err
	}
	c, err := readTar(io.TeeReader(plain, zip))
	if err != nil {
		return c, err
	}
	return c, zip.Close()
}

func compressionOf(magic []byte) string {
	for name, begin := range map[string]string{"gzip": "\x1f\x8b", "bzip2": "BZh", "xz": "\xfd7zXZ\x00"} {
		if len(magic) >= len(begin) && string(magic[:len(begin)]) == begin {
			return name
		}
	}
	return ""
}

// maxXZWindow bounds the memory for an xz stream. `xz -9` needs 64 MiB, and the layers of old
// Docker versions need only 8 MiB.
const maxXZWindow = 64 << 20

// checkXZ rejects an xz stream whose first block needs more memory than maxXZWindow.
func checkXZ(r *bufio.Reader) error {
	// The stream header has 12 bytes. The block header that follows holds its own size, flags,
	// optional sizes, and the filters. The LZMA2 filter has the ID 0x21 and one byte of properties.
	head, _ := r.Peek(12 + 64)
	if len(head) < 16 || head[13]&0x03 != 0 { // The header is truncated, or has several filters.
		return errors.New("xz: the layer uses filters that are not supported")
	}
	at := 14
	for _, present := range []bool{head[13]&0x40 != 0, head[13]&0x80 != 0} {
		for ; present && at < len(head); at++ {
			if head[at]&0x80 == 0 {
				at++
				break
			}
		}
	}
	if at+2 >= len(head) || head[at] != 0x21 || head[at+1] != 1 {
		return errors.New("xz: the layer uses filters that are not supported")
	}
	bits := head[at+2]
	if window := uint64(2|bits&1) << (bits/2 + 11); bits > 40 || window > maxXZWindow {
		return fmt.Errorf("xz: the layer needs a window of more than %d MiB to be unpacked", maxXZWindow>>20)
	}
	return nil
}

// readTar reads a tar to the end of its stream.
func readTar(r io.Reader) (contents, error) {
	sum := &sizedHash{Hash: sha256.New()}
	stream := bufio.NewReaderSize(io.TeeReader(r, sum), copyBuffer)
	c, err := listTar(stream)
	if err == nil {
		_, err = io.Copy(io.Discard, stream) // consume any data after the end of the archive
	}
	c.tarSize = sum.n
	c.diffID = digest.NewDigest(digest.SHA256, sum)
	return c, err
}

func listTar(stream io.Reader) (c contents, err error) {
	var largest, links int64
	t := tar.NewReader(stream)
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			c.most += links * largest
			return c, nil
		}
		if err != nil {
			if s, ok := errors.AsType[stepError](err); ok {
				return c, s
			}
			return c, fmt.Errorf("cannot read the tar archive after %d entries: %w", c.entries, err)
		}
		c.entries++
		switch h.Typeflag {
		case tar.TypeLink:
			links++
		case tar.TypeSymlink:
			c.most += int64(len(h.Linkname))
		case tar.TypeReg, tar.TypeGNUSparse:
			c.files += h.Size
			c.most += h.Size
			largest = max(largest, h.Size)
		}
	}
}

// sizeFits reports whether the size that the image builder recorded matches the layer's contents.
// It accepts several values, because builders computed the size in different ways. A hard link was
// counted either once or for each name. A symbolic link was counted either with the length of its
// target or not at all. Some builders recorded the size of the archive instead of the files.
func (c contents) sizeFits(declared int64) bool {
	return declared == 0 || c.files <= declared && declared <= c.most || declared == c.stored || declared == c.tarSize
}

// named is a reader that adds the name of a conversion step to its errors.
type named struct {
	io.Reader
	step string
}

func (n named) Read(b []byte) (int, error) {
	k, err := n.Reader.Read(b)
	if err != nil && err != io.EOF {
		err = stepError{n.step, err}
	}
	return k, err
}

type stepError struct {
	step string
	err  error
}

func (e stepError) Error() string { return e.step + ": " + e.err.Error() }
func (e stepError) Unwrap() error { return e.err }

// counter is a reader that counts bytes and remembers the most recent error.
type counter struct {
	r   io.Reader
	n   int64
	err error
}

func (c *counter) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.n += int64(n)
	if err != nil && err != io.EOF {
		c.err = err
	}
	return n, err
}

// guarded is a writer that remembers its most recent error, so that a failure to write the blob can
// be told apart from invalid layer contents.
type guarded struct {
	w   io.Writer
	err error
}

func (g *guarded) Write(b []byte) (int, error) {
	n, err := g.w.Write(b)
	if err != nil {
		g.err = err
	}
	return n, err
}

// sizedHash is a hash that counts its input.
type sizedHash struct {
	hash.Hash
	n int64
}

func (h *sizedHash) Write(b []byte) (int, error) {
	h.n += int64(len(b))
	return h.Hash.Write(b)
}
