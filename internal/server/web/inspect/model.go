package inspect

import (
	"cmp"
	"context"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// OllamaLayer is the prefix of Ollama's layer types. The configuration of an Ollama model has the
// media type of a Docker image, so only the layers identify a model.
const OllamaLayer = "application/vnd.ollama.image."

func isOllamaModel(m *Manifest) bool {
	return slices.ContainsFunc(m.Layers, func(l v1.Descriptor) bool { return strings.HasPrefix(l.MediaType, OllamaLayer) })
}

// ModelFields reads the configuration of an AI model in the format of CNCF ModelPack, Docker, or
// Ollama.
func (in *Inspector) ModelFields(ctx context.Context, repository string, config *v1.Descriptor) ([]Field, error) {
	var doc struct {
		Config struct {
			Architecture string `json:"architecture"`
			Parameters   string `json:"parameters"` // the model's parameter count, in Docker's format
			ParamSize    string `json:"paramSize"`  // the model's parameter count, in ModelPack's format
			Precision    string `json:"precision"`
			Quantization string `json:"quantization"`
			Format       string `json:"format"`
		} `json:"config"`
		OllamaFamily       string `json:"model_family"`
		OllamaParameters   string `json:"model_type"`
		OllamaQuantization string `json:"file_type"`
		OllamaFormat       string `json:"model_format"`
	}
	err := in.decodeBlob(ctx, repository, config.Digest, &doc)
	c := &doc.Config
	return nonEmpty(
		Field{Name: "Architecture", Value: cmp.Or(c.Architecture, doc.OllamaFamily)},
		Field{Name: "Parameters", Value: cmp.Or(c.Parameters, c.ParamSize, doc.OllamaParameters)},
		Field{Name: "Precision", Value: c.Precision},
		Field{Name: "Quantization", Value: cmp.Or(c.Quantization, doc.OllamaQuantization)},
		Field{Name: "Format", Value: cmp.Or(c.Format, doc.OllamaFormat)},
	), err
}

func nonEmpty(fields ...Field) []Field {
	return slices.DeleteFunc(fields, func(f Field) bool { return f.Value == "" })
}
