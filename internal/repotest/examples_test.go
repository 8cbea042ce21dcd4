package repotest

import (
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestNginxExampleOutlastsAHeldPull(t *testing.T) {
	timeouts := regexp.MustCompile(`proxy_read_timeout (\S+);`).FindAllStringSubmatch(filetest.Read(t, "../../examples/nginx/nginx.conf"), -1)
	require.NotEmpty(t, timeouts)
	for _, match := range timeouts {
		timeout, err := time.ParseDuration(match[1])
		require.NoError(t, err)
		require.Greater(t, timeout, scanwait.MaxHold+time.Second)
	}
}
