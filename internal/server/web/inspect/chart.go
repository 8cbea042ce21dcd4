package inspect

import (
	"context"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// chartArchive is the media type of the layer with the files of a Helm chart.
const chartArchive = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"

// chartSuffixes maps the layer types of a Helm chart to the endings of their file names.
var chartSuffixes = map[string]string{
	chartArchive: ".tgz",
	"application/vnd.cncf.helm.chart.provenance.v1.prov": ".tgz.prov",
}

// ChartFields reads the metadata of a Helm chart. Helm stores no file names in the annotations of
// its layers, so ChartFields also labels each layer with the file name that "helm pull" would give
// it.
func (in *Inspector) ChartFields(ctx context.Context, repository string, config *v1.Descriptor, layers []Layer) ([]Field, error) {
	var chart struct {
		Name       string `json:"name"`
		Version    string `json:"version"`
		AppVersion string `json:"appVersion"`
	}
	err := in.decodeBlob(ctx, repository, config.Digest, &chart)
	// Limit the length of the file name. It comes from pushed content, and the page repeats it for
	// every layer.
	const maxFileName = 255
	if name := chart.Name + "-" + chart.Version; chart.Name != "" && chart.Version != "" && len(name) <= maxFileName {
		for i := range layers {
			if suffix := chartSuffixes[layers[i].MediaType]; suffix != "" && layers[i].Command == "" {
				layers[i].Command = name + suffix
			}
		}
	}
	return nonEmpty(Field{Name: "Chart", Value: chart.Name}, Field{Name: "Version", Value: chart.Version}, Field{Name: "App version", Value: chart.AppVersion}), err
}
