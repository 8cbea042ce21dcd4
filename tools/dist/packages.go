package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the Debian format with nfpm
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the RPM format with nfpm
)

// packages builds the Debian and RPM packages from deploy/packages/nfpm.yaml.
func (r *release) packages(t target) error {
	values := map[string]string{"ARCH": t.arch, "VERSION": packageVersion(r.version), "PROGRAM": r.binary(t), "DIST": r.work}
	text, err := os.ReadFile("deploy/packages/nfpm.yaml")
	if err != nil {
		return err
	}
	config, err := nfpm.Parse(strings.NewReader(os.Expand(string(text), func(key string) string { return values[key] })))
	if err != nil {
		return fmt.Errorf("deploy/packages/nfpm.yaml: %w", err)
	}
	if err := r.writeDebianChangelog(config.Info); err != nil {
		return err
	}
	documents, err := manual()
	if err != nil {
		return err
	}
	for _, path := range documents {
		config.Contents = append(config.Contents, &files.Content{
			Source: path, Destination: "/usr/share/doc/elliptics-registry/" + path, FileInfo: &files.ContentFileInfo{Mode: 0o644},
		})
	}
	for _, format := range []string{"deb", "rpm"} {
		info, err := config.Get(format)
		if err != nil {
			return err
		}
		info = nfpm.WithDefaults(info)
		info.MTime = r.date
		for _, c := range info.Contents {
			if c.FileInfo == nil {
				return fmt.Errorf("nfpm.yaml: %s has no mode", c.Destination)
			}
			c.FileInfo.MTime = r.date
		}
		if err := nfpm.PrepareForPackager(info, format); err != nil {
			return fmt.Errorf("%s: %w", format, err)
		}
		packager, err := nfpm.Get(format)
		if err != nil {
			return err
		}
		// GitHub would rename an asset with the tilde of a prerelease, and SHA256SUMS would miss
		// it.
		name := strings.ReplaceAll(packager.ConventionalFileName(info), "~", ".")
		if err := writeFile(filepath.Join(r.out, name), func(w io.Writer) error {
			return packager.Package(info, w)
		}); err != nil {
			return fmt.Errorf("%s: %w", format, err)
		}
	}
	return nil
}

// writeDebianChangelog writes the changelog that Debian requires. Its only entry refers to the
// project's own.
func (r *release) writeDebianChangelog(info nfpm.Info) error {
	dir := filepath.Join(r.work, "debian")
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o755)); err != nil {
		return err
	}
	entry := fmt.Appendf(nil, "%s (%s-%s) stable; urgency=medium\n\n  * See CHANGELOG.md in this directory.\n\n -- %s  %s\n",
		info.Name, info.Version, info.Release, info.Maintainer, r.date.Format(time.RFC1123Z))
	if err := os.WriteFile(filepath.Join(dir, "changelog.Debian"), entry, 0o644); err != nil {
		return err
	}
	return compressAll(dir)
}
