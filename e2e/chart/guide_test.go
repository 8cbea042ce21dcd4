//go:build e2e

package chart

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	os.Exit(m.Run())
}

// The groups are the indentation of the fence, and the YAML.
var yamlBlock = regexp.MustCompile("(?s)( *)```yaml\n(.*?)```")

// Each block of YAML in the guide is added to the earlier blocks of its chapter. The chart must
// render a registry that starts, and that still requires its generated password.
func TestChartStartsWithEachSectionOfTheGuide(t *testing.T) {
	chapters, err := filepath.Glob("../../docs/guide/*.md")
	require.NoError(t, err)
	require.NotEmpty(t, chapters)
	for _, chapter := range chapters {
		values := []string{"url: https://registry.example.com"}
		for i, block := range yamlBlock.FindAllStringSubmatch(filetest.Read(t, chapter), -1) {
			indentation, text := block[1], block[2]
			if strings.HasPrefix(text, "proxy:") {
				values = values[:1] // A proxy is a registry of its own.
			}
			if !strings.HasSuffix(chapter, "kubernetes.md") {
				text = asValues(t, text, strings.HasPrefix(text, indentation+" "))
			}
			values = append(values, text)
			t.Run(fmt.Sprint(filepath.Base(chapter), "/", i+1), func(t *testing.T) { requireStart(t, render(t, values)) })
		}
	}
}

// asValues puts settings under the value "config". A fragment lacks the name of its section.
func asValues(t *testing.T, text string, isFragment bool) string {
	var settings map[string]any
	require.NoError(t, yaml.Unmarshal([]byte(strings.ReplaceAll(text, configDir, extraDir)), &settings))
	if isFragment {
		section := "policy"
		if settings["accounts"] != nil {
			section = "auth"
		}
		settings = map[string]any{section: settings}
	}
	values, err := yaml.Marshal(map[string]any{"config": settings})
	require.NoError(t, err)
	return string(values)
}

func requireStart(t *testing.T, r release) {
	settings := r.settings(t)
	require.Empty(t, settings.Tolerated)
	require.NotNil(t, settings.Policy.Access, "every user would be an administrator")
	client := registrytest.New(t, servertest.Start(t, settings).URL())
	require.Eventually(t, func() bool { return client.Status(http.MethodGet, "/readyz?quorum") == http.StatusOK }, time.Minute, 20*time.Millisecond)
	client.Expect(http.StatusUnauthorized, http.MethodPost, "/v2/app/blobs/uploads/", nil)
	client.As("admin", r.secret(t, "registry-users", "password")).Expect(http.StatusOK, http.MethodGet, "/v2/", nil)
}
