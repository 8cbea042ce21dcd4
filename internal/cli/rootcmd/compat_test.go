package rootcmd

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDistributionCommandLines(t *testing.T) {
	for text, file := range map[string]string{
		"/bin/registry serve /c.yml":                      "/c.yml",
		"/entrypoint.sh /c.yaml":                          "/c.yaml",
		"/entrypoint.sh registry serve config":            "config",
		"/entrypoint.sh /entrypoint.sh /c.yml":            "/c.yml",
		"bin/registry garbage-collect -dm c.yml":          "c.yml",
		"registry garbage-collect c --delete-untagged=1 ": "c",
	} {
		line, err := parseDistributionLine(strings.Fields(text))
		require.NoError(t, err)
		require.Equal(t, file, line.file, text)
		require.Equal(t, file, line.args[line.fileIndex], text)
	}
}

// Somebody may have named the program "registry" before that name had a meaning.
func TestOwnCommandLinesKeepTheirMeaningAsRegistry(t *testing.T) {
	for _, text := range []string{
		"", "--version", "serve", "serve --help", "serve --config c.yml", "--config=c.yml serve", "serve --data d --listen 5000",
		"garbage-collect --delete-untagged", "gc -m --config c.yml", "gc --report r.yml", "check-config c.yml", "ls registry", "help serve",
	} {
		line, err := parseDistributionLine(strings.Fields("registry " + text))
		require.NoError(t, err)
		require.Equal(t, -1, line.fileIndex, text)
		require.Equal(t, text, strings.Join(line.args, " "))
	}
}
