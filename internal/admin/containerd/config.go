// Package containerd predicts how the containerd of this machine pulls an image: which mirrors it
// queries, whether they have the image, and why it may ignore its configuration.
package containerd

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
)

const (
	defaultConfigFile = "/etc/containerd/config.toml"
	// The plugin that pulls images for Kubernetes is criPlugin in containerd 1, and imagesPlugin in
	// containerd 2.
	criPlugin    = "io.containerd.grpc.v1.cri"
	imagesPlugin = "io.containerd.cri.v1.images"

	dumpTimeout = 30 * time.Second
)

// Config is the part of containerd's configuration that decides which mirrors it uses.
type Config struct {
	// HostsDirs are the directories in which containerd looks for hosts.toml.
	HostsDirs []string
	// Version2 is true if containerd is known to be version 2 or later. Otherwise, containerd may
	// be as old as version 1.6, so hosts.toml is checked against the rules of that version too.
	Version2 bool
}

// configFile is a config.toml, or the output of "containerd config dump".
type configFile struct {
	Version         int
	DisabledPlugins []string `toml:"disabled_plugins"`
	Plugins         map[string]struct {
		Registry struct {
			ConfigPath string `toml:"config_path"`
			// Mirrors and Configs are the deprecated predecessors of hosts.toml.
			Mirrors map[string]any
			Configs map[string]struct{ TLS map[string]any }
		}
		// LocalPull affects how config_path is read. Unless LocalPull is true, containerd 2.1 and
		// later mistake a list of directories in config_path for the name of a single directory
		// (github.com/containerd/containerd/issues/12808).
		LocalPull *bool `toml:"use_local_image_pull"`
	}
}

// ReadConfig runs containerd to merge a config.toml with its imports and defaults. An empty file
// name selects containerd's default file. If containerd would not read any hosts.toml, ReadConfig
// returns an error that tells the user what to change.
func ReadConfig(ctx context.Context, file string) (Config, error) {
	args := []string{"config", "dump"}
	if file != "" {
		args = append([]string{"--config", file}, args...)
	} else {
		file = defaultConfigFile
	}
	ctx, cancel := context.WithTimeout(ctx, dumpTimeout)
	defer cancel()
	dump, err := exec.CommandContext(ctx, "containerd", args...).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && len(failed.Stderr) > 0 {
		return Config{}, fmt.Errorf("containerd config dump: %s", strings.Join(strings.Fields(string(failed.Stderr)), " "))
	}
	if err != nil {
		return Config{}, fmt.Errorf("containerd config dump: %w", err)
	}
	return parseDump(dump, file)
}

// parseDump interprets the effective configuration that containerd has derived from the given
// configuration file.
func parseDump(dump []byte, file string) (Config, error) {
	var effective configFile
	if err := toml.Unmarshal(dump, &effective); err != nil {
		return Config{}, fmt.Errorf("containerd config dump: %w", err)
	}
	for _, name := range []string{"cri", criPlugin, imagesPlugin} {
		if slices.Contains(effective.DisabledPlugins, name) {
			return Config{}, fmt.Errorf("containerd's plugin for Kubernetes is disabled, so config_path has no effect: remove %q from disabled_plugins in %s, and restart containerd", name, file)
		}
	}
	name := criPlugin
	if _, ok := effective.Plugins[imagesPlugin]; ok || effective.Version >= 3 {
		name = imagesPlugin
	}
	plugin, section := effective.Plugins[name], fmt.Sprintf("[plugins.%q.registry]", name)
	config := Config{HostsDirs: filepath.SplitList(plugin.Registry.ConfigPath), Version2: name == imagesPlugin}
	setPath := fmt.Sprintf(`set config_path = "/etc/containerd/certs.d" in the section %s of %s, and restart containerd`, section, file)

	deprecated := ""
	for host, c := range plugin.Registry.Configs {
		if c.TLS != nil && !config.Version2 {
			deprecated = fmt.Sprintf("registry.configs.%q.tls", host)
		}
	}
	if len(plugin.Registry.Mirrors) > 0 {
		deprecated = "registry.mirrors"
	}
	switch {
	case deprecated != "" && len(config.HostsDirs) > 0:
		return config, fmt.Errorf("containerd does not load its plugin for Kubernetes, because config_path and %s exclude each other: "+
			"move the deprecated setting from %s to hosts.toml, and restart containerd", deprecated, file)
	case deprecated != "":
		return config, fmt.Errorf("containerd reads no hosts.toml, and the deprecated %s is not checked here: move it to hosts.toml, then %s", deprecated, setPath)
	case len(config.HostsDirs) == 0:
		if cause := whyPathIsIgnored(file, name); cause != "" {
			return config, fmt.Errorf("containerd reads no hosts.toml, because it ignores the config_path in %s: %s, and restart containerd", file, cause)
		}
		return config, fmt.Errorf("containerd reads no hosts.toml: %s", setPath)
	case len(config.HostsDirs) > 1 && plugin.LocalPull != nil && !*plugin.LocalPull:
		return config, fmt.Errorf("containerd treats the list %q as one directory, and therefore finds no hosts.toml: %s", plugin.Registry.ConfigPath, setPath)
	}
	return config, nil
}

// whyPathIsIgnored returns advice for the user if the configuration file sets a config_path that
// containerd does not apply. It returns "" if the file sets no config_path.
func whyPathIsIgnored(file, expectedPlugin string) string {
	var written configFile
	if _, err := toml.DecodeFile(file, &written); err != nil {
		return ""
	}
	for name, p := range written.Plugins {
		switch {
		case p.Registry.ConfigPath == "":
		case written.Version < 2 && name == criPlugin:
			return "add version = 2 as the first line"
		case written.Version < 2:
			return fmt.Sprintf("add version = 2 as the first line, rename the section to [plugins.%q.registry]", criPlugin)
		case name != expectedPlugin:
			return fmt.Sprintf("rename the section [plugins.%q.registry] to [plugins.%q.registry]", name, expectedPlugin)
		}
	}
	return ""
}
