package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// An approval or a withdrawal on one member of a cluster applies to the next pull from the other.
func TestExceptionsInACluster(t *testing.T) {
	t.Parallel()
	rules := fmt.Sprintf(`auth: {htpasswd: {realm: r, path: %s}}
policy:
  access: [{name: all, repositories: ["**"], push: [ci], scan: [ci], pull: [node, lead]}]
  pull: [{name: production, repositories: ["**"], severity: critical, grace: 0d, mode: enforce, approvers: [lead]}]`, passwords(t, "ci", "node", "lead"))
	machines := configFile{more: rules}.startCluster(t, 2).machines
	pull := func(from *running) int {
		return as(t, "node").Do("GET", from.url+"/v2/app/manifests/1", nil).StatusCode
	}
	d := pushPlatformImage(t, machines[0].url, "ci", "app")
	as(t, "ci").PostJSON(http.StatusOK, machines[0].url+"/ui/scans/app@"+d,
		`{"report": {"scanner": "test", "packages": [], "findings": [{"id": "CVE-2026-1234", "severity": "critical", "package": "zlib", "fix": "2"}]}}`)

	for i, m := range machines {
		other := machines[1-i]
		require.Equal(t, http.StatusForbidden, pull(other))
		added := as(t, "lead").PostJSON(http.StatusOK, m.url+"/ui/exceptions/add", `{"rule": "production", "repository": "app", "target": "CVE-2026-1234", "reason": "a test", "expires": "60d"}`)
		e := registrytest.Decode[exceptions.Exception](t, added.Content)
		require.Equal(t, http.StatusOK, pull(other))
		as(t, "lead").PostJSON(http.StatusOK, m.url+"/ui/exceptions/withdraw", fmt.Sprintf(`{"id": %q}`, e.ID))
		require.Equal(t, http.StatusForbidden, pull(other))
	}
}
