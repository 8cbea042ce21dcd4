package fsck

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestOnlyAcceptedDamageIsForgotten(t *testing.T) {
	records, err := store.New(kvtest.NewMem(1), store.Options{})
	require.NoError(t, err)
	defer records.Close()
	_, err = records.Groups().SetState(t.Context(), &format.Record{Name: "blob:a", Timestamp: records.Now()}, format.StateQuarantined)
	require.NoError(t, err)
	records.Suspect(store.DamageOverflow, "")
	for i, opt := range []Options{{DryRun: true, Consent: check.DiscardUnreadable}, {}, {Consent: check.DiscardUnreadable}} {
		require.NoError(t, forgetFindings(t.Context(), records, opt))
		left, err := records.Findings(t.Context())
		require.NoError(t, err)
		require.Len(t, left, 2-i)
	}
}
