package web

import (
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// PullCommand is a shell command that downloads an image or an artifact.
type PullCommand struct {
	Client  string `json:"client"` // docker, podman, helm, modctl, ollama, or oras
	By      string `json:"by"`     // "tag" or "digest"
	Command string `json:"command"`
}

// pullCommands lists the commands for a kind of artifact, with the most common command first. The parameter name is
// the repository including its host. The parameter tag may be "".
func pullCommands(kind string, m *manifest, name, tag string, d digest.Digest) (list []PullCommand) {
	add := func(get, rest string) {
		client, _, _ := strings.Cut(get, " ")
		if tag != "" {
			list = append(list, PullCommand{client, "tag", get + ":" + tag + rest})
		}
		list = append(list, PullCommand{client, "digest", get + "@" + string(d) + rest})
	}
	switch kind {
	case kindImage:
		add("docker pull "+name, "")
		add("podman pull "+name, "")
		return list
	case kindChart:
		if tag != "" { // Helm stores the + of a version as _.
			list = append(list, PullCommand{"helm", "tag", "helm pull oci://" + name + " --version " + strings.ReplaceAll(tag, "_", "+")})
		}
		list = append(list, PullCommand{"helm", "digest", "helm pull oci://" + name + "@" + string(d)})
	case kindModel: // These clients cannot pull by digest.
		switch {
		case tag == "" || m.Config == nil:
		case isOllamaModel(m):
			list = append(list, PullCommand{"ollama", "tag", "ollama pull " + name + ":" + tag})
		case strings.HasPrefix(m.Config.MediaType, "application/vnd.docker."):
			list = append(list, PullCommand{"docker", "tag", "docker model pull " + name + ":" + tag})
		case strings.HasPrefix(m.Config.MediaType, "application/vnd.cncf."):
			list = append(list, PullCommand{"modctl", "tag", "modctl pull " + name + ":" + tag})
		}
	}
	if slices.ContainsFunc(m.Layers, func(l v1.Descriptor) bool { return l.Annotations[v1.AnnotationTitle] != "" }) {
		add("oras pull "+name, "")
	} else { // "oras pull" skips files without a name.
		add("oras copy "+name, " --to-oci-layout "+path.Base(name))
	}
	return list
}
