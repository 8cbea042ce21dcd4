package web

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestScansWithVEX(t *testing.T) {
	c := newAPIClient(t)
	image := string(c.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "1").Digest)
	c.call(http.StatusOK, "/ui/scans/team/app@"+image, `{"report": {"scanner": "test", "packages": [{"name": "zlib"}], "findings": [], "vex": "f00d", "suppressed": 2}}`)
	for _, path := range []string{"/ui/image/team/app:1", "/ui/findings/team/app:1"} {
		_, html := c.get(path)
		require.Contains(t, html, "VEX documents suppressed 2 findings.", path)
	}
	require.NotContains(t, c.call(http.StatusOK, "/ui/scans?vex=f00d", ""), image)
	require.Contains(t, c.call(http.StatusOK, "/ui/scans?vex=beef", ""), image)
	require.Contains(t, c.call(http.StatusOK, "/ui/scans", ""), image)

	c.call(http.StatusOK, "/ui/scans/team/app@"+image, `{"failure": "no memory"}`)
	require.NotContains(t, c.call(http.StatusOK, "/ui/scans?vex=beef", ""), image, "a failed scan is not repeated at once")
}
