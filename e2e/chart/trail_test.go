//go:build e2e

package chart

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const withLogins = "url: https://registry.example.com"

func TestTrailOutlivesThePod(t *testing.T) {
	for name, values := range map[string]string{
		"single server": "{}", "cluster": "cluster: {replicas: 3}", "bucket": "bucket: {url: s3://images/production}",
	} {
		t.Run(name, func(t *testing.T) {
			r := render(t, []string{withLogins, values})
			set := r["StatefulSet/registry"].Spec
			require.Contains(t, set.Template.Spec.Containers[0].VolumeMounts, mount{set.VolumeClaimTemplates[0].Metadata.Name, dataDir})
			require.Contains(t, r["ConfigMap/registry"].Data["config.yml"], "embedded: "+dataDir+"\n")
			settings := r.settings(t)
			require.Equal(t, settings.Storage.Embedded, filepath.Dir(trail.DirOf(settings).Path))
			if settings.Storage.Cluster != nil {
				return // Its members have the names of pods.
			}
			password := r.secret(t, "registry-users", "password")
			first := servertest.Start(t, settings)
			registrytest.New(t, first.URL()).As("admin", password).Push("app", registrytest.Image("layer"), "1")
			first.Stop()
			admin := registrytest.New(t, servertest.Start(t, settings).URL()).As("admin", password)
			require.Contains(t, admin.Expect(http.StatusOK, http.MethodGet, "/ui/audit/download?q=push", nil).Text(), `"repository":"app"`)
		})
	}
}

func TestPeriodOfTheTrailCanBeSet(t *testing.T) {
	for keep, want := range map[string]time.Duration{"0": 0, "90d": 90 * 24 * time.Hour} {
		settings := render(t, []string{withLogins, "config: {log: {keep: " + keep + "}}"}).settings(t)
		require.Equal(t, want, settings.Config.Log.Keep)
	}
}

func TestChangedWebhooksRestartOnlyPodsThatMayNeedNewVariables(t *testing.T) {
	const webhook = "config: {notifications: {endpoints: [{name: ci, url: https://ci.example.com}]}}"
	for values, restarts := range map[string]bool{"{}": false, "envFrom: [{secretRef: {name: webhooks}}]": true} {
		before, after := render(t, []string{withLogins, values}), render(t, []string{withLogins, values, webhook})
		checksum := func(r release) string {
			return r["StatefulSet/registry"].Spec.Template.Metadata.Annotations["checksum/config"]
		}
		require.Equal(t, restarts, checksum(before) != checksum(after), values)
		isChecked := false
		for name := range after {
			isChecked = isChecked || strings.HasPrefix(name, "Job/registry-check-config")
		}
		require.True(t, isChecked, "a running registry would ignore a mistake")
	}
}
