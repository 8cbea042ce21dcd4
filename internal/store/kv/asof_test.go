package kv

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReadTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx := AsOf(t.Context(), began)
		time.Sleep(maxAge)
		require.Equal(t, began, ReadTime(ctx))
		require.Equal(t, time.Now(), ReadTime(t.Context()))
		time.Sleep(time.Hour)
		require.Equal(t, time.Now().Add(-maxAge), ReadTime(ctx))
	})
}
