package ocilayout

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strings"
)

// tarFile implements the interface files for an uncompressed tar archive, without extracting it.
type tarFile struct {
	file    *os.File
	entries map[string]tarEntry
}

// tarEntry locates a file in the archive. For an ordinary file, the field "sparse" is 0, and the
// data begins at offset.
//
// A sparse file can be read only through a tar.Reader, which fills in its holes. For such a file,
// offset is where the tar.Reader must start, and "sparse" is the number of calls to Next that it
// takes to reach the file.
type tarEntry struct {
	offset, size int64
	sparse       int
}

// compressed maps the magic numbers of compression formats to the programs that unpack them.
var compressed = map[string]string{"\x1f\x8b": "gunzip", "\x28\xb5\x2f\xfd": "unzstd", "BZh": "bunzip2", "\xfd7zXZ": "unxz", "PK\x03\x04": "unzip"}

func openTar(ctx context.Context, name string) (_ *tarFile, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
		}
	}()
	start := make([]byte, 8)
	n, err := f.ReadAt(start, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err // the file does not support ReadAt if it is a pipe, for example
	}
	for magic, program := range compressed {
		if bytes.HasPrefix(start[:n], []byte(magic)) {
			return nil, fmt.Errorf("the archive is compressed; unpack it with %s first", program)
		}
	}
	t := &tarFile{file: f, entries: make(map[string]tarEntry)}
	end := int64(0)                    // end offset of the last entry
	regularEnd, headers := int64(0), 0 // end offset of the last regular file, and the number of headers since
	for r := tar.NewReader(f); ; {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return t, checkEnd(f, end)
		}
		if err != nil {
			return nil, fmt.Errorf("not a complete tar archive: %w", err)
		}
		// The file's position is now the start of the entry's data, because tar.Reader does not
		// read past the header.
		at, err := f.Seek(0, io.SeekCurrent)
		if err != nil {
			return nil, err
		}
		end = at
		headers++
		switch {
		case isSparse(h):
			t.entries[inTar(h.Name)] = tarEntry{regularEnd, h.Size, headers}
		case h.Typeflag == tar.TypeReg:
			end += (h.Size + tarBlock - 1) / tarBlock * tarBlock
			t.entries[inTar(h.Name)] = tarEntry{offset: at, size: h.Size}
			regularEnd, headers = end, 0
		case h.Typeflag == tar.TypeLink:
			if e, ok := t.entries[inTar(h.Linkname)]; ok {
				t.entries[inTar(h.Name)] = e
			}
		}
	}
}

const tarBlock = 512

// isSparse reports whether a file is stored without its holes, as by tar --sparse.
func isSparse(h *tar.Header) bool {
	return h.Typeflag == tar.TypeGNUSparse || h.PAXRecords["GNU.sparse.major"] != "" || h.PAXRecords["GNU.sparse.size"] != ""
}

// checkEnd returns an error if the archive's end marker is missing, which means that the archive is
// truncated. The marker should be two zero blocks, but checkEnd accepts one, because some programs
// write only one.
func checkEnd(f *os.File, entryEnd int64) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if entryEnd == 0 || info.Size() >= entryEnd+tarBlock {
		return nil
	}
	return errors.New("not a complete tar archive: the end marker is missing")
}

// inTar cleans the name of an entry so that it cannot escape the archive. It also accepts
// backslashes, which some Windows programs write.
func inTar(name string) string {
	return strings.TrimPrefix(path.Clean("/"+strings.ReplaceAll(name, `\`, "/")), "/")
}

func (t *tarFile) open(name string) (io.ReadCloser, int64, error) {
	e, ok := t.entries[inTar(name)]
	if !ok {
		return nil, 0, fmt.Errorf("%s in %s: %w", name, t.file.Name(), fs.ErrNotExist)
	}
	if e.sparse == 0 {
		return io.NopCloser(io.NewSectionReader(t.file, e.offset, e.size)), e.size, nil
	}
	r := tar.NewReader(io.NewSectionReader(t.file, e.offset, math.MaxInt64-e.offset))
	for range e.sparse {
		if _, err := r.Next(); err != nil {
			return nil, 0, fmt.Errorf("%s in %s: %w", name, t.file.Name(), err)
		}
	}
	return io.NopCloser(r), e.size, nil
}

func (t *tarFile) layouts(context.Context) (found []string, err error) {
	for name := range t.entries {
		if path.Base(name) == layoutFile && !slices.ContainsFunc(strings.Split(name, "/"), isHidden) {
			found = append(found, path.Dir(name))
		}
	}
	return found, nil
}

func (t *tarFile) Close() error { return t.file.Close() }
