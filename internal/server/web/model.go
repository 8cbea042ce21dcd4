package web

import (
	"cmp"
	"context"
	"encoding/json"
)

// modelFields lists what the configuration of an AI model says of it. Those of CNCF's
// ModelPack and of Docker have the same form.
func (h *Handler) modelFields(ctx context.Context, repository string, m *manifest) (list []Field) {
	if m.Config == nil || m.Config.Size > maxConfig {
		return nil
	}
	content, err := h.readBlob(ctx, repository, m.Config.Digest)
	if err != nil {
		return nil // the page still lists its files
	}
	var doc struct {
		Config struct {
			Architecture string `json:"architecture"`
			Parameters   string `json:"parameters"` // of Docker
			ParamSize    string `json:"paramSize"`  // of ModelPack
			Precision    string `json:"precision"`
			Quantization string `json:"quantization"`
			Format       string `json:"format"`
		} `json:"config"`
	}
	_ = json.Unmarshal(content, &doc) // what has another type is left out
	c := &doc.Config
	for _, f := range []Field{
		{Name: "Architecture", Value: c.Architecture}, {Name: "Parameters", Value: cmp.Or(c.Parameters, c.ParamSize)}, {Name: "Precision", Value: c.Precision},
		{Name: "Quantization", Value: c.Quantization}, {Name: "Format", Value: c.Format},
	} {
		if f.Value != "" {
			list = append(list, f)
		}
	}
	return list
}
