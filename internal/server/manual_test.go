package server_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// The commands in docs/reference/api.md work exactly as they are written, and print the output that
// the page shows.
func TestAPIManualExample(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, program := range []string{"sh", "curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
	}
	r := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy:
  access:
    - {name: operators, admin: [alice]}
    - {name: shop, repositories: ["shop/**"], push: [alice, "robot:cleanup"], delete: ["robot:cleanup"]}
`, passwords(t, "alice"))}.start(t)
	pushImage(t, r.url, "alice", "shop/checkout", "1.4.2")

	_, blocks := manualBlocks(t, "reference/api.md", "console")
	var script, want strings.Builder
	continued := false
	for line := range strings.Lines(strings.Join(blocks, "")) {
		if command, ok := strings.CutPrefix(line, "$ "); ok || continued {
			script.WriteString(strings.ReplaceAll(command, "https://registry.example.com", r.url))
			continued = strings.HasSuffix(line, "\\\n")
		} else {
			want.WriteString(line)
		}
	}
	require.NotZero(t, want.Len())
	script.WriteString(`echo "$AUTH" > header`)
	sh := exec.CommandContext(t.Context(), "sh", "-euc", script.String())
	sh.Dir = t.TempDir()
	sh.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + sh.Dir, "PASSWORD=" + secrettest.Password("alice")}
	got, err := sh.CombinedOutput()
	require.NoError(t, err, "%s", got)
	variable := regexp.MustCompile(`"(id|secret|created|expires|until)": "[^"]+"|\s+`)
	require.Equal(t, variable.ReplaceAllString(want.String(), "$1"), variable.ReplaceAllString(string(got), "$1"))

	resp := as(t, "alice").Do("GET", r.url+"/ui/image/shop/checkout:1.4.2", nil)
	require.Equal(t, http.StatusOK, resp.StatusCode, "the image was restored")
	name, value, _ := strings.Cut(strings.TrimSpace(filetest.Read(t, sh.Dir+"/header")), ": ")
	resp = anonymous(t).Do("GET", r.url+"/ui/space", nil, name, value, "Accept", "application/json")
	require.Equal(t, http.StatusUnauthorized, resp.StatusCode, "the token was revoked")
}
