package server_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestUnenforceableBudgetIsReported(t *testing.T) {
	t.Parallel()
	const rules = `policy: {retention: [{name: builds, repositories: [app], tags: ["*"], bytes: 100B}]}`
	file := configFile{elliptics: "embedded: " + t.TempDir(), more: rules}.write(t)
	r := runFile(t, file)
	pushImage(t, r.url, "", "app", "1")
	r.status().Rehearse(t, "retention-budget-exceeded", func(problem.Problem) {
		client := registrytest.New(t, r.url)
		client.GetJSON("/ui/space", new(any)) // Unlike the page, this waits for the measurement.
		page := client.Expect(http.StatusOK, http.MethodGet, "/ui/space", nil, "Accept", "text/html")
		require.Regexp(t, `(?s)builds.*too small.*<meter max="100".*used <time`, string(page.Content))
		editFile(t, file, "100B", "1GiB")
		require.NoError(t, r.Reload())
	})

	records := r.Storage().Store()
	require.NoError(t, records.Append(t.Context(), db.PulledList("app"), format.Add(db.PackDigest(registrytest.Image("x").Digest), records.Now())))
	damage := kv.Write{Data: [][]byte{[]byte("not an entry")}, Timestamp: records.Now(), Flags: format.FlagsList, Append: true}
	require.NoError(t, records.Groups().Store.Write(t.Context(), records.Groups().IDs[0], db.PulledList("app"), damage))
	r.status().Rehearse(t, "retention-budget-unmeasured", func(problem.Problem) {
		settings, err := config.Load(file)
		require.NoError(t, err)
		_, err = fsck.Fsck(t.Context(), r.Storage(), fsck.Options{Images: db.Options{Rules: settings.Policy}})
		require.NoError(t, err)
	})
}
