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
	Caution string `json:"-"` // what to know before changing the file
	Advice  string `json:"-"` // what else the client needs
}

const (
	podmanFile   = "/etc/containers/registries.conf.d/cache.conf"
	podmanAdvice = "Buildah, skopeo, and CRI-O read the same file."
)

// strictSettings is like clientSettings, for clients that must not fall back to upstream. A file in
// containerd's _default would send it the pulls for all other registries too.
func strictSettings(cache url.URL, upstreams []string) []ClientSettings {
	list := []ClientSettings{}
	var sections []string
	for _, name := range upstreams {
		list = append(list, ClientSettings{
			Name: "containerd, for " + name, File: "/etc/containerd/certs.d/" + name + "/hosts.toml",
			// The key server replaces the fallback. containerd 1.6 ignores a file without a host.
			Content: fmt.Sprintf("server = %q\n\n%s", cache.String(), containerdSettings(cache)),
			Advice:  `The file must name no other host. In /etc/containerd/config.toml, config_path must be "/etc/containerd/certs.d".`,
		})
		section := fmt.Sprintf("[[registry]]\nprefix = %q\nlocation = %q\n", name, cache.Host+"/"+name)
		if cache.Scheme == "http" {
			section += "insecure = true\n"
		}
		sections = append(sections, section)
	}
	if len(sections) == 0 {
		return list
	}
	return append(list, ClientSettings{Name: "Podman", File: podmanFile, Content: strings.Join(sections, "\n"), Advice: "Remove other sections for these upstreams. " + podmanAdvice})
}

// clientSettings returns the settings for a cache of the upstreams at an address without a path.
func clientSettings(cache url.URL, upstreams []string) []ClientSettings {
	list := []ClientSettings{}
	if len(upstreams) == 0 {
		return list
	}
	if content := dockerSettings(cache, upstreams); content != "" {
		docker := ClientSettings{
			Name: "Docker", File: "/etc/docker/daemon.json", Content: content,
			Advice: "Then restart Docker. It uses mirrors only for Docker Hub, so pull other images by their full names.",
		}
		if slices.Contains(upstreams, "docker.io") {
			docker.Caution = "Docker before 24.0.8 does not start with this value of registry-mirrors. " +
				"For those versions, omit that key and pull by full names, or run the cache in proxy mode."
		}
		list = append(list, docker)
	}
	return append(list, []ClientSettings{{
		Name: "containerd", File: "/etc/containerd/certs.d/_default/hosts.toml", Content: containerdSettings(cache),
		Advice: `In /etc/containerd/config.toml, config_path must be "/etc/containerd/certs.d". The command "elliptics-registry mirror check IMAGE" tests a host.`,
	}, {
		Name: "k3s", File: "/etc/rancher/k3s/registries.yaml", Content: k3sSettings(cache, upstreams),
		Advice: "Then restart k3s. RKE2 reads /etc/rancher/rke2/registries.yaml.",
	}, {
		Name: "Podman", File: podmanFile, Content: podmanSettings(cache, upstreams),
		Advice: podmanAdvice,
	}, {
		Name: "BuildKit", File: "/etc/buildkit/buildkitd.toml", Content: buildKitSettings(cache, upstreams),
		Advice: `Then restart buildkitd, or pass the file to "docker buildx create --config".`,
	}}...)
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
