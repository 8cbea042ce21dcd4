package route

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestListsStopAtTheirLimit(t *testing.T) {
	list := func(n int) []byte { return []byte(`{"tag":[` + strings.Repeat(`"a",`, n-1) + `"a"]}`) }
	form, err := Parameters{"tag": ListField}.decodeJSON(list(maxListValues))
	require.NoError(t, err)
	require.Len(t, form["tag"], maxListValues)
	_, err = Parameters{"tag": ListField}.decodeJSON(list(maxListValues + 1))
	require.ErrorContains(t, err, `"tag" is limited to 20000 values`)
}
