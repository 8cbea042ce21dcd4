package web

import (
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// PullCommand gets an image or an artifact.
type PullCommand struct {
	Client  string `json:"client"` // docker, podman, helm, modctl, ollama, or oras
	By      string `json:"by"`     // "tag" or "digest"
	Command string `json:"command"`
}

// pullCommands lists ways to get something of a kind, the most usual first. name is its
// repository with the host; tag may be "".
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
		if tag != "" { // tags cannot have the + of versions
			list = append(list, PullCommand{"helm", "tag", "helm pull oci://" + name + " --version " + strings.ReplaceAll(tag, "_", "+")})
		}
		list = append(list, PullCommand{"helm", "digest", "helm pull oci://" + name + "@" + string(d)})
	case kindModel: // its clients take a tag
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
	} else { // it would leave out all files, since they have no names
		add("oras copy "+name, " --to-oci-layout "+path.Base(name))
	}
	return list
}
