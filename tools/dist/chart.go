package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// chartDir is the directory of the Helm chart.
const chartDir = "deploy/helm"

// defaultImage is the repository in the chart's values. The variable RELEASE_IMAGE replaces it.
const defaultImage = "ghcr.io/elliptics-registry/elliptics-registry"

// chart packs the Helm chart, as `helm package` does, with the version and the image of the
// release.
func (r *release) chart() error {
	return writeFile(r.result("chart.tgz"), func(f io.Writer) error {
		z, err := gzip.NewWriterLevel(f, gzip.BestCompression)
		if err != nil {
			return err
		}
		w := tar.NewWriter(z)
		err = filepath.WalkDir(chartDir, func(path string, d fs.DirEntry, err error) error { // WalkDir's lexical order keeps the archive reproducible
			if err != nil {
				return err
			}
			if d.IsDir() {
				return nil
			}
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			if d.Name() == "Chart.yaml" {
				if b, err = r.chartVersion(b); err != nil {
					return err
				}
			}
			if image := os.Getenv("RELEASE_IMAGE"); image != "" && d.Name() == "values.yaml" {
				b = bytes.Replace(b, []byte(defaultImage), []byte(image), 1)
			}
			rel, err := filepath.Rel(chartDir, path)
			if err != nil {
				return err
			}
			return addFile(w, name+"/"+filepath.ToSlash(rel), 0o644, b, r.date)
		})
		return errors.Join(err, w.Close(), z.Close())
	})
}

// chartVersion returns the Chart.yaml in b with its version and appVersion set to those of the
// release.
func (r *release) chartVersion(b []byte) ([]byte, error) {
	lines := strings.Split(string(b), "\n")
	found := 0
	for i, line := range lines {
		switch {
		case strings.HasPrefix(line, "version: "):
			lines[i] = "version: " + strings.TrimPrefix(r.version, "v")
		case strings.HasPrefix(line, "appVersion: "):
			lines[i] = `appVersion: "` + r.tag() + `"`
		default:
			continue
		}
		found++
	}
	if found != 2 {
		return nil, errors.New("Chart.yaml: version and appVersion are expected once each, on lines of their own")
	}
	return []byte(strings.Join(lines, "\n")), nil
}
