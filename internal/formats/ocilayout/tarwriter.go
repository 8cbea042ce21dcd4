package ocilayout

import (
	"archive/tar"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
)

// TarWriter writes layouts to a tar archive, with hard links for duplicate blobs. It is safe for
// concurrent use.
type TarWriter struct {
	mu    sync.Mutex
	file  *os.File
	tar   *tar.Writer
	blobs map[digest.Digest]string // name of each blob's first entry
	now   time.Time
}

// NewTarWriter returns a writer that writes an archive to file, which must be a regular file.
// TarWriter.Close does not close the file.
func NewTarWriter(file *os.File, now time.Time) *TarWriter {
	return &TarWriter{file: file, tar: tar.NewWriter(file), blobs: make(map[digest.Digest]string), now: now}
}

// Close writes the end of the tar.
func (t *TarWriter) Close() error { return t.tar.Close() }

// Layouts adds the layouts that w has written.
func (t *TarWriter) Layouts(w *Writer) error {
	return filepath.WalkDir(w.dir, func(p string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(w.dir, p)
		switch {
		case err != nil:
			return err
		case e.IsDir() && name == poolDir:
			return fs.SkipDir
		// Skip the files that are directly in the root directory, because the caller adds them
		// last, with TarWriter.File.
		case e.IsDir() || filepath.Dir(name) == ".":
			return nil
		}
		name = filepath.ToSlash(name)
		if d, ok := blobAt(name); ok {
			info, err := e.Info()
			if err != nil {
				return err
			}
			return t.add(name, d, info.Size(), func(w io.Writer) error { return copyFile(w, p) })
		}
		return t.File(name, p, 0o644)
	})
}

// blobAt returns the digest that the path of a blob encodes.
func blobAt(name string) (d digest.Digest, ok bool) {
	dir, hex := path.Split(name)
	dir, algorithm := path.Split(strings.TrimSuffix(dir, "/"))
	if of := path.Base(dir); of != blobsDir && of != poolDir {
		return "", false
	}
	d = digest.NewDigestFromEncoded(digest.Algorithm(algorithm), hex)
	return d, d.Validate() == nil
}

func copyFile(w io.Writer, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, f)
	return errors.Join(err, f.Close())
}

// File adds a file to the archive under the given name.
func (t *TarWriter) File(name, srcPath string, mode int64) error {
	info, err := os.Stat(srcPath)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: info.Size(), Mode: mode, ModTime: t.now}); err != nil {
		return err
	}
	return copyFile(t.tar, srcPath)
}

// Add adds a blob to the layout of a repository. The function write supplies the content, which is
// verified against d.
func (t *TarWriter) Add(repository string, d digest.Digest, size int64, write func(io.Writer) error) error {
	return t.add(path.Join(Dir(repository), blobsDir, d.Algorithm().String(), d.Encoded()), d, size, write)
}

func (t *TarWriter) add(name string, d digest.Digest, size int64, write func(io.Writer) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if first, ok := t.blobs[d]; ok {
		return t.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: first, Mode: 0o644, ModTime: t.now})
	}
	if err := t.tar.Flush(); err != nil {
		return err
	}
	before, err := t.file.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	err = t.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o644, ModTime: t.now})
	if err != nil {
		return err
	}
	sum := d.Algorithm().Hash()
	if err = write(&hashed{t.tar, sum}); err == nil {
		err = verify(d, sum)
	}
	if err == nil {
		t.blobs[d] = name
		return nil
	}
	// Remove the partial entry, so that the archive stays valid.
	if _, serr := t.file.Seek(before, io.SeekStart); serr != nil {
		return errors.Join(err, serr)
	}
	t.tar = tar.NewWriter(t.file)
	return errors.Join(err, t.file.Truncate(before))
}
