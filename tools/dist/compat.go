package main

import (
	"archive/tar"
	"os"
	"time"

	"github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
)

// compatImage adds the conventions of registry:2 and registry:3 to the ordinary image. Package
// internal/distribution/compat relies on these paths.
func (r *release) compatImage(ordinary v1.Image) (v1.Image, error) {
	layer, err := r.layer(r.addCompat)
	if err != nil {
		return nil, err
	}
	history := v1.History{Created: v1.Time{Time: r.date}, CreatedBy: "tools/dist: the paths of Distribution"}
	img, err := mutate.Append(ordinary, mutate.Addendum{Layer: layer, History: history})
	if err != nil {
		return nil, err
	}
	file, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	return mutate.Config(img, v1.Config{
		// There is no default command, so that the program can tell whether the owner named a file.
		Entrypoint:   []string{"/entrypoint.sh"},
		Env:          []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
		WorkingDir:   "/",
		Volumes:      map[string]struct{}{"/var/lib/registry": {}},
		ExposedPorts: file.Config.ExposedPorts,
		Labels:       file.Config.Labels,
		Healthcheck: &v1.HealthConfig{
			Test:     []string{"CMD", "/bin/registry", "health"},
			Interval: 10 * time.Second,
			Timeout:  15 * time.Second,
			// The first import can take hours. The start period ends with the first success.
			StartPeriod: 24 * time.Hour,
			Retries:     3,
		},
	})
}

func (r *release) addCompat(w *tar.Writer) error {
	var headers []tar.Header
	for _, dir := range []string{"bin/", "etc/distribution/", "etc/docker/", "etc/docker/registry/", "usr/share/" + name + "/", "var/lib/registry/"} {
		headers = append(headers, tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o755})
	}
	for _, link := range []string{"bin/registry", "entrypoint.sh"} {
		headers = append(headers, tar.Header{Typeflag: tar.TypeSymlink, Name: link, Linkname: "/usr/bin/" + name, Mode: 0o777})
	}
	for _, h := range headers {
		h.ModTime = r.date
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
	}
	config, err := os.ReadFile("deploy/container/compat.yml")
	if err != nil {
		return err
	}
	for _, path := range []string{"etc/distribution/config.yml", "etc/docker/registry/config.yml", "usr/share/" + name + "/compat.yml"} {
		if err := addFile(w, path, 0o644, config, r.date); err != nil {
			return err
		}
	}
	return nil
}
