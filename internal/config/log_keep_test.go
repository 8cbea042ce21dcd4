package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestMinutesDoNotExpireTheAuditTrail(t *testing.T) {
	_, err := config.Load(file(t, embedded+"log: {keep: 12m}\n"))
	require.ErrorContains(t, err, `log.keep: bad value "12m"; expected a time of at least 1d`)
	_, err = config.Load(file(t, embedded+"log: {keep: 1d}\n"))
	require.NoError(t, err)
}
