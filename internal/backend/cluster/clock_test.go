package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCertainSkew(t *testing.T) {
	const h = time.Hour
	start := time.Now()
	for name, c := range map[string]struct{ answered, remote, want time.Duration }{
		"ahead":                    {answered: time.Second, remote: -h, want: h},
		"behind":                   {answered: time.Second, remote: h + time.Second, want: -h},
		"frozen after the answer":  {answered: h},
		"frozen before the answer": {answered: h, remote: h},
		"set back meanwhile":       {answered: -h, remote: -h},
		"frozen and ahead":         {answered: h, remote: -h, want: h},
	} {
		require.Equal(t, c.want, certainSkew(start, start.Add(c.answered), start.Add(c.remote)), name)
	}
}
