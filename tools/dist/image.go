package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const (
	imageUser   = 65532 // the conventional non-root user of distroless images
	imageConfig = "/etc/elliptics-registry/config.yml"
	imageData   = "/var/lib/elliptics-registry"
	// imageMemory is the marker file for the flag --remember, which detects an unexpectedly empty
	// data directory. The file is outside the data volume, in the container's writable layer.
	imageMemory = "/var/lib/elliptics-registry-known/registry"
)

// image creates both container images for the Linux targets.
func (r *release) image(targets []target) error {
	targets = slices.DeleteFunc(slices.Clone(targets), func(t target) bool { return t.os != "linux" })
	images := make([]v1.Image, len(targets))
	if err := forEach(targets, func(t target) (err error) {
		images[slices.Index(targets, t)], err = r.imageOf(t)
		return err
	}); err != nil {
		return err
	}
	if err := r.imageArchives("image", r.tag(), targets, images); err != nil {
		return err
	}
	for i, ordinary := range images {
		compat, err := r.compatImage(ordinary)
		if err != nil {
			return err
		}
		images[i] = compat
	}
	return r.imageArchives("compat", r.tag()+"-compat", targets, images)
}

// imageArchives writes one archive per architecture, for `docker load` and `skopeo`, and one for
// all architectures. kind is a part of their names.
func (r *release) imageArchives(kind, tag string, targets []target, images []v1.Image) error {
	index := mutate.IndexMediaType(empty.Index, types.OCIImageIndex)
	for i, t := range targets {
		img := images[i]
		add := mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: t.os, Architecture: t.arch}}}
		index = mutate.AppendManifests(index, add)
		one := filepath.Join(r.work, kind+"-"+t.arch)
		if err := writeLayout(one, tag, func(l layout.Path, name layout.Option) error { return l.AppendImage(img, name) }); err != nil {
			return err
		}
		if err := describeForDocker(one, img, name+":"+tag); err != nil {
			return err
		}
		if err := r.pack(one, kind+"_"+t.arch+".tar"); err != nil {
			return err
		}
	}
	if len(targets) == 0 {
		return nil
	}
	dir := filepath.Join(r.work, kind)
	if err := writeLayout(dir, tag, func(l layout.Path, name layout.Option) error { return l.AppendIndex(index, name) }); err != nil {
		return err
	}
	return r.pack(dir, kind+".tar")
}

func (r *release) imageOf(t target) (v1.Image, error) {
	base, err := r.layer(func(w *tar.Writer) error { return r.addBase(w) })
	if err != nil {
		return nil, err
	}
	program, err := r.layer(func(w *tar.Writer) error {
		b, err := os.ReadFile(r.binary(t))
		if err != nil {
			return err
		}
		return addFile(w, "usr/bin/"+name, 0o755, b, r.date)
	})
	if err != nil {
		return nil, err
	}
	created := v1.Time{Time: r.date}
	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	img, err = mutate.Append(img,
		mutate.Addendum{Layer: base, History: v1.History{Created: created, CreatedBy: "tools/dist: configuration, licenses, data directory"}},
		mutate.Addendum{Layer: program, History: v1.History{Created: created, CreatedBy: "tools/dist: " + name + " " + r.version}})
	if err != nil {
		return nil, err
	}
	file, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	file = file.DeepCopy()
	file.OS = t.os
	file.Architecture = t.arch
	file.Created = created
	file.Config = v1.Config{
		User:         fmt.Sprintf("%d:%d", imageUser, imageUser),
		Entrypoint:   []string{"/usr/bin/" + name},
		Cmd:          []string{"serve", "--config", imageConfig, "--remember", imageMemory},
		Env:          []string{"PATH=/usr/bin"},
		WorkingDir:   imageData,
		Volumes:      map[string]struct{}{imageData: {}},
		ExposedPorts: map[string]struct{}{"5000/tcp": {}},
		StopSignal:   "SIGTERM",
		Healthcheck: &v1.HealthConfig{
			Test:        []string{"CMD", "/usr/bin/" + name, "health", "--config", imageConfig},
			Interval:    30 * time.Second,
			Timeout:     15 * time.Second,
			StartPeriod: 30 * time.Second,
			Retries:     3,
		},
		Labels: map[string]string{
			"org.opencontainers.image.title":       name,
			"org.opencontainers.image.description": "Container registry in one binary, without a database",
			"org.opencontainers.image.source":      "https://github.com/elliptics-registry/elliptics-registry",
			"org.opencontainers.image.licenses":    "Apache-2.0",
			"org.opencontainers.image.version":     r.version,
			"org.opencontainers.image.revision":    r.commit,
			"org.opencontainers.image.created":     r.date.Format(time.RFC3339),
		},
	}
	return mutate.ConfigFile(img, file)
}

// addBase writes all directories and files of the container image, except the program, to w.
func (r *release) addBase(w *tar.Writer) error {
	for _, d := range []struct {
		name  string
		mode  int64
		owner int
	}{
		{"etc/", 0o755, 0}, {"etc/elliptics-registry/", 0o755, imageUser},
		{"tmp/", 0o1777, 0},
		{"usr/", 0o755, 0}, {"usr/bin/", 0o755, 0}, {"usr/share/", 0o755, 0}, {"usr/share/doc/", 0o755, 0}, {"usr/share/doc/elliptics-registry/", 0o755, 0},
		{"var/", 0o755, 0}, {"var/lib/", 0o755, 0}, {"var/lib/elliptics-registry/", 0o700, imageUser},
		{"var/lib/elliptics-registry-known/", 0o1777, imageUser}, // The container may run as any user.
	} {
		if err := w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: d.name, Mode: d.mode, Uid: d.owner, Gid: d.owner, ModTime: r.date, Format: tar.FormatPAX}); err != nil {
			return err
		}
	}
	passwd := fmt.Sprintf("root:x:0:0:root:/:/sbin/nologin\n%s:x:%d:%d::%s:/sbin/nologin\n", name, imageUser, imageUser, imageData)
	group := fmt.Sprintf("root:x:0:\n%s:x:%d:\n", name, imageUser)
	if err := addFile(w, "etc/passwd", 0o644, []byte(passwd), r.date); err != nil {
		return err
	}
	if err := addFile(w, "etc/group", 0o644, []byte(group), r.date); err != nil {
		return err
	}
	// The configuration file is owned by the container's user, so that the command
	// "elliptics-registry init" can replace the file when its directory is a volume.
	config, err := os.ReadFile("deploy/container/config.yml")
	if err != nil {
		return err
	}
	header := &tar.Header{Name: imageConfig[1:], Mode: 0o644, Size: int64(len(config)), Uid: imageUser, Gid: imageUser, ModTime: r.date, Format: tar.FormatPAX}
	if err := w.WriteHeader(header); err != nil {
		return err
	}
	if _, err := w.Write(config); err != nil {
		return err
	}
	for _, m := range []member{
		{"usr/share/doc/elliptics-registry/LICENSE", 0o644, "LICENSE"},
		{"usr/share/doc/elliptics-registry/THIRD-PARTY-LICENSES", 0o644, filepath.Join(r.work, "THIRD-PARTY-LICENSES")},
	} {
		b, err := os.ReadFile(m.from)
		if err != nil {
			return err
		}
		if err := addFile(w, m.name, m.mode, b, r.date); err != nil {
			return err
		}
	}
	return nil
}

func (r *release) layer(add func(*tar.Writer) error) (v1.Layer, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := add(w); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil },
		tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
}

// writeLayout creates an empty OCI image layout in dir, and calls add to fill it. It passes add an
// option that annotates an image with its name and tag.
func writeLayout(dir, tag string, add func(layout.Path, layout.Option) error) error {
	l, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	return add(l, layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": tag,
		"io.containerd.image.name":          "docker.io/library/" + name + ":" + tag,
	}))
}

// describeForDocker adds the file manifest.json to an OCI image layout. `docker load` and skopeo's
// `docker-archive:` transport need this file in addition to the layout's index.json.
func describeForDocker(dir string, img v1.Image, ref string) error {
	manifest, err := img.Manifest()
	if err != nil {
		return err
	}
	blob := func(h v1.Hash) string { return path.Join("blobs", h.Algorithm, h.Hex) }
	entry := tarball.Descriptor{Config: blob(manifest.Config.Digest), RepoTags: []string{ref}}
	for _, l := range manifest.Layers {
		entry.Layers = append(entry.Layers, blob(l.Digest))
	}
	b, err := json.Marshal([]tarball.Descriptor{entry})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "manifest.json"), b, 0o644)
}

// pack writes the files of the OCI image layout in dir to a tar archive, in lexical order. The
// archive is the release artifact whose name ends with suffix.
func (r *release) pack(dir, suffix string) error {
	var files []string
	if err := filepath.WalkDir(dir, func(p string, d os.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			files = append(files, p)
		}
		return err
	}); err != nil {
		return err
	}
	slices.Sort(files)
	return writeFile(r.result(suffix), func(f io.Writer) error {
		w := tar.NewWriter(f)
		for _, p := range files {
			b, err := os.ReadFile(p)
			if err != nil {
				return err
			}
			within, err := filepath.Rel(dir, p)
			if err != nil {
				return err
			}
			if err := addFile(w, filepath.ToSlash(within), 0o644, b, r.date); err != nil {
				return err
			}
		}
		return w.Close()
	})
}
