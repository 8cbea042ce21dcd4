package restore

import (
	"fmt"
	"io"
	"os"

	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// spool is a temporary file for the lines of a catalog, which may not fit into memory. Reads may be
// concurrent, but appends may not.
type spool struct {
	file *os.File
	size int64
}

// section is a range of a spool, in bytes.
type section struct{ offset, size int64 }

func newSpool(dir string) (*spool, error) {
	file, err := os.CreateTemp(dir, ".elliptics-registry-restore-")
	if err != nil {
		return nil, fmt.Errorf("%w; set TMPDIR to a writable directory", err)
	}
	// Unlink the file while it is open, so that nothing is left behind if the process is killed.
	// This fails on Windows, so Close also removes the file.
	_ = os.Remove(file.Name())
	return &spool{file: file}, nil
}

func (s *spool) Write(content []byte) (int, error) {
	n, err := s.file.Write(content)
	s.size += int64(n)
	return n, err
}

func (s *spool) append(content []byte) (section, error) {
	n, err := s.Write(content)
	return section{s.size - int64(n), int64(n)}, err
}

func (s *spool) appendLine(l statefile.Line) (section, error) {
	encoded, err := l.Encode()
	if err != nil {
		return section{}, err
	}
	return s.append(encoded)
}

func (s *spool) open(at section) io.Reader { return io.NewSectionReader(s.file, at.offset, at.size) }

func (s *spool) read(at section) ([]byte, error) {
	content := make([]byte, at.size)
	_, err := io.ReadFull(s.open(at), content)
	return content, err
}

func (s *spool) Close() error {
	defer func() { _ = os.Remove(s.file.Name()) }()
	return s.file.Close()
}
