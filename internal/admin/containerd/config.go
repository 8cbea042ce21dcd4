// Package containerd finds out how the containerd of this machine pulls an image: which
// mirrors it asks, whether they have the image, and why it may ignore its configuration.
package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/BurntSushi/toml"
)

// imagesPlugin is what a plugin of containerd knows of registries.
type imagesPlugin struct {
	Registry struct {
		ConfigPath string `toml:"config_path"`
	} `toml:"registry"`
	// Without this, containerd 2.1 and later take a list in config_path for one
	// directory (github.com/containerd/containerd/issues/12808).
	LocalPull *bool `toml:"use_local_image_pull"`
}

// HostsDirs asks the program containerd, which adds its defaults and imported files, in
// which directories it looks for hosts.toml. An empty file stands for containerd's own
// configuration.
func HostsDirs(ctx context.Context, file string) ([]string, error) {
	args := []string{"config", "dump"}
	if file != "" {
		args = append([]string{"--config", file}, args...)
	}
	out, err := exec.CommandContext(ctx, "containerd", args...).Output()
	var failed *exec.ExitError
	if errors.As(err, &failed) {
		return nil, fmt.Errorf("containerd config dump: %s", strings.TrimSpace(string(failed.Stderr)))
	}
	if err != nil {
		return nil, err
	}
	return hostsDirs(out)
}

func hostsDirs(dump []byte) ([]string, error) {
	var config struct {
		Plugins struct {
			Version2 imagesPlugin `toml:"io.containerd.grpc.v1.cri"`
			Version3 imagesPlugin `toml:"io.containerd.cri.v1.images"`
		} `toml:"plugins"`
	}
	metadata, err := toml.Decode(string(dump), &config)
	if err != nil {
		return nil, fmt.Errorf("containerd config dump: %w", err)
	}
	section, plugin := "io.containerd.grpc.v1.cri", config.Plugins.Version2
	if metadata.IsDefined("plugins", "io.containerd.cri.v1.images") {
		section, plugin = "io.containerd.cri.v1.images", config.Plugins.Version3
	}
	path := plugin.Registry.ConfigPath
	dirs := filepath.SplitList(path)
	wanted := fmt.Sprintf(`set config_path = "/etc/containerd/certs.d" in the section [plugins.%q.registry] of its config.toml, and restart it`, section)
	if len(dirs) == 0 {
		return nil, fmt.Errorf("containerd reads no hosts.toml: %s", wanted)
	}
	if len(dirs) > 1 && plugin.LocalPull != nil && !*plugin.LocalPull {
		return nil, fmt.Errorf("containerd takes the list %q for one directory, and so finds no hosts.toml: %s", path, wanted)
	}
	return dirs, nil
}

// hostsFile returns the hosts.toml that containerd reads for a registry. It takes the
// first directory that exists, even if that has only certificates.
func hostsFile(dirs []string, registry string) (string, error) {
	names := []string{registry, "_default"}
	if name, port, ok := strings.Cut(registry, ":"); ok {
		names = append([]string{name + "_" + port + "_"}, names...)
	}
	for _, dir := range dirs {
		for _, name := range names {
			found := filepath.Join(dir, name)
			if _, err := os.Stat(found); errors.Is(err, fs.ErrNotExist) {
				continue
			} else if err != nil {
				return "", err
			}
			file := filepath.Join(found, "hosts.toml")
			if _, err := os.Stat(file); err != nil {
				return "", fmt.Errorf("containerd finds no mirror of %s in %s: write %s", registry, found, file)
			}
			return file, nil
		}
	}
	return "", fmt.Errorf("containerd has no mirror of %s: write %s", registry, filepath.Join(dirs[0], "_default", "hosts.toml"))
}
