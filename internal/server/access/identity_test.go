package access

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestLimits(t *testing.T) {
	require.True(t, (*Limits)(nil).Allow("a", policy.Admin))
	l := &Limits{Repositories: policy.Patterns{"shop/**"}, Actions: []policy.Action{policy.Push}}
	require.True(t, l.Allow("shop/app", policy.Push))
	require.True(t, l.Allow("shop/app", policy.Pull), "who pushes pulls")
	require.False(t, l.Allow("shop/app", policy.Delete))
	require.False(t, l.Allow("other", policy.Pull))
	require.False(t, (&Limits{Repositories: policy.Patterns{"**"}}).Allow("", policy.Admin), "no pattern matches it")
	require.True(t, (&Limits{Actions: []policy.Action{policy.Admin}}).Allow("", policy.Admin))
}
