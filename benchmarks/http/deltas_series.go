package main

import (
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

// firstBuild is the title of a build that is only a preparation, and is not measured.
const firstBuild = "first build"

// series holds successive builds.
type series struct {
	key    string // for -rows
	rate   int64  // of the follower's link, in bytes per second; 0 means no limit
	builds []imageBuild
}

type imageBuild struct {
	title, repository string
	layers            []gzipLayer
}

type gzipLayer struct {
	name  string
	step  string // in the image's history
	write func(io.Writer) error
}

// readSeries reads the file builds.txt, which has a line "TITLE: REPOSITORY FILE..." for each
// build. A file is named STEP-VERSION.gz.
func readSeries(dir string, rate int64) (series, error) {
	s := series{key: "builds", rate: rate}
	list, err := os.ReadFile(filepath.Join(dir, "builds.txt"))
	for line := range strings.Lines(string(list)) {
		title, rest, _ := strings.Cut(line, ": ")
		repository, names, _ := strings.Cut(rest, " ")
		b := imageBuild{title: title, repository: repository}
		for name := range strings.FieldsSeq(names) {
			b.layers = append(b.layers, fileLayer(filepath.Join(dir, name)))
		}
		s.builds = append(s.builds, b)
	}
	return s, err
}

func fileLayer(path string) gzipLayer {
	step, _, _ := strings.Cut(filepath.Base(path), "-")
	return gzipLayer{path, step, func(w io.Writer) error {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		_, err = io.Copy(w, file)
		return err
	}}
}

func unrelatedSeries(size, rate int64) series {
	return series{key: "unrelated", rate: rate, builds: []imageBuild{
		generatedBuild(firstBuild, "one", size),
		generatedBuild("unrelated layer", "other", size),
	}}
}

func largeSeries(size int64) series {
	return series{key: "large", builds: []imageBuild{
		generatedBuild(firstBuild, "large", size),
		generatedBuild("large layer, with a change in each MiB", "large", size),
	}}
}

// generatedBuild has one layer of random bytes, with the title after each MiB. The layer is not
// compressed, so each byte is a token, which needs the most memory.
func generatedBuild(title, seed string, size int64) imageBuild {
	write := func(out io.Writer) error {
		w, err := gzip.NewWriterLevel(out, gzip.NoCompression)
		if err != nil {
			return err
		}
		content := rand.NewChaCha8(sha256.Sum256([]byte(seed)))
		for offset := int64(0); offset < size; offset += 1 << 20 {
			if _, err := io.CopyN(w, content, min(1<<20, size-offset)); err != nil {
				return err
			}
			fmt.Fprintln(w, title) // Close reports errors.
		}
		return w.Close()
	}
	return imageBuild{title, "generated", []gzipLayer{{title, "generate", write}}}
}
