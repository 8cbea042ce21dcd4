package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// result returns the path of the release artifact whose file name ends with suffix.
func (r *release) result(suffix string) string {
	return filepath.Join(r.out, name+"_"+r.label()+"_"+suffix)
}

// member is a file of an archive.
type member struct {
	name string
	mode int64
	from string // the path of the local file that provides the content
}

// archive packs the program and its documentation, for systems without a package.
func (r *release) archive(t target) error {
	dir := name + "_" + r.label() + "_" + t.String() + "/"
	members := []member{
		{dir + filepath.Base(r.binary(t)), 0o755, r.binary(t)},
		{dir + "THIRD-PARTY-LICENSES", 0o644, filepath.Join(r.work, "THIRD-PARTY-LICENSES")},
		{dir + "config.yml", 0o644, "deploy/packages/config.yml"},
	}
	documents, err := manual()
	if err != nil {
		return err
	}
	for _, path := range documents {
		members = append(members, member{dir + path, 0o644, path})
	}
	if t.os == "windows" {
		return writeZip(r.result(t.String()+".zip"), members, r.date)
	}
	for _, pattern := range []string{"completions/*", "man/*"} {
		files, err := filepath.Glob(filepath.Join(r.work, pattern))
		if err != nil {
			return err
		}
		for _, f := range files { // Glob sorts its result, which keeps the archive reproducible
			members = append(members, member{dir + filepath.ToSlash(filepath.Join(filepath.Dir(pattern), filepath.Base(f))), 0o644, f})
		}
	}
	return writeFile(r.result(t.String()+".tar.gz"), func(f io.Writer) error {
		z := gzip.NewWriter(f) // the default level, because the best level takes three times as long and saves only 0.4%
		w := tar.NewWriter(z)
		for _, m := range members {
			b, err := os.ReadFile(m.from)
			if err != nil {
				return err
			}
			if err := addFile(w, m.name, m.mode, b, r.date); err != nil {
				return err
			}
		}
		return errors.Join(w.Close(), z.Close())
	})
}

// addFile adds a file owned by root.
func addFile(w *tar.Writer, name string, mode int64, b []byte, date time.Time) error {
	if err := w.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(b)), ModTime: date, Format: tar.FormatPAX}); err != nil {
		return err
	}
	_, err := w.Write(b)
	return err
}

func writeZip(path string, members []member, date time.Time) error {
	return writeFile(path, func(f io.Writer) error {
		z := zip.NewWriter(f)
		for _, m := range members {
			b, err := os.ReadFile(m.from)
			if err != nil {
				return err
			}
			header := &zip.FileHeader{Name: m.name, Method: zip.Deflate, Modified: date}
			header.SetMode(os.FileMode(m.mode))
			w, err := z.CreateHeader(header)
			if err != nil {
				return err
			}
			if _, err := w.Write(b); err != nil {
				return err
			}
		}
		return z.Close()
	})
}

func writeFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// checksums writes SHA256SUMS with the checksums of all artifacts, for `sha256sum -c`.
func (r *release) checksums() error {
	entries, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var text strings.Builder
	for _, e := range entries {
		if e.Name() == marker {
			continue
		}
		f, err := os.Open(filepath.Join(r.out, e.Name()))
		if err != nil {
			return err
		}
		h := sha256.New()
		_, err = io.Copy(h, f)
		f.Close()
		if err != nil {
			return err
		}
		fmt.Fprintf(&text, "%x  %s\n", h.Sum(nil), e.Name())
	}
	fmt.Print(text.String())
	return os.WriteFile(filepath.Join(r.out, "SHA256SUMS"), []byte(text.String()), 0o644)
}
