package stabletest

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFields(t *testing.T) {
	type inner struct {
		Name string `json:"name"`
		Data []byte `json:"data,omitempty"`
	}
	type embedded struct {
		Size int64 `json:"size"`
	}
	type document struct {
		embedded
		Time   *time.Time        `json:"time"`
		Took   time.Duration     `json:"took"`
		Items  []inner           `json:"items"`
		Counts map[string]uint64 `json:"counts"`
		Any    any               `json:"any"`
		Plain  bool
		Left   string `json:"-"`
		hidden string
	}
	_ = document{hidden: ""}.hidden
	require.ElementsMatch(t, []string{
		"size number", "time string", "took number", "items[].name string", "items[].data string", "counts.* number", "any any", "Plain boolean",
	}, Fields(reflect.TypeFor[document]()))
	require.Equal(t, []string{"[].name string", "[].data string"}, Fields(reflect.TypeFor[[]inner]()))
}
