package remote

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseLimit(t *testing.T) {
	for text, want := range map[string]string{
		"100;w=21600": "100 6h0m0s true", " 76 ; w=60": "76 1m0s true", "5": "5 0s true", "-3;w=10": "0 10s true",
		"0;w=99999999999999999": "0 720h0m0s true", "7;x=1;w=2": "7 2s true", "7;w=": "7 0s true", "": "0 0s false", "many": "0 0s false",
	} {
		n, window, ok := parseLimit(text)
		require.Equal(t, want, fmt.Sprint(n, window, ok), text)
	}
}
