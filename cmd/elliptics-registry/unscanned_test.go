package main

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestPromotionAndImportCountUnscannedImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const rules = `policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous], scan: ["robot:scanner"]}]
  pull: [{name: scanned, repositories: [prod], severity: critical, grace: 0d, mode: enforce}]
`
	hq := clitest.StartSite(t, "embedded", "")[0]
	client := registrytest.New(t, hq.Base)
	client.Push("prod", registrytest.Image("first"), "1")
	client.Push("prod", registrytest.Image("second"), "2")
	client.Push("staging", registrytest.Image("unchecked"), "1")
	const count = "images that pull rules refuse until then: 2"

	dr := clitest.StartSite(t, "embedded", rules+fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms}]", hq.Base))[0]
	dr.AwaitFollowStatus("in sync")
	require.Contains(t, clitest.MustRun(t, "follow", "promote", "hq", "--config", dr.Config).Text(), count)

	other := clitest.StartSite(t, "embedded", rules)[0]
	require.Contains(t, clitest.MustRun(t, "import", hq.Base, "--config", other.Config).Text(), count)
}
