package web

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// ClientSettings is the file that makes a container client pull through the cache.
type ClientSettings struct {
	Name    string `json:"name"`
	File    string `json:"file"`
	Content string `json:"content"`
	Advice  string `json:"-"` // what else the client needs
}

// clientSettings returns the settings for a cache of the upstreams at an address without a path.
func clientSettings(cache url.URL, upstreams []string) []ClientSettings {
	list := []ClientSettings{}
	if len(upstreams) == 0 {
		return list
	}
	if content := dockerSettings(cache, upstreams); content != "" {
		list = append(list, ClientSettings{"Docker", "/etc/docker/daemon.json", content,
			"Then restart Docker. It uses mirrors only for Docker Hub, so pull other images by their full names. Before version 24.0.8, omit registry-mirrors."})
	}
	return append(list,
		ClientSettings{"containerd", "/etc/containerd/certs.d/_default/hosts.toml", containerdSettings(cache),
			`In /etc/containerd/config.toml, config_path must be "/etc/containerd/certs.d". The command "elliptics-registry mirror check IMAGE" tests a host.`},
		ClientSettings{"k3s", "/etc/rancher/k3s/registries.yaml", k3sSettings(cache, upstreams),
			"Then restart k3s. RKE2 reads /etc/rancher/rke2/registries.yaml."},
		ClientSettings{"Podman", "/etc/containers/registries.conf.d/cache.conf", podmanSettings(cache, upstreams),
			"Buildah, skopeo, and CRI-O read the same file."},
		ClientSettings{"BuildKit", "/etc/buildkit/buildkitd.toml", buildKitSettings(cache, upstreams),
			`Then restart buildkitd, or pass the file to "docker buildx create --config".`},
	)
}

// dockerSettings returns "" if Docker needs none.
func dockerSettings(cache url.URL, upstreams []string) string {
	var keys []string
	if slices.Contains(upstreams, "docker.io") {
		keys = append(keys, fmt.Sprintf(`"registry-mirrors": [%q]`, cache.String()+"/docker.io"))
	}
	if cache.Scheme == "http" {
		keys = append(keys, fmt.Sprintf(`"insecure-registries": [%q]`, cache.Host))
	}
	if len(keys) == 0 {
		return ""
	}
	return "{\n  " + strings.Join(keys, ",\n  ") + "\n}\n"
}

func containerdSettings(cache url.URL) string {
	return fmt.Sprintf("[host.%q]\n  capabilities = [\"pull\", \"resolve\"]\n", cache.String())
}

func k3sSettings(cache url.URL, upstreams []string) string {
	text := "mirrors:\n"
	for _, name := range upstreams {
		text += fmt.Sprintf("  %s:\n    endpoint: [%q]\n", name, cache.String())
	}
	return text
}

func podmanSettings(cache url.URL, upstreams []string) string {
	var insecure string
	var sections []string
	if cache.Scheme == "http" {
		insecure = "insecure = true\n"
	}
	for _, name := range upstreams {
		sections = append(sections, fmt.Sprintf("[[registry]]\nlocation = %q\n[[registry.mirror]]\nlocation = %q\n%s", name, cache.Host+"/"+name, insecure))
	}
	return strings.Join(sections, "\n")
}

func buildKitSettings(cache url.URL, upstreams []string) string {
	var text string
	for _, name := range upstreams {
		text += fmt.Sprintf("[registry.%q]\n  mirrors = [%q]\n", name, cache.Host+"/"+name)
	}
	if cache.Scheme == "http" {
		text += fmt.Sprintf("[registry.%q]\n  http = true\n", cache.Host)
	}
	return text
}
