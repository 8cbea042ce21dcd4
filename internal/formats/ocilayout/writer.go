package ocilayout

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// poolDir is a content-addressed directory next to the layouts. It holds each blob once, and the
// blobs in layouts are hard links to it. This deduplicates blobs across repositories, and lets the
// next export find existing blobs. The name cannot collide with a repository, because no repository
// name begins with a dot.
const poolDir = ".blobs"

// dirMode and fileMode give others no access, because the images may be private. The group keeps
// its access, so that a backup job can read a directory that was prepared for it.
const (
	dirMode  = 0o750
	fileMode = 0o660
)

func create(name string) (*os.File, error) {
	return os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode)
}

// Writer writes layouts below a directory. It is safe for concurrent use, except for concurrent
// calls with the same digest.
type Writer struct {
	dir     string
	earlier []string
}

// NewWriter returns a writer for dir, and creates dir if necessary. previousExports are the
// directories of earlier exports, whose blobs Writer.Link can reuse.
func NewWriter(dir string, previousExports ...string) (*Writer, error) {
	if err := os.MkdirAll(filepath.Join(dir, poolDir), dirMode); err != nil {
		return nil, err
	}
	return &Writer{dir, previousExports}, nil
}

// blobIn returns the path dir/ALGORITHM/HEX of a blob.
func blobIn(dir string, d digest.Digest) string {
	return filepath.Join(dir, d.Algorithm().String(), d.Encoded())
}

func (w *Writer) layout(repository string) string {
	return filepath.Join(w.dir, filepath.FromSlash(Dir(repository)))
}

func (w *Writer) blob(repository string, d digest.Digest) string {
	return blobIn(filepath.Join(w.layout(repository), blobsDir), d)
}

// Entry is a descriptor in index.json.
type Entry struct {
	MediaType string
	Digest    digest.Digest
	Size      int64
	Tag       string // "" for none
}

// Index completes the layout of a repository by writing its index.json and oci-layout files.
func (w *Writer) Index(repository string, entries []Entry) error {
	index := v1.Index{MediaType: v1.MediaTypeImageIndex, Manifests: make([]v1.Descriptor, 0, len(entries))}
	index.SchemaVersion = 2
	for _, e := range entries {
		x := v1.Descriptor{MediaType: e.MediaType, Digest: e.Digest, Size: e.Size}
		if e.Tag != "" {
			x.Annotations = map[string]string{v1.AnnotationRefName: e.Tag}
		}
		index.Manifests = append(index.Manifests, x)
	}
	dir := w.layout(repository)
	if err := os.MkdirAll(filepath.Join(dir, blobsDir), dirMode); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(dir, indexFile), index); err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, layoutFile), v1.ImageLayout{Version: v1.ImageLayoutVersion})
}

func writeJSON(name string, v any) error {
	f, err := create(name)
	if err != nil {
		return err
	}
	b := bufio.NewWriter(f)
	return errors.Join(json.NewEncoder(b).Encode(v), b.Flush(), f.Close())
}

// Link adds a blob to a repository without copying it, if the current export or an earlier export
// already has the blob with the given size. Otherwise Link returns false.
func (w *Writer) Link(repository string, d digest.Digest, size int64) (bool, error) {
	pooled := blobIn(filepath.Join(w.dir, poolDir), d)
	ok, err := hasSize(pooled, size)
	for _, dir := range w.earlier {
		if ok || err != nil {
			break
		}
		before := blobIn(filepath.Join(dir, poolDir), d)
		if ok, err = hasSize(before, size); ok {
			if err = link(before, pooled); errors.Is(err, errCopied) {
				err = nil
			}
		}
	}
	if err != nil {
		return false, err
	}
	if !ok {
		return false, nil
	}
	return true, w.place(repository, d)
}

func hasSize(name string, size int64) (bool, error) {
	info, err := os.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && info.Mode().IsRegular() && info.Size() == size, err
}

// place adds a blob from poolDir to the layout of a repository, as a hard link if possible.
func (w *Writer) place(repository string, d digest.Digest) error {
	pooled, name := blobIn(filepath.Join(w.dir, poolDir), d), w.blob(repository, d)
	err := link(pooled, name)
	if errors.Is(err, errCopied) {
		// The file in poolDir may have reached the file system's limit on hard links. Replace it
		// with a link to the new copy, so that further repositories can link to the blob again.
		return replaceByLink(name, pooled)
	}
	return err
}

// errCopied means that a file could not be linked and was copied.
var errCopied = errors.New("the file was copied instead of linked")

// link creates a hard link to an existing file, and replaces any file at newPath. It creates the
// link's directory if necessary. If linking fails, it copies the file and returns errCopied.
func link(oldPath, newPath string) error {
	err := os.Link(oldPath, newPath)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(filepath.Dir(newPath), dirMode); err != nil {
			return err
		}
		err = os.Link(oldPath, newPath)
	}
	if errors.Is(err, fs.ErrExist) {
		if err := os.Remove(newPath); err != nil {
			return err
		}
		err = os.Link(oldPath, newPath)
	}
	if err == nil {
		return nil
	}
	// Fall back to a copy: ext4 allows only 65,000 links to a file, and some file systems allow
	// none.
	from, openErr := os.Open(oldPath)
	if openErr != nil {
		return errors.Join(err, openErr)
	}
	defer func() { _ = from.Close() }()
	to, createErr := create(newPath)
	if createErr != nil {
		return errors.Join(err, createErr)
	}
	_, err = io.Copy(to, from)
	if err = errors.Join(err, to.Close()); err != nil {
		return errors.Join(err, os.Remove(newPath))
	}
	return errCopied
}

// replaceByLink replaces poolPath, a file in poolDir, with a hard link to srcPath, if the file
// system supports links.
func replaceByLink(srcPath, poolPath string) error {
	next := poolPath + ".next"
	if err := os.Link(srcPath, next); err != nil {
		return nil //nolint:nilerr // a file system without links
	}
	return os.Rename(next, poolPath)
}

// Add writes a blob to the layout of a repository. The function write supplies the content, which
// is verified against d.
func (w *Writer) Add(repository string, d digest.Digest, write func(io.Writer) error) (err error) {
	pooled := blobIn(filepath.Join(w.dir, poolDir), d)
	f, err := create(pooled + ".part")
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(filepath.Dir(pooled), dirMode); err != nil {
			return err
		}
		f, err = create(pooled + ".part")
	}
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	sum := d.Algorithm().Hash()
	err = errors.Join(write(&hashed{f, sum}), f.Close())
	if err == nil {
		err = verify(d, sum)
	}
	if err == nil {
		err = os.Rename(f.Name(), pooled)
	}
	if err != nil {
		return err
	}
	return w.place(repository, d)
}

// ErrDamaged means that content does not match its digest.
var ErrDamaged = errors.New("the content is damaged: it does not match its digest")

func verify(d digest.Digest, sum hash.Hash) error {
	if got := digest.NewDigest(d.Algorithm(), sum); got != d {
		return fmt.Errorf("%s: %w", d, ErrDamaged)
	}
	return nil
}

// hashed is a writer that also hashes its data.
type hashed struct {
	to  io.Writer
	sum hash.Hash
}

func (h *hashed) Write(b []byte) (int, error) {
	_, _ = h.sum.Write(b) // never fails
	return h.to.Write(b)
}

// Read returns a small blob of a repository, such as a manifest.
func (w *Writer) Read(repository string, d digest.Digest) ([]byte, error) {
	return os.ReadFile(w.blob(repository, d))
}

// Blobs calls f for the blobs that a repository has so far.
func (w *Writer) Blobs(repository string, f func(digest.Digest) error) error {
	top := filepath.Join(w.layout(repository), blobsDir)
	algorithms, err := os.ReadDir(top)
	if err != nil {
		return err
	}
	for _, a := range algorithms {
		dir, err := os.Open(filepath.Join(top, a.Name()))
		if err != nil {
			return err
		}
		names, err := dir.Readdirnames(-1)
		if err = errors.Join(err, dir.Close()); err != nil {
			return err
		}
		for _, name := range names {
			if err := f(digest.NewDigestFromEncoded(digest.Algorithm(a.Name()), name)); err != nil {
				return err
			}
		}
	}
	return nil
}
