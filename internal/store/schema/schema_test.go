package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTableIsConsistent(t *testing.T) {
	for l := range All() {
		require.Same(t, l, Of(l.Prefix), "an earlier row hides %s", l.Prefix)
		require.NotEmpty(t, l.Effect, l.Prefix)
		require.Equal(t, l.IsIndex, l.Loss == "", l.Prefix)
		if l.RevokedBy != "" {
			require.Equal(t, l.RevokedBy, Of(l.RevokedBy).Prefix)
			require.Equal(t, Registry, l.Scope, l.Prefix)
		}
	}
}
