package inspect

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
)

// PullCommand describes a shell command that downloads an image.
type PullCommand struct {
	Client  string `json:"client"` // docker, podman, helm, modctl, ollama, or oras
	By      string `json:"by"`     // either tag or digest
	Command string `json:"command"`
}

// ollamaName matches the only form of name that Ollama accepts: HOST/NAMESPACE/MODEL:TAG.
var ollamaName = regexp.MustCompile(`^[\w.:-]+/[\w-]{1,80}/[\w.-]{1,80}:[\w.-]{1,80}$`)

// PullCommands lists the commands for a kind of artifact, with the most common command first. The
// tag may be "".
func PullCommands(kind string, m *Manifest, hostAndRepository, tag string, d digest.Digest) (list []PullCommand) {
	add := func(get, rest string) {
		client, _, _ := strings.Cut(get, " ")
		if tag != "" {
			list = append(list, PullCommand{client, "tag", get + ":" + tag + rest})
		}
		list = append(list, PullCommand{client, "digest", get + "@" + string(d) + rest})
	}
	switch kind {
	case label.Image:
		add("docker pull "+hostAndRepository, "")
		add("podman pull "+hostAndRepository, "")
		return list
	case label.Chart:
		if tag != "" {
			// A tag cannot contain "+", so Helm replaces it with "_" in the tag of a chart version.
			// Convert the tag back to the version.
			list = append(list, PullCommand{"helm", "tag", "helm pull oci://" + hostAndRepository + " --version " + strings.ReplaceAll(tag, "_", "+")})
		}
		list = append(list, PullCommand{"helm", "digest", "helm pull oci://" + hostAndRepository + "@" + string(d)})
	case label.Model:
		// The clients for AI models cannot pull by digest, so they get commands only for a tag.
		switch {
		case tag == "" || m.Config == nil:
		case isOllamaModel(m):
			if name := hostAndRepository + ":" + tag; ollamaName.MatchString(name) {
				list = append(list, PullCommand{"ollama", "tag", "ollama pull " + name})
			}
		case strings.HasPrefix(m.Config.MediaType, "application/vnd.docker."):
			list = append(list, PullCommand{"docker", "tag", "docker model pull " + hostAndRepository + ":" + tag})
		case strings.HasPrefix(m.Config.MediaType, "application/vnd.cncf."):
			list = append(list, PullCommand{"modctl", "tag", "modctl pull " + hostAndRepository + ":" + tag})
		}
	}
	if slices.ContainsFunc(m.Layers, func(l v1.Descriptor) bool { return l.Annotations[v1.AnnotationTitle] != "" }) {
		add("oras pull "+hostAndRepository, "")
	} else { // "oras pull" skips files without a name.
		add("oras copy "+hostAndRepository, " --to-oci-layout "+path.Base(hostAndRepository))
	}
	return list
}
